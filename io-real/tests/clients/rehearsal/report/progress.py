"""The lines that a run prints while it lasts."""

import threading
import time

from rehearsal.record import Ack, AlertSample, Problem, Record
from rehearsal.report.verdict import brief
from rehearsal.report.waits import waits_in

INTERVAL_SECONDS = 15


class Progress:
    """While it is entered, it prints the users' state at each interval."""

    def __init__(self, record: Record) -> None:
        self.record = record
        self.began = time.monotonic()
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.follow, daemon=True)

    def __enter__(self) -> None:
        self.thread.start()

    def __exit__(self, *error: object) -> None:
        self.stopping.set()
        self.thread.join()

    def print(self, text: str) -> None:
        elapsed = int(time.monotonic() - self.began)
        print(f"{elapsed // 60:3}:{elapsed % 60:02}  {text}", flush=True)

    def follow(self) -> None:
        printed = 0
        while not self.stopping.wait(INTERVAL_SECONDS):
            for problem in self.record.all(Problem)[printed:]:
                self.print(f"  {problem.source}: {brief(problem.error)}")
                printed += 1

            self.print(f"  {self.status()}")

    def status(self) -> str:
        parts = [f"{len(self.record.all(Ack)):,} acknowledged"]

        since = time.time() - INTERVAL_SECONDS
        if recent := [wait.seconds for wait in waits_in(self.record) if wait.is_probe and wait.ended >= since]:
            parts.append(f"longest wait {max(recent):.2f} s")

        if problems := self.record.all(Problem):
            parts.append(f"unexpected errors: {len(problems)}")

        samples = self.record.all(AlertSample)
        if samples and samples[-1].firing:
            parts.append(f"firing: {' '.join(sorted(set(samples[-1].firing)))}")
        return ", ".join(parts)
