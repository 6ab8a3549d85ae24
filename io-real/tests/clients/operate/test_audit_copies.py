"""Operator actions, keys and replica ids outlive the nodes that had them."""

import json
import re
import shutil
import signal
import subprocess

import pytest

from operated import Site, make_key, tigerchat
from servers import BINARY, PATIENCE, Member, free_ports, wait_until
from transports import Rest


def kept(folder):
    """The node and command of each action in a folder's copies."""
    path = folder / "actions.jsonl"
    lines = [json.loads(line) for line in path.read_text().split("\n")[:-1]] if path.exists() else []
    return [(line["node"], line["data"]["statement"]["action"]["command"]) for line in lines]


def warnings(site, *arguments):
    return subprocess.run(site.command(*arguments), capture_output=True, text=True, check=True).stderr


def save_receipt(site, name="a"):
    ada, path = Rest(site[name], site[name].mint("ada")), site.folder / "receipt.json"
    wait_until("it has a room", lambda: ada.request("PUT", "/rooms/orders")[0] == 200)
    ada.publish("orders", "text", "key")
    wait_until("it has a receipt", lambda: ada.request("GET", "/rooms/orders/receipt")[0] == 200)
    path.write_text(json.dumps(ada("GET", "/rooms/orders/receipt")))


def check_receipt(site):
    command = [BINARY, "verify", "receipt.json", "--config", "operator/tigerchat.toml"]
    done = subprocess.run(command, cwd=site.folder, capture_output=True, text=True, timeout=PATIENCE, check=False)
    return done.stdout + done.stderr


def wipe(site, name):
    site.stop(name, signal.SIGKILL)
    shutil.rmtree(site[name].folder / "data")


def replace(site, name):
    wipe(site, name)
    site.ctl("replace", name, "--yes", "--no-wait")
    site.spawn(name)
    site.ctl("wait", name)


def wait_for_a_witness(site, name):
    log = site.audit(name)[-1]["log"]
    wait_until("its head is held", lambda: any(line["data"].get("log") == log for line in site.audit("a")))


@pytest.mark.parametrize("name", ["a", "e"])
def test_an_action_without_a_copy_proceeds_says_so_and_is_copied_later(tmp_path, name):
    with Site(tmp_path / "cluster", "abce") as site:
        site.spawn(name)
        wait_until("it answers", lambda: any(node["status"] for node in site.status()["nodes"]))
        assert f"only in the audit log of node {name}" in warnings(site, "undrain", name)
        site.stop(name, signal.SIGKILL)
        site.start()
        for other in "bc":
            wait_until("it is copied", lambda it=site[other]: kept(it.folder / "data") == [(name, "undrain")])
        assert warnings(site, "undrain", name) == ""


@pytest.mark.slow
def test_a_wiped_node_loses_no_action_and_its_log_is_acknowledged_once(tmp_path):
    with Site(tmp_path / "cluster", flags=["--shards", 2]) as site:
        site.start()
        for actions in (1, 3):
            wait_for_a_witness(site, "c")
            site.ctl("undrain", "c")
            wipe(site, "c")
            site.spawn("c")
            site.ctl("wait")
            report = site.rows("audit", "verify", code=1)[0]
            assert (report["actions"], [fault["node"] for fault in report["faults"]]) == (actions, ["c"])
            assert "the loss is recorded" in site.ctl("audit", "verify", "--lost", "c")
            assert site.ctl("audit", "verify").startswith("intact")

        archive = tmp_path / "archive"
        for _ in range(2):
            site.ctl("audit", "fetch", archive)
        assert kept(archive).count(("c", "undrain")) == 2
        assert site.rows("audit", "verify", "--offline", archive)[0]["actions"] == 4
        wait_for_a_witness(site, "c")
        (log,) = shutil.copytree(archive / "c", tmp_path / "cut").iterdir()
        log.write_text(log.read_text().splitlines(keepends=True)[0])
        assert "tail was cut off" in site.ctl("audit", "verify", log.parent, "--lost", "c", code=1)
        copies = archive / "actions.jsonl"
        copies.write_text(copies.read_text().replace("undrain", "drain"))
        assert re.search(r"actions.jsonl:\d: 17040", site.ctl("audit", "verify", "--offline", archive, code=1))


def test_without_a_directory_a_receipt_outlives_the_keys_that_signed_it(tmp_path):
    with Site(tmp_path / "cluster") as site:
        save_receipt(site.start())
        for node in site.nodes.values():
            old = tigerchat("key", "public", node.folder / "node.key").strip()
            new = make_key(node.folder / "new.key")
            site.edit_all(lambda text, old=old, new=new: text.replace(old, f'{old}", "{new}'))
            (node.folder / "new.key").replace(node.folder / "node.key")
            site.edit_all(lambda text: text)
            site.edit_all(lambda text, old=old: text.replace(f'"{old}", ', ""))
        shutil.rmtree(site.folder / "operator/data")
        for name in "bc":
            site.stop(name, signal.SIGKILL)
        assert "17010" in check_receipt(site), "one node's word adds no key"
        site.spawn("b")
        wait_until("two nodes confirm the keys", lambda: check_receipt(site).startswith("valid"))
    assert "former keys" in check_receipt(site)


def test_edges_that_no_command_reaches_follow_the_replacement_of_all_replicas(tmp_path):
    with Site(tmp_path / "cluster", "abce") as site:
        for at, name in enumerate(["running", "frozen"]):
            shutil.copytree(site["e"].folder, site.folder / name)
            port = free_ports(4, offset=4100 + 100 * at)
            ports = {"peers": port, "clients": port + 1, "admin": port + 3}
            listen = {f"listen.{what}": f"127.0.0.1:{port}" for what, port in ports.items()}
            site.nodes[name] = Member(site.folder, name, port, site.settings | listen)
        site.start().ctl("undrain", "a")
        site["frozen"].wait()
        site["frozen"].process.send_signal(signal.SIGSTOP)
        for name in "abc":
            replace(site, name)
        site["frozen"].process.send_signal(signal.SIGCONT)
        for name in ("running", "frozen"):
            save_receipt(site, name)
            assert check_receipt(site).startswith("valid")
        site.ctl("audit", "fetch", tmp_path / "archive")
        assert ("a", "undrain") in kept(tmp_path / "archive")
