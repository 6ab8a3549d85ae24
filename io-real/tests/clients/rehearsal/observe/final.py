"""The observation at the end of a rehearsal, when the users have stopped.

Whatever follows history with a delay is read again until it has caught up. After the deadline it is taken as it is,
and the checks say what is wrong with it.
"""

import time
import traceback
from collections.abc import Callable
from functools import partial
from typing import TypeVar

from rehearsal.expected import HANDSHAKE, REMOTE, Expected, path_of, streamed_copies
from rehearsal.expected_in_matrix import ExpectedInMatrix
from rehearsal.observe import crossings, served
from rehearsal.observe.observed import Delivery, DeviceStore, Observed, Store, StoreKind
from rehearsal.observe.stored import BucketScanner, files_in, markers_below, object_names, scan_files, scan_index
from rehearsal.record import Link, Problem, Record, Room, Streamed
from rehearsal.stage import Stage
from rehearsal.users import Users

# Longer than the stage's time for purges, and than the windows of the alerts that an outage raises.
CATCH_UP_SECONDS = 150
POLL_SECONDS = 3

T = TypeVar("T")


def observe(stage: Stage, record: Record, users: Users) -> Observed:
    """The `Sampler` must still run. A part that cannot be read is recorded as a problem, and stays empty."""
    observer = Observer(stage, record, users)
    parts = {
        "the bridge": observer.flush_links,
        "the relays": observer.flush_global_rooms,
        "the views": observer.read_views,
        "history": observer.read_history,
        "the change stream": observer.read_changes,
        "the webhooks": observer.read_webhooks,
        "search": observer.read_search,
        "the files": observer.read_files,
        "the users' rights": observer.try_reads,
        "the users' searches": observer.search_as_users,
        "the stores": observer.scan_stores,
        "the objects": observer.list_objects,
        "the peer": observer.read_peer,
        "Matrix": observer.read_matrix,
        "the devices": observer.scan_devices,
        "the alerts": observer.read_alerts,
    }

    for name, read in parts.items():
        print(f"observing {name}", flush=True)
        try:
            read()
        except Exception:
            record.add(Problem(source=f"the observation of {name}", error=traceback.format_exc(limit=-3)))
    return observer.observed


