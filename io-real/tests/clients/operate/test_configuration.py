"""Tenants, edges, operators and keys in the directory, and files that contradict the cluster."""

import json
import os
import pty
import re
import shutil
import subprocess

import pytest

from configured import accepts, add_host, config, edit, key_table, list_tenant, login, refused, wipe, without
from issuers import Key
from operated import Load, Site, make_key, tigerchat
from servers import PATIENCE, wait_until
from transports import Rest


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with Site(tmp_path_factory.mktemp("configuration") / "cluster", "abce", flags=["--shards", 2]) as site:
        yield site.start()


def swap_ids(text):
    return re.sub(r"^id = (20|21)$", lambda found: f"id = {41 - int(found[1])}", text, flags=re.MULTILINE)


def test_one_command_adds_a_tenant_to_all_edges(site):
    assert "acme.token.key" in site.ctl("tenant", "create", "acme")
    token = site["a"].mint("ada", "--tenant", "acme")
    assert "shards: 1, 2" in site.ctl("tenant", "create", "acme")
    for name, node in site.nodes.items():
        accepts(node, token)
        assert "acme" not in config(site, name).read_text()
    assert "publish" in site.chat("e", token=token).join("plans").call("publish", room="plans", body=1)
    assert site.history("plans", "--tenant", "acme") == [(1, 1)]
    secret = (site.folder / "operator/acme.token.key").read_text().split()[-1]
    assert secret.encode() not in (site["e"].folder / "data/directory.cache").read_bytes()
    assert "with a letter" in site.ctl("tenant", "create", "../x", code=1)


def test_changes_do_not_wait_for_a_started_node_that_is_not_added_yet(tmp_path):
    with Site(tmp_path / "cluster", "a", flags=["--shards", 1]) as site:
        site.start()
        add_host(site, "b", "node", adds=False)
        wait_until("the new node runs", lambda: site["b"].admin("/livez"))

        site.ctl("tenant", "create", "acme", "--timeout", f"{PATIENCE}s")
        site.ctl("node", "rotate-key", "operator", "--timeout", f"{PATIENCE}s")

        site.ctl("node", "add", "b", "--timeout", f"{PATIENCE}s")
        accepts(site["b"], site["a"].mint("ada", "--tenant", "acme"))


def test_a_tenant_key_is_added_and_withdrawn_and_further_keys_of_a_file_apply(site):
    site.ctl("tenant", "create", "shop")
    keys, further = [Key("RS256"), Key("ES256")], Key("EdDSA")
    for at, key in enumerate(keys):
        (site.folder / f"operator/shop{at}").touch(0o600)
        (site.folder / f"operator/shop{at}").write_text(key.private)
    tables = [key_table("shop", f"k{at}", f"shop{at}", key.algorithm) for at, key in enumerate(keys)]
    edit(site, "operator", lambda text: text + "".join(tables))
    assert "keys: 3" in site.ctl("tenant", "update", "shop")
    head = re.search(r"\[tenants.shop\]\nid = \d+\n", site.ctl("config", "show"))[0]
    site["e"].configure(head + tables[0] + key_table("shop", "own", "own"), shop0=keys[0].public, own=further.public)
    assert "reloaded" in site["e"].reload()
    for key in (*keys, further):
        accepts(site["e"], key.sign())
    assert login(site["a"], further.sign()) == 10005

    edit(site, "operator", lambda text: text.replace(tables[0], ""))
    assert "lacks 1 of the keys" in site.ctl("tenant", "update", "shop", code=1)
    removed, kept = (site.chat("e", token=key.sign()) for key in keys[:2])
    site.ctl("tenant", "update", "shop", "--yes")
    assert removed.receive()["error"]["code"] == 16016 and "whoami" in kept.call("whoami")
    assert [login(site["e"], key.sign()) for key in (*keys, further)] == [10005, "ada", "ada"]

    twin = key_table("default", "twin", "shop1", "ES256")
    edit(site, "operator", lambda text: text + twin)
    assert "have the same key" in site.ctl("tenant", "update", "default", code=1)
    edit(site, "operator", lambda text: text.replace(twin, ""))


def test_tenants_in_files_are_checked_against_the_directory_and_revoked_by_deletion(site):
    for name, number in (("north", 20), ("south", 21)):
        list_tenant(site, name, number)
        site.ctl("tenant", "create", name, "--shards", 1)
    token = site["a"].mint("ada", "--tenant", "north")
    site.stop("e")
    (site["e"].folder / "data/directory.cache").unlink()
    (site["e"].folder / "e.directory").unlink()
    for name in ("e", "operator"):
        edit(site, name, swap_ids)
    for command in ("check-config", "serve"):
        assert "rooms of north under the id 20" in refused(command, "--config", config(site, "e"))
    assert "under the id 20" in site.ctl("rooms", "--tenant", "south", code=1)
    edit(site, "operator", swap_ids)
    edit(site, "e", lambda text: without(text, "tenants.north", "tenants.south"))
    site.spawn("e")
    accepts(site["e"], token)

    site.edit_all(lambda text: without(text, "tenants.north"))
    wait_until("no edge has its key", lambda: all(login(node, token) == 10005 for node in site.nodes.values()))
    site.edit_all(
        lambda it: it.replace("tenants.south", "tenants.west").replace("id = 21", 'id = 21\nrenamed_from = "south"')
    )
    site.ctl("tenant", "update", "west")
    assert {row["id"]: row["tenant"] for row in site.rows("tenant", "list")}[21] == "west"
    accepts(site["e"], site["a"].mint("ada", "--tenant", "west"))


