"""A backup, and a test copy beside production (docs/operating/backup.md)."""

import contextlib
import json
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random

from operated import Site
from rehearsal.record import Record, Room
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


def back_up_and_restore(stage: Stage, record: Record, random: Random) -> None:
    witness = Witness.in_new_room(stage, record, random.choice(stage.tenants), "witness-backup")
    before = witness.send(has_file=True)

    with backup_of(stage) as backup, restored_copy(stage, backup) as copy:
        after = witness.send(has_file=True)

        # What happens in the copy stays out of the record, so the checks report any effect on production.
        backend = Backend([copy["a"]], stage.backend.keys)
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