class Observer:
    def __init__(self, stage: Stage, record: Record, users: Users) -> None:
        self.stage = stage
        self.record = record
        self.users = users
        self.expected = Expected(record)
        self.observed = Observed()
        self.deadline = time.monotonic() + CATCH_UP_SECONDS

    def caught_up(self, read: Callable[[], T], is_ready: Callable[[T], bool]) -> T:
        while True:
            is_last = time.monotonic() > self.deadline
            value = read()
            if is_last or is_ready(value):
                return value
            time.sleep(POLL_SECONDS)

    def has_all_heads(self, chains: set[str]) -> bool:
        return all(entries[-1].chain in chains for entries in self.observed.history.values() if entries)

    def flush_links(self) -> None:
        for link in self.record.all(Link):
            crossings.flush_link(self.stage, link)

    def flush_global_rooms(self) -> None:
        for room in self.record.all(Room, kind="global"):
            crossings.flush_global_room(self.stage, room)

    def read_views(self) -> None:
        self.observed.views = self.users.views()

    def read_history(self) -> None:
        for path, room in self.expected.rooms.items():
            self.observed.history[path] = served.read_history(self.stage.backend, room)

    def read_changes(self) -> None:
        def is_ready(copies: dict[str, list[list[Streamed]]]) -> bool:
            return self.has_all_heads({entry.chain for lists in copies.values() for entry in lists[-1]})

        for tenant in self.stage.tenants:
            self.observed.changes |= served.read_changes(self.stage, tenant)
        self.caught_up(partial(streamed_copies, self.record), is_ready)

    def read_webhooks(self) -> None:
        def is_ready(rooms: dict[str, list[Delivery]]) -> bool:
            chains = {it.entry.chain for deliveries in rooms.values() for it in deliveries}
            history = self.observed.history.values()
            return all(it.chain in chains for entries in history for it in entries if it.kind != HANDSHAKE)

        self.observed.webhooks = self.caught_up(partial(served.read_webhooks, self.stage), is_ready)

    def read_search(self) -> None:
        for path, room in self.expected.rooms.items():
            search = partial(served.search_room, self.stage, room)
            self.observed.search[path] = self.caught_up(search, self.observed.searchable(path).__eq__)

    def read_files(self) -> None:
        seqs = {entry.marker: entry.seq for entries in self.observed.history.values() for entry in entries}
        for marker, file in self.expected.files.items():
            message = self.expected.texts[file.message]
            if not message.is_encrypted:
                self.observed.downloads[marker] = served.download(self.stage, file, seqs.get(file.message, message.seq))

    def authors_of(self, tenant: str) -> list[str]:
        attempts = [text.attempt for text in self.expected.texts.values() if text.attempt.sdk not in REMOTE]
        return sorted({attempt.user for attempt in attempts if attempt.tenant == tenant})

    def try_reads(self) -> None:
        """Each user who has written anything tries each room of their tenant that is not open."""
        for room in self.expected.rooms.values():
            if not room.is_open:
                for user in self.authors_of(room.tenant):
                    self.observed.reads += served.try_reads(self.stage, room, user)

    def search_as_users(self) -> None:
        for tenant in self.stage.tenants:
            for user in self.authors_of(tenant):
                self.observed.hits += served.search_everywhere(self.stage, tenant, user)

    def scan_stores(self) -> None:
        # No purge will remove what history still serves.
        in_history = self.observed.served()
        due = {it for it in self.expected.gone() if self.expected.text_of(it).attempt.marker not in in_history}

        def is_clean(store: Store) -> bool:
            # A read that meets a write can return a torn sector.
            return due.isdisjoint(store.markers) and not store.undecrypted_sectors

        scans: list[Callable[[], Store]] = [partial(self.scan_folder, name) for name in self.stage.data_folders()]
        for scan in [BucketScanner(self.stage.bucket).scan, *scans]:
            self.observed.stores.append(self.caught_up(scan, is_clean))

        programs = self.stage.nodes() | self.stage.services
        self.observed.stores.append(scan_files("the logs", "logs", [program.log for program in programs.values()]))

    def scan_folder(self, name: str) -> Store:
        folder = self.stage.data_folders()[name]
        if name == "search":
            return scan_index(folder, self.expected.texts)
        if name == "bridge":
            return scan_files("the bridge's database", "bridge", files_in(folder))

        kind: StoreKind = "peer" if name == "peer" else "node"
        return scan_files(f"node {name}", kind, files_in(folder), folder.parent / "master.key")

    def list_objects(self) -> None:
        due = {file.id for file in self.expected.erased_encrypted_files()}
        self.observed.objects = self.caught_up(partial(object_names, self.stage.bucket), due.isdisjoint)

    def read_peer(self) -> None:
        for room in self.record.all(Room, kind="global"):
            self.observed.peer[path_of(room)] = served.read_history(self.stage.peer_backend, room)

    def read_matrix(self) -> None:
        expected = ExpectedInMatrix(self.record)
        due = expected.removed() - self.observed.served()

        for path, link in expected.links.items():
            read = partial(crossings.read_matrix, self.stage, link)
            self.observed.matrix[path] = self.caught_up(read, lambda events: due.isdisjoint(it.marker for it in events))

        scan = partial(markers_below, self.stage.homeserver.folder / "media")
        self.observed.matrix_files = self.caught_up(scan, due.isdisjoint)

    def scan_devices(self) -> None:
        for folder in sorted(self.stage.folder.glob("devices/*")):
            user = folder.name.partition("-")[0]
            self.observed.devices.append(DeviceStore(folder.name, user, sorted(markers_below(folder))))

    def read_alerts(self) -> None:
        """A pending alert counts too, because some alerts wait longer than the end of a rehearsal lasts."""
        prometheus = self.stage.prometheus
        alerts = self.caught_up(lambda: prometheus.api("alerts")["alerts"], lambda alerts: not alerts)
        assert prometheus.query("tigerchat_info"), "Prometheus has no metrics of any node"

        self.observed.alerts = [f"{alert['state']}: {alert['labels']}" for alert in alerts]
