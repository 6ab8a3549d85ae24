"""The command line."""

import argparse
import secrets
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from rehearsal.planted import FAULTS
from rehearsal.steps import STEPS


@dataclass(frozen=True)
class Options:
    seed: int
    duration: int
    steps: list[str] | None
    plant: list[str]
    folder: Path | None
    installed: Path | None
    # The remaining fields come from .ci/rehearse.
    files: Path | None
    old: Path | None
    print_installation: bool


def parse_options() -> Options:
    steps = [step.name for step in STEPS]
    parser = argparse.ArgumentParser(
        prog="cargo xtask rehearse",
        description="Installs the release, and operates it with users online.",
        epilog=f"Steps: {', '.join(steps)}. Faults: {', '.join(FAULTS)}. NAMES has commas, or is `all` or `none`.",
        allow_abbrev=False,
    )
    add = parser.add_argument
    add("--seed", type=int, default=secrets.randbelow(10**9), help="decides the order of steps (default: a new seed)")
    add("--duration", type=int, default=1200, metavar="SECONDS", help="how long users chat at least (default: 1200)")
    add("--steps", type=names_among(steps), metavar="NAMES", help="only these steps of the operator")
    add("--plant", type=names_among(list(FAULTS)), default=[], metavar="NAMES", help="faults that checks must find")
    add("--folder", type=resolve, metavar="DIR", help="a new folder for data and results (default: in TMPDIR)")
    add("--installed", type=resolve, metavar="DIR", help="keep the installation here, or reuse it if it exists")
    add("--files", type=resolve, help=argparse.SUPPRESS)
    add("--old", type=resolve, help=argparse.SUPPRESS)
    add("--print-installation", action="store_true", help=argparse.SUPPRESS)

    options = Options(**vars(parser.parse_args()))
    if options.duration <= 0:
        parser.error(f"argument --duration: expected a positive number, found {options.duration}")
    if options.folder and any(options.folder.glob("*")):
        parser.error(f"argument --folder: {options.folder} is not empty")
    return options


def resolve(text: str) -> Path:
    return Path(text).resolve()


def names_among(known: list[str]) -> Callable[[str], list[str]]:
    def parse(text: str) -> list[str]:
        names = {"all": known, "none": []}.get(text, text.split(","))
        for name in names:
            if name not in known:
                raise argparse.ArgumentTypeError(f"expected all, none or some of {', '.join(known)}, found {name!r}")
        return names

    return parse