def test_an_edge_is_added_and_removed_without_an_edit_on_other_hosts(site):
    assert "node add" not in add_host(site, "x", "edge")
    accepts(site["x"], site["a"].mint("ada"))
    assert "publish" in site.chat("x").join("edge").call("publish", room="edge", body=1)
    (public,) = {(node.folder / "token.key").read_text() for node in site.nodes.values()}
    assert public.startswith("-----BEGIN PUBLIC KEY")
    for _ in range(2):
        site.ctl("node", "remove", "x", "--yes")
    wait_until("it is refused", lambda: "19003" in site["x"].log.read_text())
    site.stop("x")
    del site.nodes["x"]
    assert "was removed" in site.ctl("node", "add", "x", code=1)
    assert "A former key of x" in site.ctl("config", "show")


def test_an_operator_is_added_limited_and_removed(site):
    (site.folder / "dee").mkdir()
    key = make_key(site.folder / "dee/node.key")
    table = f'\n[nodes.dee]\nroles = ["operator"]\noperator_role = "maintainer"\nkeys = ["{key}"]\n'
    edit(site, "operator", lambda text: text + table)
    text = without(config(site, "operator").read_text(), "tenants")
    config(site, "dee").write_text(text.replace('name = "operator"', 'name = "dee"'))
    site.ctl("node", "add", "dee")
    site.ctl("rebalance", "--step-pause", "500ms", operator="dee")
    for command in ("node remove operator", "node rotate-key a", "tenant update default", "tenant create new"):
        assert "16017" in site.ctl(*command.split(), "--yes", operator="dee", code=1), command
    assert "cannot remove itself" in site.ctl("node", "remove", "operator", "--yes", code=1)
    site.ctl("node", "remove", "dee", "--yes")
    site.ctl("tenant", "list", operator="dee", code=1)


@pytest.mark.slow
def test_one_command_rotates_a_key_while_the_cluster_serves(site):
    load, old = Load(site, site.rooms_by_shard().values()), (site["e"].folder / "node.key").read_text()
    load.advances()
    receipt = Rest(site["a"], site["a"].mint("ada"))("GET", f"/rooms/{site.rooms_by_shard()[1]}/receipt")
    (site.folder / "receipt.json").write_text(json.dumps(receipt))
    for name in ("a", "b", "c", "e", "operator"):
        file = site.folder / name / "node.key"
        before = tigerchat("key", "public", file).strip()
        assert re.search(r"the key (\w+)", site.ctl("node", "rotate-key", name))[1] in tigerchat("key", "public", file)
        assert f"A former key of {name}: {before}" in site.ctl("config", "show")
        load.advances()
    load.finish()

    refusals = site["a"].metric("peer_rejections_total")
    site.ctl("shards")
    assert site["a"].metric("peer_rejections_total") == refusals

    site.ctl("node", "add", "a")
    assert site.ctl("audit", "verify").startswith("intact")
    assert "of 3 replicas" in tigerchat("verify", site.folder / "receipt.json", "--config", config(site, "operator"))

    rotate = ("node", "rotate-key", "e", "--to", site.folder / "new.key")
    site.ctl(*rotate, "--no-wait")
    shutil.copy(site.folder / "new.key", site["e"].folder / "node.key")
    wipe(site, "e")
    site.ctl(*rotate)
    accepts(site["e"], site["a"].mint("ada"))
    (site.folder / "new.key").write_text(old)
    stale = ("--config", config(site, "e"), f"--set=node.key_file={site.folder / 'new.key'}")
    assert "withdrawn" in refused("check-config", *stale) and "withdrawn" in site.ctl(*rotate, code=1)


def test_a_restored_cluster_has_the_public_keys_of_the_directory(site, tmp_path):
    site.ctl("tenant", "create", "kept")
    site.ctl("backup", "--to", tmp_path / "backup")
    signer = tigerchat("key", "public", site.folder / "operator/node.key").strip()
    flags = ["--restore", tmp_path / "backup", "--backup-key", site.folder / "operator/backup.key"]
    with Site(tmp_path / "new", "a", size=None, flags=[*flags, "--signed-by", signer]) as new:
        new.start()
        for token in (site["a"].mint("ada"), site["a"].mint("ada", "--tenant", "kept"), new["a"].mint("ada")):
            accepts(new["a"], token)


