"""The threads in which users act, and what those threads share."""

import threading
import time
import traceback
from collections.abc import Callable
from random import Random
from typing import TypeVar

from rehearsal.record import Problem, Record
from rehearsal.stage import Stage
from rehearsal.users.errors import Excuse, SdkError, Surprise

# Longer than any outage that a step causes.
TIMEOUT_SECONDS = 300
POLL_SECONDS = 0.2

T = TypeVar("T")


class Closed(Exception):
    """Ends a wait because the rehearsal is being torn down."""


class Activities:
    def __init__(self, stage: Stage, record: Record, seed: int) -> None:
        self.stage = stage
        self.record = record
        self.seed = seed
        self.stopping = threading.Event()
        self.closed = threading.Event()
        self.threads: list[threading.Thread] = []
        self.surprises: list[Surprise] = []

    def repeat(self, name: str, seconds: float, act: Callable[[Random], None]) -> None:
        """Runs `act` again and again in a new thread, with pauses of `seconds` on average."""
        random = Random(f"{self.seed} {name}")

        def run() -> None:
            while not self.stopping.wait(seconds * random.uniform(0.5, 1.5)):
                self.attempt(name, lambda: act(random))

        thread = threading.Thread(target=run, name=name, daemon=True)
        self.threads.append(thread)
        thread.start()

    def attempt(self, name: str, act: Callable[[], object]) -> None:
        """Runs `act`, and notes its error instead of raising it."""
        began = time.time()
        try:
            act()
        except SdkError as error:
            self.note(Surprise(name, str(error), error.excuse, began))
        except Exception:
            self.problem(name, traceback.format_exc(limit=-4))

    def note(self, surprise: Surprise) -> None:
        if surprise.excuse is Excuse.NONE:
            self.problem(surprise.source, surprise.error)
        else:
            self.surprises.append(surprise)

    def problem(self, source: str, error: str) -> None:
        if not self.closed.is_set():
            self.record.add(Problem(source=source, error=error))

    def pause(self, seconds: float) -> None:
        self.stopping.wait(seconds)

    def wait(self, what: str, condition: Callable[[], T | None], seconds: float = TIMEOUT_SECONDS) -> T:
        deadline = time.monotonic() + seconds
        while not (value := condition()):
            if time.monotonic() > deadline:
                raise TimeoutError(f"waited {seconds} s for {what}")
            if self.closed.wait(POLL_SECONDS):
                raise Closed(what)
        return value

    def stop(self) -> None:
        """Lets each activity finish its round, without further pauses."""
        self.stopping.set()
        deadline = time.monotonic() + TIMEOUT_SECONDS
        for thread in self.threads:
            thread.join(max(0, deadline - time.monotonic()))
            if thread.is_alive():
                self.problem(thread.name, f"has not finished within {TIMEOUT_SECONDS} s")

    def record_surprises(self) -> None:
        while self.surprises:
            self.record.add(self.surprises.pop(0).as_fact(self.record))
