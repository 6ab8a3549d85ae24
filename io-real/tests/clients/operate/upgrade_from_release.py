"""A rolling upgrade from the released binary in TIGERCHAT_OLD, and back. `.ci/upgrade` builds it and runs this file."""

import json
import os
import re
import subprocess

import pytest

import operated
import servers
from operated import Load, Site, tigerchat
from servers import wait_until
from transports import Rest

OLD, NEW = os.environ["TIGERCHAT_OLD"], servers.BINARY


def release_of(binary):
    return int(re.search(r"release (\d+)", subprocess.check_output([binary, "version"], text=True))[1])


class Upgrade:
    """A loaded cluster that the old binary has created."""

    def __init__(self, site, shards, monkeypatch):
        self.site, self.monkeypatch = site.start(), monkeypatch
        self.shards = range(shards + 1) if shards else [1]
        self.rooms = list(site.rooms_by_shard().values()) if shards else ["load"]
        self.load = Load(site, self.rooms)
        self.load.advances()

    def operate_with(self, binary):
        self.monkeypatch.setattr(operated, "BINARY", binary)
        self.site.program.unlink()
        self.site.program.symlink_to(binary)

    def roll(self, binary, names, hold=""):
        self.monkeypatch.setattr(servers, "BINARY", binary)
        for name in names:
            self.site.ctl("drain", name)
            self.site.stop(name)
            self.site[name].settings = self.site.settings | {"storage.hold_release": json.dumps(name == hold)}
            self.site.spawn(name)
            self.site.ctl("wait", name)
            self.site.ctl("wait")
            self.load.advances()

    def releases(self):
        return {self.site.rows("members", "--shard", shard)[0]["release"] for shard in self.shards}


@pytest.mark.parametrize("shards", [3, 0], ids=["three shards", "no directory"])
def test_a_loaded_cluster_is_upgraded_goes_back_and_is_upgraded_again(tmp_path, monkeypatch, shards):
    for module in (servers, operated):
        monkeypatch.setattr(module, "BINARY", OLD)
    with Site(tmp_path / "cluster", flags=["--shards", shards] if shards else []) as site:
        upgrade = Upgrade(site, shards, monkeypatch)
        receipt = Rest(site["a"], site["a"].mint("ada"))("GET", f"/rooms/{upgrade.rooms[0]}/receipt")
        (tmp_path / "receipt.json").write_text(json.dumps(receipt))
        revoked = site["a"].mint("eve")
        site.ctl("revoke", "eve", "--yes")

        # Each version of tigerctl meets both versions of nodes.
        upgrade.roll(NEW, "abc", hold="a")
        assert upgrade.releases() == {release_of(OLD)}
        upgrade.operate_with(NEW)
        upgrade.roll(OLD, "cba")
        assert upgrade.releases() == {release_of(OLD)}
        upgrade.operate_with(OLD)
        assert site.ctl("audit", "verify").startswith("intact")

        upgrade.operate_with(NEW)
        upgrade.roll(NEW, "bca")
        wait_until("every shard runs the new release", lambda: upgrade.releases() == {release_of(NEW)})
        if shards:
            # The directory now takes changes that the old binary cannot read.
            for name in "ab":
                site.ctl("node", "rotate-key", name)
        upgrade.roll(NEW, "abc")
        upgrade.load.finish()

        config = site.folder / "operator/tigerchat.toml"
        assert tigerchat("verify", tmp_path / "receipt.json", "--config", config).startswith("valid")
        actions = sum(len(site.actions(name)) for name in site.nodes)
        assert site.rows("audit", "verify")[0]["actions"] == actions
        for node in site.nodes.values():
            assert Rest(node, revoked).request("GET", "/rooms/load")[2]["error"]["name"] == "token_revoked"
            copies = node.folder / "data/actions.jsonl"
            wait_until("it has all actions", lambda it=copies: it.read_text().count('"event":"operator"') == actions)
