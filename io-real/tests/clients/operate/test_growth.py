"""A cluster grows and shrinks while clients write and read."""

import json
import os
import signal

import pytest
from websockets.exceptions import ConnectionClosed

from operated import Load, Site, tigerchat
from servers import PATIENCE, wait_until
from transports import Rest

ACME = '\n[tenants.acme]\nid = 2\n[tenants.acme.keys.app]\nalgorithm = "HS256"\nkey_file = "acme.secret"\n'


def settle(site, names):
    """Waits for the balancer, and checks that exactly these nodes share the replicas and leaders evenly."""
    assert site.rows("rebalance", "--wait", "--timeout", f"{PATIENCE}s")[0]["steps"] == []
    placement = site.shards()
    for shard in [placement["directory"], *placement["shards"]]:
        hosts = {replica["node"] for replica in shard["replicas"]}
        assert len(shard["replicas"]) == len(hosts) == 3 and hosts <= set(names), shard
    for count, total in (("replicas", 18), ("leaders", 6)):
        counts = [node[count] for node in placement["nodes"] if node["node"] in names]
        assert (len(counts), sum(counts)) == (len(names), total) and max(counts) - min(counts) <= 1, placement


@pytest.mark.slow
def test_nodes_join_die_and_leave_under_load(tmp_path):
    with Site(tmp_path / "cluster", flags=["--shards", 6]) as site:
        site.start().ctl("rebalance", "--replace-after", "3s", "--step-pause", "500ms")
        rooms = site.rooms_by_shard()
        assert list(rooms) == [1, 2, 3, 4, 5, 6]
        load = Load(site, rooms.values())
        settle(site, "abc")

        site.add_node("d")
        settle(site, "abcd")
        load.advances()

        dead = next(name for name in (site.shards()["coordinator"], "c") if name in "abc")
        site.stop(dead, signal.SIGKILL)
        load.advances()
        wait_until(
            "its replicas are replaced",
            lambda: all(it["node"] != dead or not it["replicas"] for it in site.shards()["nodes"]),
        )
        leaving, staying = "abc".replace(dead, "")
        settle(site, leaving + staying + "d")

        site.add_node("f")
        site.ctl("node", "remove", leaving, "--yes", "--timeout", f"{PATIENCE}s")
        settle(site, staying + "df")
        assert not list((site[leaving].folder / "data").glob("*.tigerchat"))
        site.stop(leaving)
        load.finish()

        assert f"`tigerctl node remove {dead}`" in site.ctl("status", code=1).splitlines()[0]
        site.ctl("node", "remove", dead, "--yes")
        assert site.ctl("wait") and {node["name"] for node in site.status()["nodes"]} == {staying, "d", "f"}
        for shard in range(7):
            members = site.rows("members", "--shard", shard)[0]
            assert (members["shard"], members["voters"], len(members["replicas"])) == (shard, 3, 3)

        # No replica has the id of its node any longer, and only one of the first three keys is left.
        receipt = Rest(site["d"], site["d"].mint("ada"))("GET", f"/rooms/{rooms[4]}/receipt")
        (tmp_path / "receipt.json").write_text(json.dumps(receipt))
        config = site.folder / "operator/tigerchat.toml"
        assert "of 3 replicas" in tigerchat("verify", tmp_path / "receipt.json", "--config", config)


def add_acme(site, hooks):
    secret = os.urandom(32).hex()
    for node in site.nodes.values():
        node.configure(ACME, **{"acme.secret": secret})
        hooks.register(node, tenant="acme")
        assert "configuration reloaded" in node.reload()
    operator = site.folder / "operator"
    (operator / "acme.secret").touch(0o600)
    (operator / "acme.secret").write_text(secret)
    (operator / "tigerchat.toml").write_text((operator / "tigerchat.toml").read_text() + ACME)


def test_a_single_shard_gains_a_directory_and_a_dedicated_tenant(tmp_path, receiver):
    with Site(tmp_path / "cluster") as site:
        site.start().stop("c", signal.SIGKILL)
        assert "16022" in site.ctl("shard", "add", "--timeout", "0s", code=1), "a directory needs all voters"
        site.ctl("replace", "c", "--yes", "--no-wait")
        site.spawn("c")
        site.ctl("wait")
        load, hooks = Load(site, ["old", "older"]), receiver()
        load.advances()
        files = [
            site[name].folder / f"data/replica-{replica}.tigerchat"
            for name, replica in zip("abc", (0, 1, 3), strict=True)
        ]
        inodes = [file.stat().st_ino for file in files]
        for command in ("shards", "tenant list", "rebalance", "members --shard 2", "node remove c --yes"):
            assert "16023" in site.ctl(*command.split(), code=1), command

        assert site.ctl("backup").startswith(f"node {site.status()['primary']} wrote")
        assert "created the directory" in site.ctl("shard", "add", "--count", 3)
        assert "added" not in site.ctl("shard", "add", "--total", 4)
        add_acme(site, hooks)
        for _ in range(2):
            site.ctl("tenant", "create", "acme", "--shards", 3, "--dedicated")
        assert [shard["tenants"] for shard in site.shards()["shards"]] == [["default"], ["acme"], ["acme"], ["acme"]]
        check_one_service(site, hooks, site.rooms_by_shard("acme"))
        load.finish()
        assert [file.stat().st_ino for file in files] == inodes
        assert all(client.connects == 1 for pair in load.pairs for client in pair)
        assert site.ctl("audit", "verify").startswith("intact")


def check_one_service(site, hooks, rooms):
    token = site["a"].mint("bob", "--tenant", "acme")
    ada, bob = site.chat("a", token=site["a"].mint("ada", "--tenant", "acme")), site.chat("b", token=token)
    for room in rooms.values():
        assert "error" not in ada.call("room_create", room=room, members=["bob"])
        for chat in (ada, bob):
            assert "subscribe" in chat.call("subscribe", room=room)
            chat.push("live")
        assert "publish" in ada.call("publish", room=room, body=room)
        assert "signal" in ada.call("signal", room=room, body=room)
        assert bob.push("signal")["body"] == room
    for room in rooms.values():
        assert hooks.wait_for(room, 2)[1]["event"]["body"] == room
    inbox = bob.call("rooms", consistency="linearizable")["rooms"]
    assert [it["room"] for it in inbox["rooms"]] == list(rooms.values())[::-1] and "partial" not in inbox
    assert {row["shard"]: row["room"] for row in site.rows("rooms", "--tenant", "acme")} == rooms

    site.ctl("revoke", "bob", "--tenant", "acme", "--yes")
    with pytest.raises(ConnectionClosed) as closed:
        while True:
            bob.receive()
    assert closed.value.rcvd.code == 3502
