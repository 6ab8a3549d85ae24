"""The example that opens each page of docs/clients: its first code block, and its output in the `text` block after it.

In the output, `...` stands for any text, and the kind and amount of white space do not matter.
"""

import os
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from servers import BINARY, PATIENCE, ROOT

PAGES = ROOT / "docs/clients"
MODULES = Path(__file__).parents[1] / "node_modules"
OPENING = re.compile(r"```(ts|sh|python)\n((?:(?!```).)+)```\n\n```text\n(.+?)```", re.DOTALL)
SHELL_FUNCTIONS = """
curl() { command curl --fail --silent --show-error "$@" && echo; }
tigerchat() { "$SERVER_BINARY" "$@"; }
"""
# These pages describe no feature of their own. A nightly test runs the commands of generated.md.
WITHOUT_EXAMPLE = {"generated.md", "threat-model.md"}
# These examples are screens, which print nothing. sdk/react/check type-checks them, and runs them in Chromium.
IN_BROWSER = {"components.md"}
FEATURE_PAGES = sorted({path.name for path in PAGES.glob("*.md")} - WITHOUT_EXAMPLE - IN_BROWSER)


def run(command: list[str | Path], folder: Path, **variables: str) -> str:
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    variables = {**os.environ, "PATH": path, "no_proxy": "localhost,127.0.0.1", **variables}
    done = subprocess.run(
        command, cwd=folder, env=variables, capture_output=True, text=True, timeout=PATIENCE, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def shell(scripts: list[str], folder: Path, **variables: str) -> str:
    return run(["bash", "-e", "-c", SHELL_FUNCTIONS + "".join(scripts)], folder, SERVER_BINARY=BINARY, **variables)


@dataclass
class Example:
    introduction: str
    language: str
    code: str
    output: str

    @classmethod
    def of(cls, page: str, replacements: dict[str, object] | None = None) -> Example:
        """`replacements` has the test's values for the page's ports and tokens."""
        text = (PAGES / page).read_text()
        if replacements:
            usual = "|".join(map(re.escape, replacements))
            text = re.sub(usual, lambda found: str(replacements[found[0]]), text)
        return cls.parse(text)

    @classmethod
    def parse(cls, text: str) -> Example:
        opening = text.partition("\n## ")[0]
        introduction = opening.partition("```")[0]
        found = OPENING.match(opening, len(introduction))
        assert found, "expected a ts, sh or python block and its output in a text block, before the first section"
        return cls(introduction, *found.groups())

    def dev_flags(self) -> list[str]:
        """The flags with which the page tells the reader to start `tigerchat dev`."""
        found = re.search(r"`tigerchat dev (--.*?)`", self.introduction)
        return found[1].split() if found else []

    def matches(self, printed: str) -> bool:
        pieces = " ".join(self.output.split()).split("...")
        pattern = ".*".join(re.escape(piece.strip()) for piece in pieces)
        return re.fullmatch(pattern, " ".join(printed.split())) is not None

    def check(self, folder: Path, **variables: str) -> None:
        """Runs the example. For TypeScript, `folder` must have the SDK, as the fixture `project` does."""
        if self.language == "ts":
            (folder / "example.mjs").write_text(self.code)
            printed = run(["node", "example.mjs"], folder, **variables)
        elif self.language == "python":
            printed = run(["python", "-c", self.code], folder, **variables)
        else:
            printed = shell([self.code], folder, **variables)

        assert self.matches(printed), f"expected:\n{self.output}found:\n{printed}"


def tsc(folder: Path, *arguments: str) -> None:
    run([MODULES / ".bin/tsc", "--typeRoots", MODULES / "@types", *arguments], folder)


def build_sdk(modules: Path) -> None:
    """Builds a private copy of the TypeScript SDK, because sdk/js/check may be rebuilding the checkout's copy."""
    package = modules / "tigerchat"
    shutil.copytree(ROOT / "sdk/js/src", package / "src")
    for name in ("package.json", "tsconfig.json"):
        shutil.copy(ROOT / "sdk/js" / name, package)

    # sdk/js/check checks the SDK's own types.
    tsc(package, "--noCheck")
