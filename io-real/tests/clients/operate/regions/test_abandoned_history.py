"""Nodes that have not learned of a promotion or recovery get no operator's command, and cannot stop the other nodes."""

import shutil

import pytest
from two_regions import MAIN, WEST, Regions

from accidents import Fragile
from servers import wait_until

REMOVED = "this node serves no clients"


@pytest.fixture
def site(tmp_path):
    with Regions(tmp_path / "cluster", shards=1) as site:
        site.begin().install_west()
        site.region("add", "west")
        yield site


def start_without_operator(site, names):
    for name in names:
        site.spawn(name)
    for name in names:
        site[name].wait()


def bodies(site, node):
    return [it.get("body") for it in site.call(node, "history", room=site.rooms[1])["history"]["messages"]]


def test_an_operator_who_has_seen_the_promotion_leaves_the_old_history_alone(site, tmp_path):
    room = site.rooms[1]
    site.kill(MAIN)
    site.region("promote", "west", "--accept-loss")
    assert site.publish(room, "secret", "x") == 3
    site.kill(WEST)
    start_without_operator(site, MAIN)
    assert site.publish(room, "innocent") == 3

    status = site.ctl("status", code=1)
    assert "have missed a promotion" in status
    assert "west is active" in status
    assert "is erased" not in site.ctl("erase", "--room", room, "--seq", 3, "--yes", code=1)
    site.ctl("backup", "--to", tmp_path / "backup", code=1)
    assert bodies(site, "a")[-1] == "innocent"

    site.resume(WEST)
    site.region("rejoin", "main", "--out", tmp_path / "lost.jsonl")
    site.expect("one", "two", "secret")


def test_an_urgent_erasure_names_the_region_that_has_not_rejoined(site, tmp_path):
    erase = ["erase", "--room", site.rooms[1], "--seq", 2, "--now", "--yes"]
    site.kill(MAIN)
    site.region("promote", "west", "--accept-loss")

    printed = site.ctl(*erase, code=1)
    assert printed.count("gone from its disk") == len(WEST)
    assert "region rejoin main" in printed

    site.resume(MAIN)
    site.region("rejoin", "main", "--out", tmp_path / "lost.jsonl")
    assert site.ctl(*erase).count("gone from its disk") == len(WEST + MAIN)


def test_a_promoted_region_outlives_its_removal_by_the_old_one(site, tmp_path):
    room = site.rooms[1]
    shutil.copytree(site.folder / "operator", site.folder / "other")
    site.kill(WEST)
    assert "Keep their data" in site.region("remove", "west", "--yes", operator="other")
    site.ctl("erase", "--room", room, "--seq", 1, "--yes", operator="other")
    site.kill(MAIN)

    site.resume(WEST)
    site.await_mirrors()
    site.region("promote", "west", "--accept-loss")
    site.publish(room, "three", "x")

    # Node c misses the rejoin.
    start_without_operator(site, "ab")
    for name in "ab":
        wait_until("it has refused the promoted nodes", lambda it=site[name]: it.metric("peer_rejections_total") > 5)
    site.publish(room, "four", "x")
    assert "still serves" in site.region("rejoin", "main", "--dry-run", code=1)
    assert site.publish(room, "lost")
    site.region("rejoin", "main", "--out", tmp_path / "lost.jsonl")

    site.resume("c")
    site.heals()
    assert not [name for name in WEST if REMOVED in site[name].log.read_text()]
    assert bodies(site, "c")[:4] == [None, "two", "three", "four"]


@pytest.mark.parametrize("choice", [["--reclaim", "main"], ["--accept-older"]])
def test_a_promoted_region_stops_once_it_is_given_up_and_removed(site, choice):
    shutil.copytree(site.folder / "operator", site.folder / "other")
    site.kill(MAIN)
    site.region("promote", "west", "--accept-loss")
    site.kill(WEST)
    start_without_operator(site, MAIN)

    operator = "operator" if "--reclaim" in choice else "other"
    site.ctl("recover", *choice, "--yes", operator=operator)
    site.region("remove", "west", "--yes", operator=operator)

    for name in WEST:
        site.spawn(name)
    wait_until("all have stopped serving", lambda: all(REMOVED in site[name].log.read_text() for name in WEST))


def test_the_nodes_that_a_recovery_gave_up_get_no_change_and_stop_nobody(tmp_path):
    with Fragile(tmp_path / "cluster", 1, names="abcd") as site:
        site.begin()
        shutil.copytree(site.folder / "operator", site.folder / "other")
        site.kill("bcd")
        site.ctl("recover", "--yes")
        site.publish(site.rooms[1], "three")
        site.kill("a")
        start_without_operator(site, "bcd")

        assert "directory_unavailable" in site.ctl("tenant", "create", "late", code=1)
        assert "late" not in site.ctl("tenant", "list", operator="other")

        site.ctl("node", "remove", "a", "--yes", operator="other")
        site.spawn("a")
        wait_until("it has been refused often", lambda: site["a"].metric("peer_rejections_total") > 20)
        assert bodies(site, "a") == ["one", "two", "three"]
        assert REMOVED not in site["a"].log.read_text()

        site.ctl("rebalance", "--step-pause", "700ms")


def test_a_backup_from_before_a_recovery_is_not_current_without_a_directory(tmp_path):
    with Fragile(tmp_path / "cluster") as site:
        site.begin().kill("bc")
        site.ctl("recover", "--yes")
        site.kill("a")
        start_without_operator(site, "bc")
        site.publish("room", "abandoned", "b")

        assert '"current":false' in site.ctl("backup", "--to", tmp_path / "backup", "--json")
