"""A cluster that has begun never begins again by accident."""

import pytest

from accidents import Fragile
from servers import wait_until


def test_a_shard_whose_files_are_all_missing_waits_for_them(tmp_path):
    with Fragile(tmp_path / "cluster", shards=2) as site:
        site.begin().kill("abc")
        moved = {path: path.rename(tmp_path / path.name) for name in "abc" for path in site.files(name, "shard-2-*")}
        site.resume("abc")
        assert site.reports("missing") == "unavailable"
        assert site.publish(site.rooms[1], "three") == 3
        assert not any(site.files(name, "shard-2-*") for name in "abc")
        for path, aside in moved.items():
            aside.rename(path)
        assert site.publish(site.rooms[2], "three") == 3
        site.expect("one", "two", "three")


@pytest.mark.parametrize(("shards", "names", "is_read_only"), [(0, "a", False), (0, "abc", True), (2, "abc", False)])
def test_nodes_without_their_volumes_wait_and_serve_once_they_are_back(tmp_path, shards, names, is_read_only):
    with Fragile(tmp_path / "cluster", shards, names=names) as site:
        site.begin().kill(names)
        for name in names if is_read_only else "":
            (site[name].folder / f"{name}.begun").unlink()
            site.settings["cluster.bootstrap"] = "false"
        site.unmount(names)
        site.resume(names)
        assert site.reports("missing") == "unavailable"
        for name in names:
            assert "17030" in site[name].log.read_text()
            assert not site.files(name)
            assert not site[name].admin("/readyz")
        site.mount(names)
        site.heals()
        site.publish_everywhere("three", 3)
        site.expect("one", "two", "three")


@pytest.mark.parametrize("shards", [0, pytest.param(2, marks=pytest.mark.slow)])
def test_replicas_of_two_beginnings_refuse_each_other(tmp_path, shards):
    with Fragile(tmp_path / "cluster", shards) as site:
        site.begin().kill("abc")
        site.unmount("abc")
        for name in "abc":
            (site[name].folder / f"{name}.begun").unlink()
        site.start()
        for seq, body in enumerate("wxyz", 1):
            site.publish_everywhere(body, seq)
        site.kill("a")
        site.mount("a")
        site.resume("a")
        assert site.reports("another beginning") != "healthy"
        site.publish_everywhere("more", 5, node="b")
        site.kill("abc")
        site.mount("bc")
        site.start().expect("one", "two")


def test_the_operator_reaches_a_node_with_a_rotated_key_while_all_volumes_are_missing(tmp_path):
    with Fragile(tmp_path / "cluster", shards=1) as site:
        site.start().ctl("node", "rotate-key", "c", "--yes")
        site.kill("abc")
        site.unmount("abc")
        site.resume("abc")
        assert site.reports("missing") == "unavailable"


def test_a_disk_that_fails_again_during_its_replacement_is_one_fault(tmp_path):
    with Fragile(tmp_path / "cluster", shards=2) as site:

        def voters():
            """Each membership of shard 2, as node a has recorded it."""
            changes = [line["data"] for line in site.audit("a") if line["event"] == "members"]
            return [set(change["voters"]) for change in changes if change["shard"] == 2]

        def lose_file():
            site.kill("c")
            for path in site.files("c", "shard-2-*"):
                path.unlink()

        site.begin()
        lose_file()
        site.spawn("c")
        wait_until("the replacement votes", lambda: 3 in voters()[-1])
        lose_file()
        assert site.publish(site.rooms[2], "three") == 3

        site.resume("c")
        wait_until("the second replacement votes", lambda: 4 in voters()[-1])
        assert max(map(len, voters())) == 3
