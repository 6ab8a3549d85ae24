"""A standby region on loopback: added, switched to and back, promoted, rejoined and removed."""

import json
import re

import pytest
from two_regions import MAIN, WEST, Regions

from operated import Load
from servers import wait_until

LONG = "l" * 100


def await_copy(site, commits):
    wait_until(
        "all is copied",
        lambda: all((it["copied"] or 0) >= commits.get(it["shard"], 0) for it in site.copies()["shards"]),
    )


def switch_there_and_back(site):
    load = Load(site, ["one", "two", "three", "four"])
    for name, nodes in [("west", WEST), ("main", MAIN)]:
        load.advances()
        assert site.region("switch", name) == f"{name} is the active region\n"
        assert set(site.serving_status()["leaders"].values()) <= set(nodes)
    load.finish()
    assert site.call("x", "connect")["connect"]["cluster"] == site.id
    return load


class Loss:
    """What a backend does before, during and after the loss of the first region."""

    def __init__(self, site):
        self.site, self.token = site, site["a"].mint("backend", "--server")
        self.commits = {}
        self.revoked = [site["a"].mint(user) for user in ("eve", LONG, "gone")]
        for room in ("team", "old", "used", "again"):
            self.ok("a", "room_create", room=room, members=["bob", "cy", "dee", "flo"])
            self.ok("a", "publish", room=room, body="secret")
        self.ok("a", "user_set", user="gone", name="Gone")
        await_copy(site, self.commits)

    def ok(self, node, method, **parameters):
        reply = self.site.call(node, method, self.token, **parameters)
        assert method in reply, reply
        self.commits[reply[method].get("shard")] = int(reply[method].get("op", 0))
        return reply[method]

    def bodies(self, node, room):
        events = self.ok(node, "history", room=room, consistency="linearizable")["messages"]
        return [event.get("body") for event in events if event["kind"] == 1]

    def during(self):
        self.ok("a", "publish", room="team", body="lost")
        self.ok("a", "erase", room="team", seq=self.ok("a", "publish", room="team", body="lost and erased")["seq"])
        self.ok("a", "erase", room="team", seq="2")
        self.ok("a", "member_set", room="team", user="bob", role="banned")
        self.ok("a", "member_remove", room="team", user="cy")
        self.ok("a", "member_set", room="team", user="dee", muted=3600)
        for role in ("reader", "banned"):
            self.ok("a", "member_set", room="team", user="flo", role=role)
        for room in ("old", "used", "again"):
            self.ok("a", "room_delete", room=room)
        self.ok("a", "room_open", room="again")
        self.ok("a", "publish", room="again", body="lost again")
        for user in ("eve", LONG):
            self.ok("a", "revoke", user=user)
        self.ok("a", "user_delete", user="gone")

    def promote(self):
        copied = {shard["shard"]: shard["copied"] for shard in self.site.copies()["shards"]}
        assert "give --accept-loss" in self.site.region("promote", "west", code=1)
        printed = self.site.region("promote", "west", "--accept-loss")
        self.forks = {int(shard): int(op) for shard, op in re.findall(r"shard (\d+) has forked at op (\d+)", printed)}
        assert all(self.forks[shard] >= op > 0 for shard, op in copied.items())
        assert self.site.call("x", "connect", cluster=self.site.id)["error"]["code"] == 14008
        assert self.bodies("x", "team") == self.bodies("x", "again") == ["secret"]
        # The second takes the place of the message that was lost and erased.
        for room, body in [("team", "new"), ("team", "newer"), ("used", "new")]:
            self.ok("x", "publish", room=room, body=body)
        self.ok("x", "member_set", room="team", user="flo", role="moderator")

    def rejoin(self):
        site, path = self.site, self.site.folder / "lost.jsonl"
        printed = site.region("rejoin", "main", "--out", path)
        entries = [line for line in map(json.loads, path.read_text().splitlines()) if "seq" in line]
        assert len(entries) == sum(map(int, re.findall(r"lost (\d+) entr", printed)))
        assert all(entry["op"] > self.forks[entry["shard"]] for entry in entries)
        self.lost, entries = entries, [it for it in entries if not it["room"].startswith("sdk")]
        assert len(entries) == 10
        assert {it.get("body") for it in entries if it["kind"] == 1} == {'"lost"', None, '"lost again"'}
        assert printed.count("left out") == 1 and "ban flo in room team of tenant 1: left out" in printed, printed
        assert "delete_room used of tenant 1: done (kept" in printed, printed
        assert self.bodies("a", "team") == [None, "new", "newer"] and self.bodies("a", "used") == ["new"]
        for room in ("old", "again"):
            assert site.call("x", "room_info", self.token, room=room)["error"]["name"] == "room_unknown"
        for user, error in [("bob", "banned"), ("cy", "not_member"), ("dee", "muted")]:
            assert site.call("x", "publish", site["x"].mint(user), room="team", body="x")["error"]["name"] == error
        assert {site.call("x", "connect", token)["error"]["name"] for token in self.revoked} == {"token_revoked"}
        assert "Gone" not in str(self.ok("x", "users", users=["gone"]))
        return printed


@pytest.mark.slow
def test_a_standby_takes_over_with_and_without_loss(tmp_path):
    with Regions(tmp_path) as site:
        site.begin().install_west()
        assert "no standby region" in site.region("switch", "west", code=1)
        site.region("add", "west")
        assert "17034" in site.region("promote", "west", "--accept-loss", code=1)
        switch_there_and_back(site)
        wait_until("the lag is exported", lambda: site["x"].metric("mirror_lag_seconds") > 0)

        loss = Loss(site)
        site.kill(WEST)
        loss.during()
        site.ctl("shard", "add")
        site.kill(MAIN)
        site.resume(WEST)
        site.await_mirrors()
        assert "region promote west" in site.ctl("status", code=1)
        loss.promote()
        assert "added shard 1001" in site.ctl("shard", "add")
        site.resume(MAIN)
        assert loss.rejoin().count("was added during the cut") == 3
        site.heals()

        # The files of the shard that was added during the cut are still there.
        site.ctl("reconcile", "--out", site.folder / "added.jsonl")
        site.ctl("--yes", "region", "remove", "main")
        site.ctl("tenant", "create", "late", "--shards", 1)
        assert {row["tenant"]: row["id"] for row in site.rows("tenant", "list")}["late"] == 1001
        site.publish_everywhere("three", 3, "x")
        site.expect("one", "two", "three")
        recorded = {action["command"] for name in MAIN + WEST for action in site.actions(name)}
        steps = ["add", "switch", "promote", "reapply", "rejoin", "remove"]
        assert {f"region-{step}" for step in steps} | {"lost-export"} <= recorded
