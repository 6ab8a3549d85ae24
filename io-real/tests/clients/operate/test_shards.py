"""The commands of `tigerctl` on a cluster with many shards: routing, refusals, maintenance and backups."""

import re
import shutil
import signal
import subprocess

import pytest

from operated import Site, tigerchat
from servers import BINARY, PATIENCE, wait_until


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    zones = [f"--zone={name}={zone}" for name, zone in zip("abc", ("east", "west", "north"), strict=True)]
    with Site(tmp_path_factory.mktemp("shards") / "cluster", "abce", flags=["--shards", 3, *zones]) as site:
        site.start().ctl("rebalance", "--pause", "--step-pause", "500ms")
        site.rooms, chat = site.rooms_by_shard(), site.chat("e")
        for room in site.rooms.values():
            chat.join(room)
            assert all("publish" in chat.call("publish", room=room, body=count) for count in range(3))
        chat.socket.close()
        yield site


def statements(site, command, event="operator"):
    lines = [line for name in "abc" for line in site.audit(name) if line["event"] == event]
    return [it for it in (line["data"]["statement"] for line in lines) if it["action"]["command"] == command]


def leaders(site):
    return [shard["leader"] for shard in site.shards()["shards"]]


def replica_states(site):
    return {(it["node"], it["state"]) for shard in site.shards()["shards"] for it in shard["replicas"]}


def test_commands_go_to_the_shard_of_their_room_or_tenant(site):
    site.ctl("erase", "--room", site.rooms[3], "--seq", 1, "--yes")
    assert site.rows("tail", site.rooms[3], "--no-follow")[0]["erased"]
    assert [it["shard"] for it in statements(site, "erase")] == [3]

    site.ctl("retention", "set", "--messages", 500, "--yes")
    assert sorted(it["shard"] for it in statements(site, "retention")) == [1, 2, 3]
    assert site.rows("retention", "show", "--room", site.rooms[2])[0]["effective"]["messages"] == 500

    site.ctl("capacity", "--shard", 2, "--rooms", 5000, "--yes")
    assert [site.rows("capacity", "--shard", shard)[0]["rooms"]["size"] for shard in (1, 2)] == [4096, 5000]
    for shard in (0, 2):
        moved = site.rows("transfer-leader", "--shard", shard)[0]
        assert site.rows("members", "--shard", shard)[0]["primary"] == moved["to"] != moved["from"]


def test_refusals_name_their_cause(site):
    for command, cause in {
        "standby --replica 7": "16027",
        "promote --replica 1": "16027",
        "remove --replica 1": "16027",
        "replace-replica --lost 1 --replica 7": "16027",
        "replace b": "16027",
        "members --shard 9": "there is no shard 9",
        "shard remove 1": "cannot be removed",
        "shard remove 2": "has the tenant default",
        "shard remove 9": "there is no shard 9",
        "tenant create default --shards 1": "tenant split",
        "tenant create default --shards 3 --id 4": "has the id 1",
        "tenant update nobody": "[tenants.nobody]",
        "tenant create other --shards 3 --id 1": "exists with the id 1",
        "tenant create other --shards 4 --id 2": "16026",
        "tenant create other --shards 1 --id 2 --dedicated": "without a tenant",
        "rooms --tenant 2": "12008",
        "node add z": "expected one of the nodes",
        "node remove c": "add a node first",
        "node remove z": "has no node",
        "rebalance --prefer-zone south": "no node is in the zone",
        "rebalance --step-pause 1ms": "500 ms",
    }.items():
        assert cause in site.ctl(*command.split(), "--yes", code=1), command
    assert "--yes" in site.ctl("node", "remove", "c", code=1)
    assert len(statements(site, "node-remove", "operator_refused")) == 2 and not statements(site, "node-remove")

    site.add_operator("cy", "viewer")
    site.add_operator("dee", "maintainer")
    for command in ("shard add", "tenant create x --id 2 --shards 1", "node remove c", "rebalance --resume", "backup"):
        assert "16017" in site.ctl(*command.split(), "--yes", operator="cy", code=1), command
    assert "16017" in site.ctl("node", "add", "c", operator="dee", code=1)
    assert site.rows("rebalance", operator="cy")[0]["paused"] and "1:b@west" in site.ctl("shards", operator="cy")


def test_a_removed_shard_loses_its_files_and_its_number(site):
    assert "added shard 4" in site.ctl("shard", "add")
    assert list(site.folder.glob("*/data/shard-4-*"))
    assert "is removed" in site.ctl("shard", "remove", 4) and "already" in site.ctl("shard", "remove", 4)
    wait_until("the files are deleted", lambda: not list(site.folder.glob("*/data/shard-4-*")))
    assert "added shard 5" in site.ctl("shard", "add", "--total", 4)


