"""`tigerctl recover` from a backup that is older than a split."""

import pytest
from test_splits import Backend, shards_with, split

from accidents import Fragile
from servers import wait_until

# Their shards after the first split, of shard 1 alone, are 1 and 2.
ROOMS = ["one", "team"]


def publish_and_back_up(site, backup):
    for room in ROOMS:
        site.publish(room, f"text of {room}")
    site.ctl("backup", "--to", backup)


def assert_rooms_continue(site):
    site.heals()
    for room in ROOMS:
        assert site.publish(room, "new") == 2
        assert site.history(room) == [(1, f"text of {room}"), (2, "new")]
    assert "block" in site.call("a", "block", user="eve")
    assert not Backend(site)("changes", after="now").get("partial")


@pytest.mark.slow
def test_both_sides_of_a_split_come_from_an_older_backup(tmp_path):
    with Fragile(tmp_path / "cluster", shards=1) as site:
        publish_and_back_up(site.start(), tmp_path / "backup")
        split(site, "--shard", 1)
        site.kill("abc")
        site.wipe("abc")
        site.resume("abc")

        printed = site.ctl("recover", "--from", tmp_path / "backup", "--yes")
        assert "shard 2 (tenants: default): continues from the backup (shard 1 before the split)" in printed
        assert_rooms_continue(site)


@pytest.mark.slow
def test_a_backup_from_before_the_directory_outlasts_two_splits(tmp_path):
    with Fragile(tmp_path / "cluster", settings={"storage.encrypt": "false", "timeouts.purge": "10s"}) as site:
        site.start().fill("a", 140)
        publish_and_back_up(site, tmp_path / "old")
        split(site, "--shard", 1)
        split(site, "--shard", 2, "--all")
        site.lose_shard(3, "abc")

        site.ctl("backup", "--to", tmp_path / "new", code=1)
        assert "no usable copy of shard 3" in site.ctl("recover", "--from", tmp_path / "new", "--yes", code=1)
        assert site.ctl("recover", "--from", tmp_path / "old", "--yes").count("is recovered") == 1
        assert_rooms_continue(site)
        wait_until("the other shard's text is gone", lambda: shards_with(site, "text of one") == {1})


@pytest.mark.slow
def test_the_only_file_from_before_a_split_is_not_forked_for_one_side(tmp_path):
    with Fragile(tmp_path / "cluster", shards=1) as site:
        publish_and_back_up(site.start(), tmp_path / "backup")
        site.stop("a")
        [file] = site.files("a", "replica-*.tigerchat")
        old = file.read_bytes()
        site.resume("a")
        site.heals()
        split(site, "--shard", 1)

        site.kill("abc")
        site.wipe("bc")
        site.files("a", "shard-2-*")[0].unlink()
        file.write_bytes(old)
        site.resume("abc")

        assert "add --shard 2" in site.ctl("recover", "--shard", 1, "--yes", code=1)
        site.ctl("recover", "--yes")
        assert_rooms_continue(site)
