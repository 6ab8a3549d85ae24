"""A switch of regions, and a lost region with its rejoin (docs/operating/regions.md)."""

import json
import re
import subprocess
import time
from pathlib import Path
from random import Random

from rehearsal.record import Loss, LostEntry, Outage, Record, marker_in
from rehearsal.stage import Stage
from rehearsal.stage.deployment import REGIONS
from rehearsal.steps.backup import backup_of
from rehearsal.steps.witness import GUEST, Witness
from servers import PATIENCE, wait_until

# For so long, the active region acknowledges writes that the standby does not get.
CUT_SECONDS = (4, 8)
# The time from the loss to the operator's decision, in which an alert must fire.
DECISION_SECONDS = 15
# The time for which the promoted region serves alone.
ALONE_SECONDS = 10
# After a switch, the users stay on the old region's edges for so long.
DETOUR_SECONDS = 10


def switch(stage: Stage, record: Record, random: Random) -> None:
    await_standby(stage)
    stage.site.region("switch", stage.standby)
    stage.send_clients_to(stage.standby)

    leaders = stage.site.serving_status()["leaders"]
    assert set(leaders.values()) <= set(stage.active_names), leaders
    stage.site.heals()

    # Otherwise no later step would stop an edge with these users.
    time.sleep(DETOUR_SECONDS)
    stage.proxy.restart()


def lose_region(stage: Stage, record: Record, random: Random) -> None:
    old = stage.active
    side = list(REGIONS).index(old)
    witness = Witness.in_new_room(stage, record, random.choice(stage.tenants), "witness-loss")
    kept = witness.send(has_file=True)
    erased = witness.send(has_file=True)

    cut = time.time()
    await_standby(stage)
    stage.network.cut(True)
    lost = witness.send(has_file=True)
    witness.erase(erased)
    witness.remove_guest()
    time.sleep(random.uniform(*CUT_SECONDS))

    # The network fails first, so that no connection is closed in an orderly way.
    stage.network.hide(side, True)
    stage.site.kill(REGIONS[old])
    failed = time.time()
    time.sleep(DECISION_SECONDS)

    promoted = time.time()
    shown = promote(stage)
    record.add(Outage(name="no active region", began=failed, alerts=["TigerChatUnavailable", "TigerChatShardSilent"]))
    witness.expect(kept, erased)
    later = witness.send()
    with backup_of(stage):
        time.sleep(ALONE_SECONDS)

    nodes = list(REGIONS[old])
    record.add(Outage(name="the lost region's nodes", began=failed, alerts=["TigerChatNodeDown"], instances=nodes))
    stage.network.hide(side, False)
    stage.network.cut(False)
    stage.site.resume(REGIONS[old])

    entries = stage.folder / "lost.jsonl"
    shown += rejoin(stage, entries)
    record.add(Loss(cut=cut, promoted=promoted, shown=shown))
    record_lost_entries(stage, record, entries, shown)
    entries.unlink()
    clean_up(stage)

    witness.expect(kept, later)
    assert record.all(LostEntry, marker=lost.marker), "the operator was not shown a lost message"
    assert "error" in stage.ask(witness.tenant, "history", GUEST, room=witness.room), "a removed member reads again"
    assert lost.attachment not in stage.bucket.attachments(), "the file of a lost message is left"


def await_standby(stage: Stage) -> None:
    """Waits until the standby has all that is committed now."""
    stage.site.heals()
    commits = {shard["shard"]: shard["commit"] for shard in stage.site.copies()["shards"]}

    def is_copied() -> bool:
        return all((shard["copied"] or 0) >= commits[shard["shard"]] for shard in stage.site.copies()["shards"])

    wait_until("the standby has caught up", is_copied)


def promote(stage: Stage) -> str:
    """Makes the standby the active region, and returns what the operator was shown."""
    preview = stage.site.region("promote", stage.standby, code=1)
    assert "give --accept-loss" in preview, preview
    shown = stage.site.region("promote", stage.standby, "--accept-loss")

    stage.send_clients_to(stage.standby)
    stage.proxy.restart()
    return shown


def rejoin(stage: Stage, entries: Path) -> str:
    """Makes the old region the standby, and returns what the operator was shown."""
    for relay in stage.relays.values():
        relay.wait()
        wait_until("a relay has caught up", lambda relay=relay: not relay.metric("relay_rooms_behind"))

    arguments = ["rejoin", stage.standby, "--out", entries]
    command = stage.site.command("region", *arguments, "--timeout", f"{PATIENCE}s")
    first = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=3 * PATIENCE, check=False
    )
    if first.returncode == 0:
        return first.stdout

    # The relays have caught up, so a step that still waits concerns an entry that never reached the peer.
    assert "loss_unsettled" in first.stderr, first.stdout + first.stderr
    return first.stdout + stage.site.region(*arguments, "--skip", "waiting")


def record_lost_entries(stage: Stage, record: Record, entries: Path, shown: str) -> None:
    forks = {int(shard): int(op) for shard, op in re.findall(r"shard (\d+) has forked at op (\d+)", shown)}
    tenants = {row["id"]: row["tenant"] for row in stage.site.rows("tenant", "list")}

    for line in map(json.loads, entries.read_text().splitlines()):
        if "seq" not in line:
            continue
        assert line["op"] > forks[line["shard"]], f"the promotion had promised to keep {line}"
        fields = {name: line.get(name) for name in ("room", "shard", "op", "seq", "kind", "author", "body")}
        record.add(LostEntry(tenant=tenants[line["tenant"]], marker=marker_in(line.get("body")), **fields))


def clean_up(stage: Stage) -> None:
    """Removes what no erasure would reach: abandoned data files, and the attachments of lost messages."""
    site = stage.site
    site.heals()

    abandoned = [path for name in site.nodes for path in site.files(name, "*.abandoned")]
    if abandoned:
        site.ctl("reconcile", "--skip", "waiting")
        for path in abandoned:
            path.unlink()
        wait_until("no abandoned file is reported", lambda: "abandoned" not in str(site.status()["advice"]))

    def is_settled() -> bool:
        command = site.command("attachments", "check", "--remove-unknown", "--yes")
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=3 * PATIENCE, check=False
        )
        assert done.returncode == 0 or "a peer may still return" in done.stderr, done.stdout + done.stderr
        return done.returncode == 0

    wait_until("the files of the global room are settled", is_settled)
