"""A region that has not learned of a promotion gets no operator's command, and cannot stop the promoted region."""

import shutil

import pytest
from two_regions import MAIN, WEST, Regions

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
    assert [it["body"] for it in site.call("a", "history", room=room)["history"]["messages"]][-1] == "innocent"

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
    site.region("rejoin", "main", "--out", tmp_path / "lost.jsonl")

    site.resume("c")
    site.heals()
    assert not [name for name in WEST if REMOVED in site[name].log.read_text()]
    assert [it.get("body") for it in site.call("c", "history", room=room)["history"]["messages"]][:4] == [
        None,
        "two",
        "three",
        "four",
    ]
