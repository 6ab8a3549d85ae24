"""The encrypted rooms and their users."""

import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from random import Random

from rehearsal.record import DeviceView, Room, marker_in
from rehearsal.users.activities import Activities
from rehearsal.users.special.author import CHAT_SECONDS
from rehearsal.users.special.device import Device
from rehearsal.users.special.visits import Visitor

TEAM = "secret-team"
# The visitor is never a member.
BOARD = "secret-board"
VISITOR = "val"
# The part of the commuter's actions after which it goes offline.
COMMUTE_SHARE = 0.15
CATCH_UP_SECONDS = 60
# Longer than any device waits for its turn to answer an ask.
SILENT_SECONDS = 10
# After the laptop's start, its user's devices send about one handshake a second for a while.
ANSWERS_SECONDS = 300


class EncryptedRooms:
    def __init__(self, activities: Activities) -> None:
        self.activities = activities
        self.tenant = activities.stage.tenants[-1]
        self.residents = [Device(activities, self.tenant, name) for name in ("sam", "sue")]
        self.commuter = Device(activities, self.tenant, "sid")
        self.members = [*self.residents, self.commuter]
        self.guest = Device(activities, self.tenant, VISITOR)
        self.visitor = Visitor(activities, self.tenant, TEAM, VISITOR)
        # It starts at the end, and has to get all history from the other devices.
        self.laptop = Device(activities, self.tenant, self.commuter.name, "laptop")

    def start(self) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(Device.launch, [*self.members, self.guest]))

        owner, other = self.residents
        for room in (TEAM, BOARD):
            owner.app.do("create", room=room, members=[other.name, self.commuter.name])
            self.open(room, self.members)
        self.open(owner.app.do("direct", users=[self.commuter.name])["room"], [owner, self.commuter])

        owner.try_everything()
        for device in self.residents:
            self.activities.repeat(str(device), CHAT_SECONDS, device.chat)
        self.activities.repeat(str(self.commuter), CHAT_SECONDS, self.chat_or_commute)
        self.visitor.start()

    def open(self, room: str, devices: list[Device]) -> None:
        members = [device.name for device in devices]
        self.activities.record.add(Room(tenant=self.tenant, room=room, kind="encrypted", members=members))
        for device in devices:
            device.watch(room)

    def chat_or_commute(self, random: Random) -> None:
        self.commuter.chat(random)
        if random.random() < COMMUTE_SHARE:
            self.commuter.commute(random)

    def settle(self) -> None:
        # Erasures reach the visitor's store only while the visitor is a member.
        self.visitor.set_membership(is_member=True)

        self.laptop.recovery_key = self.commuter.recovery_key
        self.laptop.rooms = self.commuter.rooms
        self.laptop.launch()

        for device in (*self.members, self.laptop):
            for room in device.rooms:
                self.activities.attempt(str(device), partial(self.catch_up, device, room))
                self.activities.attempt(str(device), partial(self.record_view, device, room))
        self.guest.app.do("sync", room=TEAM)
        self.wait_for_silence()

    def wait_for_silence(self) -> None:
        """The stores can be compared only when no room grows. Devices that answer each other for ever fail here."""
        first_seen: dict[tuple[int, ...], float] = {}

        def is_silent() -> bool:
            heads = tuple(map(self.head_of, self.commuter.rooms))
            now = time.monotonic()
            return now - first_seen.setdefault(heads, now) >= SILENT_SECONDS

        self.activities.wait("the devices' last handshakes", is_silent, ANSWERS_SECONDS)

    def head_of(self, room: str) -> int:
        info = self.activities.stage.backend.call(self.tenant, "room_info", room=room, consistency="linearizable")
        return int(info["head"])

    def catch_up(self, device: Device, room: str) -> None:
        def is_readable() -> bool:
            timeline = device.app.do("timeline", room=room)
            return timeline["is_complete"] and not any(row.get("unreadable") for row in timeline["messages"])

        device.app.do("sync", room=room)
        self.activities.wait(f"all texts of {room} on {device.folder.name}", is_readable, CATCH_UP_SECONDS)

    def record_view(self, device: Device, room: str) -> None:
        texts = []
        files = []
        for row in device.app.do("timeline", room=room)["messages"]:
            if row["status"] == "sent" and not row["erased"]:
                texts.append(marker_in(row.get("body")) or f"the unreadable entry {row['seq']}")
                for file in row["files"]:
                    files.append(marker_in(device.app.do("download", room=room, seq=row["seq"], attachment=file)))

        view = DeviceView(tenant=self.tenant, room=room, device=device.folder.name, texts=texts, files=files)
        self.activities.record.add(view)

    def close(self) -> None:
        for device in (*self.members, self.guest, self.laptop):
            device.kill()
