"""A split of a shard whose rooms are in use (docs/operating/splits.md)."""

import subprocess
from random import Random

from rehearsal.record import Record, Room
from rehearsal.stage import Stage
from rehearsal.users.probes import bucket_of
from servers import PATIENCE

# A split copies a file and purges two, which on a busy machine takes longer than `Site.ctl` waits.
SPLIT_SECONDS = 300


def split(stage: Stage, record: Record, random: Random) -> None:
    """Halves the shard of a room of a random kind, or moves that room's bucket."""
    kind = random.choice(sorted({room.kind for room in record.all(Room)}))
    room = random.choice(sorted(record.all(Room, kind=kind), key=lambda it: (it.tenant, it.room)))
    before = ranges_of(stage, room.tenant)
    bucket = bucket_of(room.room)
    (source,) = [it["shard"] for it in before if it["first_bucket"] <= bucket <= it["last_bucket"]]

    selection = random.choice([f"--shard={source}", f"--room={room.room}"])
    command = stage.site.command("tenant", "split", room.tenant, selection, "--yes", f"--timeout={SPLIT_SECONDS}s")
    done = subprocess.run(command, capture_output=True, text=True, timeout=SPLIT_SECONDS + PATIENCE, check=False)
    assert done.returncode == 0, done.stderr[-1000:]

    added = {it["shard"] for it in ranges_of(stage, room.tenant)} - {it["shard"] for it in before}
    assert len(added) == 1, f"expected one new shard, found {added}"
    stage.site.heals()


def ranges_of(stage: Stage, tenant: str) -> list[dict]:
    return next(row["shards"] for row in stage.site.rows("tenant", "list") if row["tenant"] == tenant)
