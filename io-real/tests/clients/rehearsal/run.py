"""The course of one rehearsal, inside its namespaces."""

import contextlib
import shutil
import sys
import time
import traceback
from collections.abc import Iterator
from pathlib import Path

from rehearsal.checks import CHECKS, Failure, check
from rehearsal.install import Installed
from rehearsal.observe import Observed, Sampler, observe
from rehearsal.options import Options, parse_options
from rehearsal.planted import Planted
from rehearsal.record import OperatorStep, Problem, Record
from rehearsal.report.page import print_summary, write_page
from rehearsal.report.progress import Progress
from rehearsal.report.verdict import Verdict
from rehearsal.stage import Stage
from rehearsal.steps import operate, plan
from rehearsal.users import Users
from rehearsal.users.special import SpecialUsers

# The share of the duration that follows the last step, in which resources can level off.
QUIET_SHARE = 0.15
QUIET_SECONDS_MIN = 60


class Rehearsal:
    def __init__(self, options: Options, folder: Path, installed: Installed) -> None:
        self.options = options
        self.folder = folder
        self.steps = plan(options.seed, options.steps)
        self.record = Record(folder / "record.jsonl")
        self.progress = Progress(self.record)
        self.stage = Stage(folder / "stage", installed, is_old=any(step.name == "upgrade" for step in self.steps))
        self.planted = Planted(options.plant, self.stage, self.record)
        self.observed: Observed | None = None

    def run(self) -> bool:
        self.progress.print(f"seed {self.options.seed}, in {self.folder}")
        self.progress.print(f"steps: {', '.join(step.name for step in self.steps) or 'none'}")

        data_folders: list[Path] = []
        with self.phase("running the servers"), self.stage, self.planted, Sampler(self.stage, self.record):
            self.perform()
            data_folders += self.stage.data_folders().values()

        verdicts = self.judge()
        print_summary(self.record, verdicts)
        write_page(self.folder / "report.html", self.options.seed, self.record, verdicts)

        has_passed = all(verdict.holds for verdict in verdicts)
        if has_passed:
            for folder in filter(Path.is_dir, data_folders):
                shutil.rmtree(folder)
        print(f"\nseed {self.options.seed} {'passed' if has_passed else 'FAILED'}: {self.folder / 'report.html'}")
        return has_passed

    def perform(self) -> None:
        users = Users(self.stage, self.record, self.options.seed)
        special = SpecialUsers(self.stage, self.record, self.options.seed)
        with self.progress, contextlib.closing(users), contextlib.closing(special):
            self.progress.print("starting the users")
            users.start()
            with self.phase("starting the users of encrypted, linked and global rooms"):
                special.start()

            with self.phase("operating"):
                self.operate()

            if self.options.plant:
                with self.phase("planting faults among the users"):
                    self.planted.plant_among_users()

            with self.phase("waiting for encrypted, linked and global rooms"):
                special.settle()
            with self.phase("waiting for the users' outboxes"):
                users.settle()

            if self.options.plant:
                with self.phase("planting faults"):
                    self.planted.plant()

            with self.phase("reading every store"):
                self.observed = observe(self.stage, self.record, users)
                self.observed.save(self.folder / "observed.json")

    def operate(self) -> None:
        end = time.monotonic() + self.options.duration
        quiet = max(QUIET_SECONDS_MIN, self.options.duration * QUIET_SHARE)
        operate(self.stage, self.record, self.steps, self.options.seed, max(0, self.options.duration - quiet))

        remaining = max(quiet, end - time.monotonic())
        self.progress.print(f"the users chat undisturbed for {remaining:.0f} s")
        time.sleep(remaining)

    def judge(self) -> list[Verdict]:
        verdicts = []
        if self.observed:
            with self.phase("checking"):
                verdicts = self.judge_failures(check(self.record, self.observed))

        failed_steps = [f"{step.name}: {step.error}" for step in self.record.all(OperatorStep) if step.error]
        problems = [f"{problem.source}: {problem.error}" for problem in self.record.all(Problem)]
        return [
            *verdicts,
            Verdict("No step of the operator failed", failed_steps),
            Verdict("The run reached its end without an unexpected error", problems),
        ]

    def judge_failures(self, failures: list[Failure]) -> list[Verdict]:
        (self.folder / "failures.txt").write_text("".join(f"{failure}\n" for failure in failures))

        if self.options.plant:
            missed = self.planted.missed(failures)
            return [
                Verdict(f"The planted fault {name} was found", ["its check has missed it"] if name in missed else [])
                for name in self.options.plant
            ]
        return [
            Verdict(CHECKS[name].claim, [f"{it.place}: {it.message}" for it in failures if it.check == name])
            for name in CHECKS
        ]

    @contextlib.contextmanager
    def phase(self, name: str) -> Iterator[None]:
        """Records an error and continues, so that one run shows everything that is wrong."""
        self.progress.print(name)
        try:
            yield
        except Exception as error:
            traceback.print_exc()
            self.record.add(Problem(source=name, error=repr(error)))


def main() -> int:
    options = parse_options()
    assert options.folder and options.installed
    return 0 if Rehearsal(options, options.folder, Installed(options.installed)).run() else 1


if __name__ == "__main__":
    sys.exit(main())