def test_the_balancer_explains_its_plan_and_a_drain_covers_every_shard(site):
    plan = site.rows("rebalance", "--prefer-zone", "west")[0]
    assert plan["steps"] and all("to node b" in step for step in plan["steps"]) and set(leaders(site)) != {"b"}
    site.ctl("rebalance", "--resume", "--wait", "--timeout", f"{PATIENCE}s")
    assert set(leaders(site)) == {"b"} and site.shards()["coordinator"] == "b"
    assert site.rows("rebalance", "--pause", "--prefer-zone", "")[0]["preferred_zone"] is None

    site.ctl("drain", "b")
    assert re.search(r"^b +drained +west +\d +0 ", site.ctl("status", code=1), re.MULTILINE)
    assert re.search(r"16018 .* shard 0: a quorum needs 2", site.ctl("drain", "c", code=1))
    site.stop("b")
    file, key = next(site["b"].folder.glob("data/shard-2-*")), ("--key", site["b"].folder / "master.key")
    tigerchat("key", "rotate", file, *key)
    assert site.rooms[2] in tigerchat("inspect", file, *key, "--verify")
    tigerchat("export", "--file", file, *key, "--room", site.rooms[2], "--out", site.folder / "export")
    tigerchat("verify", site.folder / "export")

    site.stop("c", signal.SIGKILL)
    wait_until("the directory is down", lambda: site.shards()["coordinator"] is None)
    assert [node["state"] for node in site.shards()["nodes"]] == ["up", "down", "down"]
    wait_until("it is noticed", lambda: site.status()["summary"] == "unavailable: shard 1 has no leader. Start b and c")
    for name in "bc":
        site.spawn(name)
    site.ctl("wait", "b")
    site.ctl("wait")


@pytest.mark.slow
def test_a_whole_cluster_is_backed_up_and_restored(site, tmp_path):
    # Some shards get members that the new cluster must not inherit.
    site.add_node("d")
    site.ctl("rebalance", "--resume", "--wait", "--timeout", f"{PATIENCE}s")
    assert any(replica["replica"] > 2 for shard in site.shards()["shards"] for replica in shard["replicas"])
    done, backup = site.rows("backup", "--name", "monday")[0], tmp_path / "monday"
    writers = {shard["node"] for shard in done["shards"]}
    assert len(writers) > 1 and "choose another name" in site.ctl("backup", "--name", "monday", code=1)
    for name in writers:
        shutil.copytree(site[name].folder / "data/backups/monday", backup, dirs_exist_ok=True)
    subprocess.run(["sha256sum", "--check", "SHA256SUMS"], cwd=backup, check=True)
    other = site.rows("backup", "d", "--name", "tuesday")[0]["shards"][1]
    signer = tigerchat("key", "public", site[done["node"]].folder / "node.key").strip()
    keys = [f"--backup-key={site[name].folder}/master.key" for name in writers]

    with Site(tmp_path / "restored") as restored:

        def restore(name, *flags, code=0):
            command = [BINARY, "restore", "--from", backup, "--config", restored[name].folder / "tigerchat.toml"]
            done = subprocess.run([*command, *flags], capture_output=True, text=True, timeout=PATIENCE, check=False)
            assert done.returncode == code, done.stderr
            return done.stdout + done.stderr

        flags, second = ("--signed-by", signer, *keys), backup / "shard-2"
        assert "17009" in restore("a", *keys, code=1) and "17002" in restore("a", *flags[:3], code=1)
        second.rename(tmp_path / "aside")
        assert "lacks shard-2" in restore("a", *flags, code=1)
        shutil.copytree(other["folder"], second)
        assert "of another backup" in restore("a", *flags, code=1)
        assert not (restored["a"].folder / "data").exists()
        shutil.rmtree(second)
        (tmp_path / "aside").rename(second)

        assert len({re.search(r"directory (\w{64})", restore(name, *flags))[1] for name in "abc"}) == 1
        assert "never overwrites" in restore("a", *flags, code=1)
        assert restored.start().rows("tenant", "list") == site.rows("tenant", "list")
        chat = restored.chat("a")
        for room in site.rooms.values():
            entries = site.rows("tail", room, "--no-follow")
            assert restored.rows("tail", room, "--no-follow") == entries
            assert chat.call("publish", room=room, body="new")["publish"]["seq"] == str(len(entries) + 1)
        restored.ctl("rebalance", "--step-pause", "500ms")
        restored.add_node("d")
        wait_until("a restored shard has a new voter", lambda: ("d", "serving") in replica_states(restored))
