"""A large cluster starts, serves, loses a node and restarts in turn. TIGERCHAT_NODES sets its size, from 4."""

import collections
import functools
import os
import shutil
import signal
import subprocess
import time

from operated import Load, Site
from servers import PATIENCE, wait_until

NODES = int(os.environ.get("TIGERCHAT_NODES", "24"))
SHARDS = 2 * NODES
# The default tenant gets only 16 shards.
TENANT = "wide"
# Of all writers together. The nodes share one machine.
MESSAGES_PER_SECOND = 50


class LargeSite(Site):
    """Its clients belong to a tenant that has every shard."""

    def __init__(self, folder):
        super().__init__(folder, ["a", *(f"n{at}" for at in range(1, NODES))], flags=["--shards", SHARDS])
        self.began = time.monotonic()
        mint = self["a"].mint
        self["a"].mint = functools.cache(lambda user: mint(user, "--tenant", TENANT, "--lifetime", "12h"))

    def history(self, room):
        return super().history(room, "--tenant", TENANT)

    def long_ctl(self, *arguments):
        """Runs a command whose duration grows with the cluster."""
        command = self.command(*arguments, "--timeout", f"{10 * PATIENCE}s")
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    def steps(self, kind):
        return sum(node.log.read_text().count(f"directory: {kind} the ") for node in self.nodes.values())

    def report(self, stage):
        seconds = time.monotonic() - self.began
        print(f"{seconds:4.0f} s: {stage}; {self.steps('move')} moves, {self.steps('transfer')} transfers", flush=True)


def start(site):
    # The cluster waits only for a while once its first nodes run, and this machine may be slow.
    names = list(site.nodes)
    for name in names[3:]:
        site.spawn(name)
    wait_until("the other nodes run", lambda: all(site[name].admin("/livez") for name in names[3:]))
    for name in names[:3]:
        site.spawn(name)
    site.long_ctl("wait")
    site.long_ctl("rebalance", "--wait")
    site.report("started")

    placement = site.shards()
    assert [node["replicas"] for node in placement["nodes"]] == [6] * NODES
    assert site.steps("move") == 0
    # A slow machine causes view changes, so this counts the leaders of the first view. Shard 1 may have had another.
    first_leaders = collections.Counter(shard["replicas"][0]["node"] for shard in placement["shards"][1:])
    assert max(first_leaders.values()) == 2


def lose_coordinator(site, load):
    lost = wait_until("there is a coordinator", lambda: site.shards()["coordinator"])
    site.stop(lost, signal.SIGKILL)
    shutil.rmtree(site[lost].folder / "data")
    load.advances()

    site.long_ctl("node", "remove", lost, "--yes")
    site.long_ctl("rebalance", "--wait")
    site.long_ctl("wait")
    site.report(f"replaced the replicas of {lost}")
    assert site.steps("move") >= 7
    return lost


def restart(site, name):
    site.ctl("drain", name, "--over", "1s")
    site.stop(name)
    assert site[name].process.returncode == 0
    site.spawn(name)
    site.long_ctl("wait", name)
    site.report(f"restarted {name}")


def test_nothing_is_lost_when_a_node_dies_and_the_others_restart_in_turn(tmp_path):
    with LargeSite(tmp_path / "cluster") as site:
        start(site)
        site.long_ctl("tenant", "create", TENANT, "--shards", SHARDS)
        rooms = site.rooms_by_shard(TENANT)
        assert len(rooms) == SHARDS
        load = Load(site, rooms.values(), interval=SHARDS / MESSAGES_PER_SECOND)
        load.advances()

        lost = lose_coordinator(site, load)
        survivors = [name for name in site.nodes if name != lost]
        for name in survivors:
            restart(site, name)
            load.advances()

        load.finish()
        site.long_ctl("wait")
        assert all(site[name].process.poll() is None for name in survivors)
        site.report(f"checked {sum(len(writer.seqs) for writer, _ in load.pairs)} messages")

    # The data files take gigabytes, and pytest keeps its folders.
    shutil.rmtree(site.folder)
