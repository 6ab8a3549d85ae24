"""Copies of many operator actions, nodes that hang, and the removal of all first nodes."""

import os
import re
import shutil
import signal

from operated import Site
from servers import wait_until
from test_audit_copies import check_receipt, kept, save_receipt, warnings


def test_damaged_copies_of_several_pages_are_fetched_again(tmp_path):
    with Site(tmp_path / "cluster") as site:
        chat = site.start().chat("a").join("spam")
        for number in range(160):
            chat.call("publish", room="spam", body=number)
        site.ctl("erase", "--room", "spam", "--from", 1, "--to", 160, "--yes")
        count, folder = sum(len(site.actions(name)) for name in site.nodes), site["c"].folder / "data"
        wait_until("it has all", lambda: len(kept(folder)) == count)
        whole = (folder / "actions.jsonl").read_text()
        assert len(whole) > 128 * 1024
        os.truncate(folder / "actions.jsonl", 1500)
        wait_until("it has all again", lambda: len(kept(folder)) == count)
        assert sorted((folder / "actions.jsonl").read_text().split()) == sorted(whole.split())


def test_an_action_proceeds_while_the_other_nodes_hang(tmp_path):
    with Site(tmp_path / "cluster") as site:
        site.start()
        for name in "bc":
            site[name].process.send_signal(signal.SIGSTOP)
        assert "only in the audit log of node a" in warnings(site, "undrain", "a")
        site["b"].process.send_signal(signal.SIGCONT)
        wait_until("it is copied", lambda: kept(site["b"].folder / "data") == [("a", "undrain")])
        assert warnings(site, "undrain", "a") == ""


def test_actions_and_receipts_outlive_all_first_nodes(tmp_path):
    with Site(tmp_path / "cluster", flags=["--shards", 2]) as site:
        site.start().ctl("rebalance", "--step-pause", "500ms")
        save_receipt(site)
        for old, new in zip("abc", "dfg", strict=True):
            site.add_node(new)
            assert f"saved the audit log of node {old}" in warnings(site, "node", "remove", old, "--yes")
            site.stop(old)
        actions = sum(len(site.actions(name)) for name in site.nodes)
        config = site.folder / "operator/tigerchat.toml"
        config.write_text(re.sub(r"(?ms)^\[nodes\.[abc]\].*?(?=^\[|\Z)", "", config.read_text()))

        for logs in ("abcdfg", "dfg"):
            assert check_receipt(site).startswith("valid")
            report = site.rows("audit", "verify")[0]
            assert report["actions"] == actions >= 7 and sorted(log["node"] for log in report["logs"]) == list(logs)
            shutil.rmtree(site.folder / "operator/data")
