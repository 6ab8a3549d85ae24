"""`tigerctl recover`, by the procedures of docs/operating/recovery.md."""

import hashlib
import struct
import time

import pytest

from accidents import Fragile
from clients import Chat
from servers import wait_until


@pytest.mark.parametrize("shards", [0, pytest.param(2, marks=pytest.mark.slow)])
def test_the_survivor_continues_and_old_replicas_are_refused(tmp_path, shards):
    with Fragile(tmp_path / "cluster", shards) as site:
        site.begin()
        assert "17031" in site.ctl("recover", "--yes", code=1)
        site.kill("a")
        site.publish_everywhere("lost", 3, node="b")
        site.kill("bc")
        site.resume("a")
        assert site.reports("tigerctl recover") == "unavailable"
        plan = site.ctl("recover", code=1)
        assert all(text in plan for text in ["continues from node a", "is lost", "No answer from b, c", "--yes"])

        assert "shard 1 is recovered, with 1 of 3 copies" in site.ctl("recover", "--yes")
        assert site.call("a", "connect", cluster=site.id)["error"]["code"] == 14008
        cluster = site.call("a", "connect")["connect"]["cluster"]
        site.publish_everywhere("three", 3)
        assert site.serving_status()["state"] == "degraded"
        assert any(action["command"] == "recover" for action in site.actions("a"))

        site.resume("bc")
        site.heals()
        wait_until("the old files are set aside", lambda: len(site.files("b", "*.abandoned")) == len(site.rooms))
        site.kill("a")
        assert "connect" in site.call("b", "connect", cluster=cluster)
        site.publish_everywhere("four", 4, node="b")
        site.expect("one", "two", "three", "four")


def test_an_older_copy_is_accepted_despite_its_quorum(tmp_path):
    with Fragile(tmp_path / "cluster", shards=2) as site:
        site.begin().heals()
        # The id of the first fork of a promotion an hour ago.
        rank = struct.pack(">5xBIH", 1, int(time.time()) - 3600, 1)
        later = (rank + hashlib.sha256(bytes.fromhex(site.id) + rank).digest()[:4]).hex()

        assert "--yes" in site.ctl("recover", "--accept-older", code=1)
        chat = Chat(site["a"].socket_url())
        with chat.socket:
            assert chat.call("connect", token=site["a"].mint("ada"), cluster=later)["error"]["name"] == "behind"
        wait_until("the refusal is counted", lambda: site["a"].metric("edge_later_history_total") == 1)
        site.heals()

        site.ctl("recover", "--accept-older", "--yes")
        for name in "abc":
            assert site.call(name, "connect", cluster=later)["error"]["code"] == 14008
            assert "connect" in site.call(name, "connect", cluster=site.id)
        site.publish_everywhere("three", 3)
        site.heals()
        site.expect("one", "two", "three")


def test_one_shard_is_recovered_while_the_others_serve(tmp_path):
    with Fragile(tmp_path / "cluster", shards=2) as site:
        site.begin()
        assert "17031" in site.ctl("recover", "--shard", 1, "--yes", code=1)
        site.kill("bc")
        for path in site.files("b", "shard-2-*") + site.files("c", "shard-2-*"):
            path.unlink()
        site.resume("bc")
        assert site.publish(site.rooms[1], "three") == 3
        untouched = site.files("a", "replica-*")
        assert site.ctl("recover", "--yes").count("is recovered") == 1
        assert site.publish(site.rooms[2], "three", node="c") == 3
        site.heals()
        site.expect("one", "two", "three")
        assert site.files("a", "replica-*") == untouched


@pytest.mark.parametrize("shards", [0, 2])
@pytest.mark.slow
def test_a_cluster_without_any_data_is_recovered_from_a_backup(tmp_path, shards):
    with Fragile(tmp_path / "cluster", shards) as site:
        site.begin().ctl("backup", "--to", tmp_path / "backup")
        site.publish_everywhere("lost", 3)
        site.kill("abc")
        site.wipe("abc")
        site.resume("abc")
        assert "17032" in site.ctl("recover", "--dry-run", code=1)
        (site.folder / "operator/data/directory.cache").unlink(missing_ok=True)
        assert "continues from the backup" in site.ctl("recover", "--from", tmp_path / "backup", "--yes")
        site.heals()
        assert site.call("c", "connect", cluster=site.id)["error"]["code"] == 14008
        site.publish_everywhere("three", 3, node="c")
        site.expect("one", "two", "three")


@pytest.mark.slow
def test_a_shard_without_a_copy_restarts_empty_only_on_an_explicit_order(tmp_path):
    with Fragile(tmp_path / "cluster", shards=2) as site:
        site.begin().lose_shard(2, "abc")
        site.lose_shard(1, "bc")
        assert "--empty 2" in site.ctl("recover", "--yes", code=1)
        assert "node a has a copy of shard 1" in site.ctl("recover", "--empty", 1, "--empty", 2, "--yes", code=1)
        assert all(action["command"] != "recover" for name in "abc" for action in site.actions(name))

        assert "shard 2 (tenants: default): restarts empty" in site.ctl("recover", "--empty", 2, "--yes")
        site.heals()
        assert site.call("a", "connect", cluster=site.id)["error"]["code"] == 14008
        assert [site.publish(site.rooms[shard], "new") for shard in (1, 2)] == [3, 1]


@pytest.mark.slow
def test_a_cluster_without_a_directory_restarts_empty(tmp_path):
    with Fragile(tmp_path / "cluster") as site:
        site.begin().lose_shard(1, "abc")
        site.ctl("recover", "--empty", 1, "--yes")
        site.heals()
        assert site.call("b", "connect", cluster=site.id)["error"]["code"] == 14008
        site.publish_everywhere("new", 1)


@pytest.mark.slow
def test_a_forked_file_is_found_under_its_old_name(tmp_path):
    with Fragile(tmp_path / "cluster", shards=2) as site:
        (old,) = site.begin().shard_files("a", 2)
        site.lose_shard(2, "bc")
        site.ctl("recover", "--yes")

        # As after a crash between the fork and the rename.
        site.kill("a")
        (new,) = site.shard_files("a", 2)
        new.rename(old)
        site.lose_shard(2, "bc")
        site.resume("a")
        site.ctl("recover", "--shard", 2, "--yes")
        site.expect("one", "two")
