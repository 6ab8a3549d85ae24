"""A user with one device, whose store outlasts the application's process."""

import threading
import time
from concurrent.futures import Future
from typing import Any

from rehearsal.record import Ack, Attempt, Failed, marker_in
from rehearsal.users.activities import Activities
from rehearsal.users.app import App, Command
from rehearsal.users.errors import AFTER_LOSS, NAMES, Excuse, SdkError, Surprise
from rehearsal.users.subscriptions import Message, Subscription

INBOX = "inbox"
# A new subscription begins with this many earlier entries.
RECENT_ENTRIES = 30
TIMELINE_MESSAGES_MAX = 100_000


def position_of(receipt: dict) -> dict[str, Any]:
    return {name: int(receipt[name]) for name in ("seq", "shard", "op")}


class User:
    def __init__(self, activities: Activities, tenant: str, name: str, sdk: str) -> None:
        self.activities = activities
        self.record = activities.record
        self.tenant = tenant
        self.tenant_id = int(activities.stage.call(tenant, "whoami")["tenant"])
        self.name = name
        self.sdk = sdk
        self.rooms: list[str] = []
        self.app: App | None = None
        self.subscriptions: dict[str, Subscription] = {}
        self.is_offline = False
        self.is_being_deleted = False
        # The attempts in the store that the running process has not made, by marker. No command reports their outcome.
        self.stored: dict[str, Attempt] = {}
        # Keeps the order of attempts in the record equal to their order in the outbox.
        self.publishing = threading.Lock()

    def __str__(self) -> str:
        return f"{self.name} of {self.tenant} ({self.sdk})"

    def launch(self, *, is_offline: bool = False) -> None:
        """Starts the application. Offline, it gets no token, and so cannot log in."""
        assert not self.activities.closed.is_set(), "the rehearsal has ended"

        stage = self.activities.stage
        folder = stage.folder / "users" / self.tenant / self.name
        folder.mkdir(parents=True, exist_ok=True)
        trust = [f"SSL_CERT_FILE={stage.ca}", f"NODE_EXTRA_CA_CERTS={stage.ca}"]

        self.is_offline = is_offline
        self.subscriptions = {}
        self.app = App(["env", *trust, *stage.installed.drivers[self.sdk]], self.token, self.on_update)
        account = {"user": self.name, "tenant": self.tenant_id}
        self.app.send("connect", edges=stage.edges, outbox=str(folder / "outbox"), authorities=str(stage.ca), **account)

        self.app.do("inbox", view=INBOX)
        for room in self.rooms:
            self.app.do("timeline", view=room, room=room, limit=TIMELINE_MESSAGES_MAX)
            if not is_offline:
                self.subscribe(room)

    def kill(self) -> None:
        if self.app:
            self.app.__exit__()

    def token(self) -> str | None:
        if self.is_offline or self.is_being_deleted:
            return None
        return self.activities.stage.token(self.tenant, self.name)

    def subscribe(self, room: str, *, expects_refusal: bool = False) -> Subscription:
        subscription = Subscription(self.record, self.tenant, self.name, room)
        subscription.expects_refusal = expects_refusal
        self.subscriptions[room] = subscription
        self.app.send("subscribe", room=room, name=subscription.name, last=RECENT_ENTRIES)
        return subscription

    def on_update(self, line: dict) -> None:
        self.activities.attempt(str(self), lambda: self.apply(line))

    def apply(self, line: dict) -> None:
        match line["type"]:
            case "state" if line["state"] == "closed":
                assert self.is_being_deleted, f"the client has closed itself: {line}"
            case "live":
                self.subscriptions[line["room"]].has_been_live = True
            case "discontinuity":
                self.subscriptions[line["room"]].on_discontinuity(line)
            case "event":
                shown = self.subscriptions[line["room"]].on_event(line)
                if shown.marker in self.stored:
                    self.record.add(Ack(tenant=self.tenant, room=shown.room, marker=shown.marker, seq=shown.seq))
                    del self.stored[shown.marker]
            case "ended":
                self.on_end(self.subscriptions[line["room"]], NAMES.get(line.get("code"), str(line)))

    def on_end(self, subscription: Subscription, error: str) -> None:
        subscription.error = error
        subscription.messages = {}
        if not subscription.expects_refusal and not self.is_being_deleted:
            excuse = Excuse.LOSS if error == "not_member" else Excuse.NONE
            text = f"the subscription to {subscription.room} has ended: {error}"
            self.activities.note(Surprise(str(self), text, excuse, time.time()))

    def publish(self, room: str, marker: str | None = None, **fields: object) -> Command:
        """Adds a message to the outbox."""
        with self.publishing:
            attempt = self.begin(room, marker or self.record.new_marker())
            if self.is_offline:
                self.stored[attempt.marker] = attempt
            command = self.app.submit("publish", room=room, body={"text": f"Hello {attempt.marker}"}, **fields)

        command.outcome.add_done_callback(lambda outcome: self.on_outcome(attempt, outcome))
        return command

    def edit(self, message: Message) -> Command:
        attempt = self.begin(message.room, self.record.new_marker(), edits=message.marker)
        body: dict[str, object] = {"text": f"Corrected {attempt.marker}"}
        if message.attachments:
            body["attachments"] = message.attachments

        command = self.change("edit", message, body=body)
        command.outcome.add_done_callback(lambda outcome: self.on_outcome(attempt, outcome))
        return command

    def change(self, method: str, message: Message, **fields: object) -> Command:
        return self.app.submit("change", method=method, room=message.room, seq=str(message.seq), **fields)

    def begin(self, room: str, marker: str, edits: str | None = None) -> Attempt:
        author: dict[str, Any] = {"tenant": self.tenant, "user": self.name, "sdk": self.sdk}
        return self.record.add(Attempt(**author, room=room, marker=marker, edits=edits, is_offline=self.is_offline))

    def on_outcome(self, attempt: Attempt, outcome: Future[dict]) -> None:
        error = outcome.exception()
        if isinstance(error, SdkError):
            self.on_failure(attempt, error)
        else:
            position = position_of(outcome.result())
            self.record.add(Ack(tenant=self.tenant, room=attempt.room, marker=attempt.marker, **position))

    def on_failure(self, attempt: Attempt, error: SdkError) -> None:
        subject: dict[str, Any] = {"tenant": self.tenant, "room": attempt.room, "marker": attempt.marker}
        is_certain = not error.is_temporary and error.name != "key_too_old"
        self.record.add(Failed(**subject, error=error.name, is_certain=is_certain))

        if not error.is_block_in(attempt.room):
            # An outbox must outlast any outage, so a temporary error has no excuse here.
            excuse = Excuse.LOSS if error.name in AFTER_LOSS else Excuse.NONE
            self.activities.note(Surprise(str(self), f"{attempt.marker}: {error}", excuse, attempt.time))

    def wait_for(self, command: Command) -> None:
        """Waits for a message or an edit, whose outcome is recorded by itself."""
        self.activities.wait(f"the outcome of {command.name} by {self}", command.outcome.done)

    def flush(self) -> None:
        self.activities.wait(f"the empty outbox of {self}", self.is_outbox_empty)

    def is_outbox_empty(self) -> bool:
        assert not self.app.has_exited, f"the driver of {self} has exited"
        for entry in self.app.failed() if self.stored else []:
            if attempt := self.stored.pop(marker_in(entry.get("body")), None):
                self.on_failure(attempt, SdkError("a stored message", entry))

        return not self.stored and not self.app.commands
