"""Recoveries and promotions that need no second copy of a shard, and recoveries in each state of the regions."""

import subprocess

import pytest
from test_mirror_files import LATER, publish_and_copy
from two_regions import MAIN, WEST, Regions

from servers import wait_until

# More than the ops between two checkpoints.
MANY = 140


@pytest.fixture
def site(tmp_path, request):
    with Regions(tmp_path / "cluster", shards=getattr(request, "param", 0)) as site:
        site.begin().install_west()
        site.region("add", "west")
        yield site


def inodes(site, nodes):
    """Until its first restart, a node may also have an unused file with its own id, which is listed first."""
    return {name: site.shard_files(name, 1)[-1].stat().st_ino for name in nodes}


def abandoned(site, nodes):
    return [path for name in nodes for path in site.files(name, "*.abandoned")]


def promote_west_and_start_main(site):
    site.kill(MAIN)
    site.region("promote", "west", "--accept-loss")
    site.resume(MAIN)


@pytest.mark.parametrize("source", ["the backup", pytest.param("node a", marks=pytest.mark.slow)])
def test_mirrors_follow_a_recovery_that_loses_nothing(site, tmp_path, source):
    publish_and_copy(site, WEST)
    before = inodes(site, WEST)
    site.kill(WEST)
    site.ctl("backup", "--to", tmp_path / "backup")
    site.kill(MAIN)
    site.wipe("bc" if source == "node a" else MAIN)
    site.resume(MAIN)

    flags = ["--from", tmp_path / "backup"] if source == "the backup" else []
    assert f"continues from {source}" in site.ctl("recover", *flags, "--yes")
    site.resume(WEST)
    site.region("add", "west")
    assert (inodes(site, WEST), abandoned(site, WEST)) == (before, [])

    site.region("switch", "west")
    site.expect("one", "two", *LATER)


def test_a_promotion_keeps_every_mirror_on_its_own_file(site):
    # The checkpoints then name the members of a handover, among which no new replica is.
    site.region("switch", "west")
    site.fill("x", MANY)
    publish_and_copy(site, MAIN)
    before = inodes(site, MAIN)
    site.kill(WEST)

    site.region("promote", "main", "--accept-loss")
    assert (inodes(site, MAIN), abandoned(site, MAIN)) == (before, [])

    (source,) = [name for name in MAIN if "recovered a shard from" in site[name].log.read_text()]
    site.kill(source)
    site.publish("room", "last", MAIN.replace(source, "")[0])
    site.expect("one", "two", *LATER, "last")


@pytest.mark.slow
@pytest.mark.parametrize("is_west_up", [False, True])
def test_the_old_region_has_the_only_files_before_a_rejoin(site, is_west_up):
    site.kill(WEST)
    publish_and_copy(site, "")
    site.kill(MAIN)
    site.resume(WEST)
    site.await_mirrors()
    promote_west_and_start_main(site)
    site.kill(WEST)
    site.wipe(WEST)
    if is_west_up:
        site.resume(WEST)

    flags = [] if is_west_up else ["--reclaim", "main"]
    printed = site.ctl("recover", *flags, "--yes")
    assert ("main becomes the active region again" in printed) != is_west_up
    site.publish("room", "last", "x" if is_west_up else "a")
    site.expect("one", "two", *LATER, "last")

    if not is_west_up:
        site.resume(WEST)
    site.region("rejoin", "main" if is_west_up else "west", "--partial", "--out", site.folder / "lost.jsonl")
    site.expect("one", "two", *LATER, "last")


@pytest.mark.slow
def test_a_region_that_never_learned_of_the_promotion_is_reclaimed_on_an_explicit_order(site):
    site.kill(MAIN)
    site.region("promote", "west", "--accept-loss")
    promoted = site.call("x", "connect")["connect"]["cluster"]
    site.kill(WEST)
    site.resume(MAIN)
    site.publish_everywhere("three", 3)

    assert "--reclaim main" in site.ctl("recover", "--yes", code=1)
    site.ctl("recover", "--reclaim", "main", "--yes")
    assert site.call("a", "connect", cluster=promoted)["error"]["code"] == 14008
    site.expect("one", "two", "three")


@pytest.mark.slow
@pytest.mark.parametrize("site", [2], indirect=True)
def test_single_shards_come_from_the_lost_region_while_the_others_serve(site):
    promote_west_and_start_main(site)
    site.publish(site.rooms[1], "three", "x")
    site.lose_shard(2, WEST)

    assert site.ctl("recover", "--yes").count("is recovered") == 1
    site.publish(site.rooms[2], "three", "x")
    site.region("rejoin", "main", "--out", site.folder / "lost.jsonl")
    site.expect("one", "two", "three")


@pytest.mark.slow
def test_an_empty_restart_needs_no_standby_and_leaves_its_files(site):
    site.kill(WEST)
    site.lose_shard(1, MAIN)
    site.kill("c")
    site.ctl("recover", "--empty", 1, "--yes")
    assert "block" in site.call("a", "block", user="eve")

    site.resume("c" + WEST)
    site.heals()
    assert len(abandoned(site, WEST)) == len(WEST)


@pytest.mark.slow
def test_a_backup_does_not_wait_for_a_split_that_waits_for_the_standby(site, tmp_path):
    # A node changes no data file while it cannot store the directory.
    (cache := site["x"].folder / "data/directory.cache").unlink()
    cache.mkdir()
    with subprocess.Popen(site.command("tenant", "split", "default", "--shard", 1)) as split:
        try:
            wait_until("the copies begin", lambda: site.shard_files("a", 2))
        finally:
            split.kill()
    site.kill(WEST)

    site.ctl("backup", "--to", tmp_path / "backup")
    site.lose_shard(1, MAIN)
    site.ctl("recover", "--from", tmp_path / "backup", "--yes")
    site.expect("one", "two")


@pytest.mark.slow
@pytest.mark.parametrize("site", [2], indirect=True)
def test_a_rejoin_starts_the_shard_that_a_partial_promotion_left_behind(site):
    wait_until("the mirrors are current", lambda: all(it["copied"] == it["commit"] for it in site.copies()["shards"]))
    site.kill(MAIN)
    site.lose_shard(2, WEST)
    site.await_mirrors()
    assert "shard 2: cannot be promoted" in site.region("promote", "west", "--accept-loss", "--partial")
    site.publish(site.rooms[1], "three", "x")

    site.resume(MAIN)
    site.region("rejoin", "main", "--out", site.folder / "lost.jsonl")
    site.publish(site.rooms[2], "three", "x")
    site.expect("one", "two", "three")