def test_after_an_import_the_files_need_only_their_own_node(site):
    site.ctl("config", "import")
    for name, node in site.nodes.items():
        others = [f"nodes.{other}" for other in (*site.nodes, "operator") if other != name]
        edit(site, name, lambda text, others=others: without(text, "tenants", *others))
        assert re.search("operator stays trusted.*reloaded", node.reload(), re.DOTALL)
    wipe(site, "e")
    accepts(site["e"], site["a"].mint("ada"))
    site.ctl("wait")


def test_without_a_directory_the_nodes_records_refuse_swapped_ids(tmp_path):
    with Site(tmp_path / "cluster", "abce") as site:
        list_tenant(site, "acme", 20)
        list_tenant(site, "beta", 21)
        token = site["a"].mint("ada", "--tenant", "beta")
        # An edge that starts first has no node to ask.
        edit(site, "e", swap_ids)
        site.spawn("e")
        wait_until("it runs", lambda: (site["e"].folder / "data/tenants.json").exists())
        for name in "abc":
            site.spawn(name)
        wait_until("it is reported", lambda: "[tenants.beta] contradicts" in str(site.status()))
        wait_until("the tenant is refused", lambda: login(site["e"], token) == 10005)
        edit(site, "e", swap_ids)
        assert "reloaded" in site["e"].reload()
        accepts(site["e"], token)

        edit(site, "a", lambda text: text.replace("tenants.beta", "tenants.gamma"))
        assert 'renamed_from = "beta"' in site["a"].reload()
        edit(site, "a", lambda text: text.replace("id = 21", 'id = 21\nrenamed_from = "beta"'))
        assert "reloaded" in site["a"].reload()

        edit(site, "b", swap_ids)
        for stopped in ("b", "ace"):
            for name in stopped:
                site.stop(name)
            for command in ("check-config", "serve"):
                assert "rooms of acme under the id 20" in refused(command, "--config", config(site, "b"))


def test_a_conversion_asks_on_a_terminal_and_a_held_release_delays_new_changes(tmp_path):
    with Site(tmp_path / "cluster", "ae") as site:
        site["e"].settings = {**site.settings, "storage.hold_release": "true"}
        site.start()
        for answer, code in ((b"n\n", 1), (b"y\n", 0)):
            assert "16023" in site.ctl("shards", code=1)
            keyboard, terminal = pty.openpty()
            os.write(keyboard, answer)
            done = subprocess.run(
                site.command("shard", "add"), stdin=terminal, capture_output=True, timeout=PATIENCE, check=False
            )
            os.close(keyboard)
            os.close(terminal)
            assert done.returncode == code and b"permanent" in done.stderr, done
        held = "node e has storage.hold_release"
        wait_until("the cause is named", lambda: held in site.ctl("tenant", "create", "acme", code=1))
        site.stop("e")
        site["e"].settings = site.settings
        site.spawn("e")
        wait_until("it is upgraded", lambda: "upgrade the format of the directory" in site["a"].log.read_text())
        site.ctl("tenant", "create", "acme")

        site.ctl("rebalance", "--pause")
        add_host(site, "d", "node")
        assert not list(site["d"].folder.glob("data/*.tigerchat"))


def test_shards_have_three_replicas_unless_init_is_told_otherwise(tmp_path):
    with Site(tmp_path / "cluster", "abcd", flags=["--shards", 2]) as site:
        site.start().ctl("node", "remove", "d", "--yes", "--timeout", f"{PATIENCE}s")
        assert [len(shard["replicas"]) for shard in site.shards()["shards"]] == [3, 3]
        assert "was removed" in site.ctl("node", "add", "d", code=1)
        again = ("init", site.folder, "--add", f"--node=f=127.0.0.1:{site['d'].port - 1}")
        assert "delete [nodes.d]" in refused(*again)
        edit(site, "operator", lambda text: without(text, "nodes.d"))
        tigerchat(*again)
        tigerchat("check-config", "--config", config(site, "a"))
    five = Site(tmp_path / "five", "abcdf", flags=["--shards", 1, "--replicas", 5])
    assert "replicas = 5" in config(five, "a").read_text()
    assert "needs as many" in refused("init", tmp_path / "few", "--shards=1", "--replicas=3", "--node=a=127.0.0.1")


def test_a_new_shard_is_held_at_the_release_that_the_directory_needs(tmp_path):
    with Site(tmp_path / "cluster", "a") as site:
        site.start()
        wait_until("the first shard is upgraded", lambda: "release 4" in site.ctl("members").splitlines()[0])
        site.stop("a")
        site["a"].settings = {**site.settings, "storage.hold_release": "true"}
        site.start().ctl("shard", "add")
        site.ctl("wait")
        wait_until("the new shard is upgraded", lambda: "release 2" in site.ctl("members", "--shard", 2))
        site.stop("a")
        site.start().ctl("wait")
        assert "release 2" in site.ctl("members", "--shard", 2)
        assert "node a has storage.hold_release" in site.ctl("status")

        site.stop("a")
        site["a"].settings = dict(site.settings)
        site.start().ctl("wait")
        wait_until("the hold has ended", lambda: "release 4" in site.ctl("members", "--shard", 2))
