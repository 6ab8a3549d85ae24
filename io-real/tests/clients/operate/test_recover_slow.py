"""Recoveries that follow each other, or that begin while the lost nodes only hang."""

import signal

import pytest

from accidents import Fragile
from servers import get, wait_until
from transports import Refused, Rest


def test_a_second_recovery_from_a_stale_survivor_keeps_what_the_operator_knows(tmp_path):
    with Fragile(tmp_path / "cluster", shards=2) as site:
        site.begin().kill("ab")
        site.ctl("recover", "--yes")
        site.ctl("tenant", "create", "acme")
        site.publish_everywhere("lost", 3, node="c")
        site.kill("c")
        site.resume("a")
        site.ctl("recover", "--yes")
        assert len(site.files("a", "*-replica-200.tigerchat")) == 3
        site.resume("bc")
        site.heals()
        assert "acme" in site.ctl("tenant", "list")
        wait_until("the first fork is set aside", lambda: len(site.files("c", "*-100.tigerchat.abandoned")) == 2)
        site.expect("one", "two")


def test_all_shards_are_recovered_right_after_two_nodes_freeze(tmp_path):
    with Fragile(tmp_path / "cluster", shards=2) as site:
        site.begin()
        for name in "bc":
            site[name].process.send_signal(signal.SIGSTOP)
        assert site.ctl("recover", "--yes").count("is recovered") == 3
        site.publish_everywhere("three", 3)
        for name in "bc":
            site[name].process.send_signal(signal.SIGCONT)
        site.heals()
        site.expect("one", "two", "three")


@pytest.mark.parametrize("shards", [0, 1])
def test_volumes_from_before_a_recovery_serve_only_after_another(tmp_path, shards):
    with Fragile(tmp_path / "cluster", shards) as site:
        site.begin().ctl("backup", "--to", tmp_path / "backup")
        site.publish_everywhere("three", 3)
        site.kill("abc")
        site.unmount("abc")
        site.resume("abc")
        site.ctl("recover", "--from", tmp_path / "backup", "--yes")
        site.publish_everywhere("other", 3)
        cluster = site.call("a", "connect")["connect"]["cluster"]
        site.kill("abc")
        site.mount("abc")
        site.resume("abc")
        assert site.reports("missing") == "unavailable"
        site.ctl("recover", "--yes")
        site.heals()
        assert site.call("a", "connect", cluster=cluster)["error"]["code"] == 14008
        site.expect("one", "two", "three")


def test_removed_nodes_that_return_with_their_old_quorum_serve_no_clients(tmp_path):
    with Fragile(tmp_path / "cluster", shards=1) as site:
        site.begin().kill("bc")
        site.ctl("recover", "--yes")
        for name in "df":
            site.add_node(name)
        for name in "bc":
            site.ctl("node", "remove", name, "--yes")
        site.kill("a")
        site.resume("a")
        for name in "bc":
            site.spawn(name)
        for node in (site["b"], site["c"]):
            wait_until("it is told", lambda node=node: "key_withdrawn" in (node.admin("/health") or ""))
            wait_until("it logs that", lambda node=node: "this node serves no clients" in node.log.read_text())
            assert node.admin("/readyz") is get(f"http://127.0.0.1:{node.port}/readyz") is None
            with pytest.raises(Refused):
                Rest(node, node.mint("ada"))("GET", f"/rooms/{site.rooms[1]}/messages")
        site.heals()
        site.publish_everywhere("three", 3)


def test_new_shards_and_tenants_do_not_adopt_the_data_of_those_that_the_directory_has_lost(tmp_path):
    with Fragile(tmp_path / "cluster", shards=1) as site:
        site.begin().ctl("backup", "--to", tmp_path / "backup")
        site.ctl("shard", "add")
        site.ctl("tenant", "create", "lost", "--shards", 1)
        site.kill("abc")
        for pattern in ("*directory*", "shard-0-*"):
            for path in list(site.folder.rglob(pattern)):
                path.unlink()
        site.resume("abc")
        site.ctl("recover", "--from", tmp_path / "backup", "--yes")
        site.heals()
        (lost,) = wait_until("the lost shard's file is set aside", lambda: site.files("a", "shard-2-*.abandoned"))
        site.reports(lost.name)
        assert "added shard 1001" in site.ctl("shard", "add")
        site.ctl("tenant", "create", "late", "--shards", 1)
        assert {row["tenant"]: row["id"] for row in site.rows("tenant", "list")} == {"default": 1, "late": 1001}
