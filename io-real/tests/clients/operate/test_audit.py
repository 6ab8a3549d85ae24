"""Changes to the audit log of a real cluster, and what a node does without its log."""

import json
import shutil

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.hashes import SHA256, Hash

from operated import Site, make_key
from servers import wait_until


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """A running cluster, with a copy of its logs in which the last line of `a` is witnessed."""
    with Site(tmp_path_factory.mktemp("audit") / "cluster") as site:
        site.start().ctl("drain", "a")
        site.ctl("undrain", "a")
        site.stop("a")
        site.spawn("a")
        site.ctl("wait", "a")
        site.ctl("undrain", "a")
        site.last = max(line["seq"] for line in site.audit("a") if line["event"] == "operator")

        def is_witnessed():
            heads = [line["data"] for line in site.audit("b") if line["event"] == "witness"]
            return any(head["node"] == "a" and head["seq"] >= site.last for head in heads)

        wait_until("b holds the head of a", is_witnessed)
        site.ctl("audit", "fetch", site.folder / "archive")
        yield site


def changed_copy(site, folder, change):
    shutil.copytree(site.folder / "archive", folder)
    (path,) = (folder / "a").iterdir()
    path.write_text("".join(change(path.read_text().splitlines(keepends=True))))
    return path


@pytest.mark.parametrize(
    ("change", "line", "code"),
    [
        (lambda lines: [*lines[:3], lines[3].replace('"time":"2', '"time":"1', 1), *lines[4:]], 4, 17040),
        (lambda lines: lines[:2] + lines[3:], 3, 17040),
        (lambda lines: lines[1:], 1, 17040),
        (lambda lines: [*lines[:4], lines[5], lines[4], *lines[6:]], 5, 17040),
        (lambda lines: [*lines[:5], lines[5][:40]], 6, 17040),
        (lambda lines: lines[:6], 7, 17041),
        (lambda lines: [], 1, 17041),
    ],
    ids=["edited", "removed", "first removed", "reordered", "cut in a line", "truncated", "emptied"],
)
def test_the_first_bad_line_is_named(site, tmp_path, change, line, code):
    path = changed_copy(site, tmp_path / "copy", change)
    report = site.ctl("audit", "verify", "--offline", tmp_path / "copy", code=1).splitlines()
    assert report[0].startswith("broken: 2 good, 1 bad") and report[1].startswith(f"{path}:{line}: {code} ")


def test_the_running_nodes_reveal_the_cut_tail_of_one_folder(site, tmp_path):
    folder = changed_copy(site, tmp_path / "copy", lambda lines: lines[: site.last - 1]).parent
    assert "no witness" in site.ctl("audit", "verify", "--offline", folder)
    (fault,) = site.rows("audit", "verify", folder, code=1)[0]["faults"]
    assert (fault["node"], fault["line"], fault["code"]) == ("a", site.last, 17041)
    assert site.ctl("audit", "verify").startswith("intact: 3 good")
    assert "no audit files" in site.ctl("audit", "verify", site.folder / "operator", code=2)


def test_the_format_can_be_verified_from_its_description(site):
    def verify(key, signature, message):
        Ed25519PublicKey.from_public_bytes(bytes.fromhex(key)).verify(bytes.fromhex(signature), message.encode())

    (path,) = (site.folder / "archive/a").iterdir()
    previous, statements = "0" * 64, 0
    for text in path.read_text().splitlines():
        line, digest = json.loads(text), Hash(SHA256())
        assert line["prev"] == previous
        digest.update(text.rpartition(',"signature":"')[0].encode())
        previous = digest.finalize().hex()
        head = f"{line['cluster']} {line['node']} {line['log']} {line['seq']} {previous}"
        verify(line["key"], line["signature"], f"tigerchat.v1.audit-head\0{head}")
        if line["event"] == "operator":
            statement = json.dumps(line["data"]["statement"], sort_keys=True, separators=(",", ":"), ensure_ascii=False)
            verify(line["data"]["key"], line["data"]["signature"], f"tigerchat.v1.operator-action\0{statement}")
            statements += 1
    assert statements == 3


def test_a_refused_peer_is_recorded(site):
    folder = site.folder / "stranger"
    folder.mkdir()
    text = (site.folder / "operator/tigerchat.toml").read_text()
    key = make_key(folder / "node.key")
    table = f'\n[nodes.stranger]\nroles = ["operator"]\nkeys = ["{key}"]\n'
    (folder / "tigerchat.toml").write_text(text.replace('name = "operator"', 'name = "stranger"') + table)
    assert "does not accept this node's key" in site.ctl("status", operator="stranger", code=1).splitlines()[0]
    wait_until("it is recorded", lambda: any(key in line["data"].get("cause", "") for line in site.audit("b")))


def test_a_deleted_log_is_missed_and_the_node_begins_another(tmp_path):
    with Site(tmp_path / "cluster", "ae") as site:
        site.start()
        wait_until("a holds the head of e", lambda: any(line["event"] == "witness" for line in site.audit("a")))
        (path,) = (site["e"].folder / "data/audit").iterdir()
        path.unlink()
        assert "the log is missing" in site.ctl("audit", "verify", code=1)
        site.ctl("undrain", "e")
        assert site.actions("e") == [{"command": "undrain"}]
        assert "the log is missing" in site.ctl("audit", "verify", code=1)
        assert site.ctl("audit", "verify", "--lost", "e").startswith("intact")


def test_without_its_log_a_node_serves_clients_and_refuses_operators(tmp_path):
    obstacle = tmp_path / "audit"
    obstacle.touch()
    with Site(tmp_path / "cluster", "a", {"audit.folder": obstacle}) as site:
        site.spawn("a")
        site.ctl("wait", "a")
        assert "publish" in site.chat("a").join("general").call("publish", room="general", body=1)
        assert "cannot write the audit log" in site.ctl("status", code=1).splitlines()[0]
        assert "16019" in site.ctl("drain", "a", "--force", "--yes", code=1)
        assert "16019" in site.ctl("erase", "--room", "general", "--seq", 1, "--yes", code=1)
        assert "16019" in site.ctl("retention", "set", "--messages", 1, "--yes", code=1)
        assert site["a"].admin("/readyz") and site.rows("retention", "show")[0]["of_tenant"]["messages"] != 1

        obstacle.unlink()
        assert site.rows("tail", "general", "--no-follow")[0]["erased"] is False
        assert json.loads(next(obstacle.iterdir()).read_text().splitlines()[0])["event"] == "dropped"
        assert site.ctl("status").startswith("healthy")
