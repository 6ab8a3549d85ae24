"""One run of a user's application: an SDK's driver whose output is handled as it arrives, and is not kept."""

import threading
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass, field

from driver import Driver

from rehearsal.users.activities import TIMEOUT_SECONDS
from rehearsal.users.errors import SdkError


@dataclass
class Command:
    name: str
    outcome: Future[dict] = field(default_factory=Future)
    # Set when the command is in the durable outbox.
    queued: threading.Event = field(default_factory=threading.Event)

    def result(self) -> dict:
        try:
            return self.outcome.result(TIMEOUT_SECONDS)
        except TimeoutError:
            raise TimeoutError(f"waited {TIMEOUT_SECONDS} s for the outcome of {self.name}") from None


class App(Driver):
    def __init__(self, program: list[str], tokens: Callable[[], str | None], on_update: Callable[[dict], None]) -> None:
        self.commands: dict[int, Command] = {}
        self.on_update = on_update
        super().__init__(program, user=None)
        self.tokens = tokens

    def submit(self, do: str, **fields: object) -> Command:
        number = next(self.ids)
        command = Command(f"{fields.get('method', do)} {fields.get('room', '')}".strip())
        self.commands[number] = command
        self.send(do, id=number, **fields)
        return command

    def do(self, do: str, **fields: object) -> dict:
        return self.submit(do, **fields).result()

    def call(self, method: str, **params: object) -> dict:
        return self.do("call", method=method, params=params)

    def receive(self, line: dict) -> None:
        match line["type"]:
            case "token_request":
                super().receive(line)
            case "queued":
                if command := self.commands.get(int(line["id"])):
                    command.queued.set()
            case "result" | "error":
                self.finish(line)
            case _:
                self.on_update(line)

    def finish(self, line: dict) -> None:
        number = int(line["id"])
        command = self.commands[number]
        if line["type"] == "result":
            command.outcome.set_result(line.get("result") or {})
        else:
            command.outcome.set_exception(SdkError(command.name, line))

        # Only now, so that the record is complete once no command is left.
        del self.commands[number]
