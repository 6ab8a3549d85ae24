"""A backup, and a test copy beside production (docs/operating/backup.md)."""

import contextlib
import json
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from random import Random

from operated import Site
from rehearsal.expected import path_of
from rehearsal.observe.observed import Entry
from rehearsal.observe.served import read_history
from rehearsal.record import Ack, Record, Room
from rehearsal.stage import Stage
from rehearsal.stage.backend import Backend
from rehearsal.stage.deployment import TIMEOUTS
from rehearsal.steps.witness import Witness
from servers import wait_until

# The copy outlives `timeouts.session_lease`. Until then, the edges in its backup count as the senders of its webhooks.
COPY_SECONDS = 20


@contextlib.contextmanager
def backup_of(stage: Stage) -> Iterator[Path]:
    """A complete backup. It is deleted afterwards, because erasures do not reach it."""
    with tempfile.TemporaryDirectory(prefix="backup-", dir=stage.folder) as folder:
        (result,) = stage.site.rows("backup", "--to", folder)
        assert all(shard["current"] for shard in result["shards"]), result
        yield Path(folder)


@contextlib.contextmanager
def restored_copy(stage: Stage, backup: Path) -> Iterator[Site]:
    """A running cluster of one node, with production's store, webhooks, search service and name of the region.

    It holds its webhooks only because the old operator's file has `node.refuse_unsafe`.
    """
    flags = ["--restore", backup, "--old-operator", stage.site.folder / "operator", "--timeouts", TIMEOUTS]
    with (
        tempfile.TemporaryDirectory(prefix="copy-", dir=stage.folder) as folder,
        Site(Path(folder), "a", size=None, flags=flags) as copy,
    ):
        copy["a"].log = stage.folder / "copy.log"
        stage.configure_edge(copy["a"])
        yield copy.start()


@dataclass(frozen=True)
class History:
    room: Room
    entries: list[Entry]


def read_local_rooms(stage: Stage, record: Record) -> list[History]:
    """A copy does not serve its global rooms, because it cannot ask their peers."""
    used = {path_of(ack) for ack in record.all(Ack)}
    rooms = [room for room in record.all(Room) if room.kind != "global" and path_of(room) in used]
    return [History(room, read_history(stage.backend, room)) for room in rooms]


def expect_in_copy(history: History, copy: Backend) -> None:
    """Users continue during the backup, so the copy may have further entries and erasures."""
    path = path_of(history.room)
    restored = read_history(copy, history.room)
    assert len(restored) >= len(history.entries), f"the copy has only {len(restored)} entries of {path}"

    for original, entry in zip(history.entries, restored, strict=False):
        is_erased_later = entry.is_erased and entry.chain == original.chain
        assert entry == original or is_erased_later, f"the copy has {entry} in {path}, and not {original}"


def back_up_and_restore(stage: Stage, record: Record, random: Random) -> None:
    witness = Witness.in_new_room(stage, record, random.choice(stage.tenants), "witness-backup")
    before = witness.send(has_file=True)
    histories = read_local_rooms(stage, record)

    with backup_of(stage) as backup, restored_copy(stage, backup) as copy:
        after = witness.send(has_file=True)

        # What happens in the copy stays out of the record, so the checks report any effect on production.
        backend = Backend([copy["a"]], stage.backend.keys)
        for history in histories:
            expect_in_copy(history, backend)

        tester = Witness(backend, Record(), witness.tenant, witness.room)
        tester.expect(before)
        assert tester.can_download(before), "the copy does not serve a file of its backup"

        own = tester.send(has_file=True)
        tester.erase(before)
        for room in record.all(Room, kind="large") + record.all(Room, kind="linked"):
            backend.call(room.tenant, "room_delete", room=room.room)
        tester.erase(own)

        wait_until("the copy has removed its own file", lambda: own.attachment not in stage.bucket.attachments())
        wait_until("the copy's other removals wait", lambda: copy["a"].metric("attachment_removals_waiting"))
        time.sleep(COPY_SECONDS)

    witness.expect(before, after)
    assert witness.can_download(before) and witness.can_download(after), "the copy has removed a file of production"
    assert own.marker not in json.dumps(list(stage.receiver.attempts)), "the copy has posted to production's receiver"
