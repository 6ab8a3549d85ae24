"""A device with end-to-end encryption: the packed TypeScript package in Node, with its store in a file."""

from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from rehearsal.record import Attempt, File
from rehearsal.users.activities import Activities
from rehearsal.users.app import App, Command
from rehearsal.users.special.author import Author, text_of
from rehearsal.users.user import position_of

SCRIPT = Path(__file__).with_name("device.js")
# The part of the messages that have a file.
FILE_SHARE = 0.2


class Device(Author):
    sdk = "e2ee"

    def __init__(self, activities: Activities, tenant: str, name: str, label: str = "phone") -> None:
        super().__init__(activities, tenant, name)
        self.folder = activities.stage.folder / "devices" / f"{name}-{label}"
        self.app: App | None = None
        self.recovery_key: str | None = None
        # By the marker of their message.
        self.receipts: dict[str, dict] = {}
        self.files: dict[str, list[dict]] = {}

    def launch(self) -> None:
        assert not self.activities.closed.is_set(), "the rehearsal has ended"

        # An evaluated script imports the packages of its working directory.
        stage = self.activities.stage
        program = ["env", f"--chdir={stage.installed.node_project}", f"NODE_EXTRA_CA_CERTS={stage.ca}"]
        program += ["node", "--input-type=module", "--eval", SCRIPT.read_text()]
        self.app = App(program, partial(stage.token, self.tenant, self.name), self.on_event)

        store = str(self.folder / "keys")
        opened = self.app.do("open", edges=stage.edges, user=self.name, store=store, recovery_key=self.recovery_key)
        self.recovery_key = opened["recovery_key"]
        for room in self.rooms:
            self.app.do("watch", room=room)

    def kill(self) -> None:
        if self.app:
            self.app.__exit__()

    def on_event(self, event: dict) -> None:
        self.activities.problem(str(self), f"the device has reported {event}")

    def watch(self, room: str) -> None:
        self.rooms.append(room)
        self.app.do("watch", room=room)

    def commute(self, random: Random) -> None:
        """Is killed while it sends a message, stays away, and sends the message again under its idempotency key."""
        attempt = self.begin(random.choice(self.rooms), is_offline=True)
        self.submit(attempt)
        self.activities.pause(random.uniform(0, 0.1))
        self.kill()

        self.activities.pause(random.uniform(5, 90))
        self.launch()
        self.complete(attempt)

    def publish(self, random: Random) -> None:
        room = random.choice(self.rooms)
        marker = self.record.new_marker()
        if random.random() < FILE_SHARE:
            self.upload(room, marker)
        self.complete(self.begin(room, marker))

    def upload(self, room: str, message: str) -> None:
        marker = self.record.new_marker()
        file = self.app.do("upload", room=room, content=f"File {marker}\n")
        self.files[message] = [file]

        subject: dict[str, Any] = {"tenant": self.tenant, "room": room, "user": self.name}
        self.record.add(File(**subject, marker=marker, message=message, id=file["id"], sha256=file["sha256"]))

    def sees(self, message: Attempt) -> bool:
        """It compares times, because a promotion uses sequence numbers again."""
        shown = self.app.do("timeline", room=message.room)["messages"]
        return any(row.get("time") == self.receipts[message.marker]["time"] for row in shown if not row["erased"])

    def submit(self, attempt: Attempt) -> Command:
        content: dict[str, object] = {"text": text_of(attempt)}
        if files := self.files.get(attempt.edits or attempt.marker):
            content["attachments"] = files

        if attempt.edits:
            return self.app.submit("edit", room=attempt.room, seq=self.receipts[attempt.edits]["seq"], body=content)
        return self.app.submit("publish", room=attempt.room, key=f"{attempt.time}", **content)

    def send_text(self, attempt: Attempt) -> dict:
        self.receipts[attempt.marker] = self.submit(attempt).result()
        return position_of(self.receipts[attempt.marker])

    def send_erasure(self, message: Attempt) -> dict:
        return position_of(self.app.do("erase", room=message.room, seq=self.receipts[message.marker]["seq"]))
