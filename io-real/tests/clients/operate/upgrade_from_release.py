"""A rolling upgrade from each released binary in TIGERCHAT_OLD, and back. `.ci/upgrade` builds them and runs this."""

import json
import os
import re
import subprocess

import pytest
from test_lost_changes import cut_off_west, promote, with_standby
from two_regions import MAIN, WEST, Regions

import features
import operated
import relaying
import servers
from operated import Load, tigerchat
from servers import wait_until
from transports import Rest

NEW = servers.BINARY
RELEASED = os.environ["TIGERCHAT_OLD"].split(os.pathsep)
# The shard release of 0.1.2, which has brought people, encryption, global rooms, splits and standby regions.
FEATURES_RELEASE = 3


def release_of(binary):
    return int(re.search(r"release (\d+)", subprocess.check_output([binary, "version"], text=True))[1])


def cases():
    for old in RELEASED:
        version = re.search(r"\d+\.\d+\.\d+", subprocess.check_output([old, "version"], text=True))[0]
        yield pytest.param(old, 3, False, id=f"{version}, three shards")
        yield pytest.param(old, 0, False, id=f"{version}, no directory")
        if release_of(old) >= FEATURES_RELEASE:
            yield pytest.param(old, 1, True, id=f"{version}, standby region")


class Features:
    """The chat features of 0.1.2, and a global room whose other region stays on the old binary."""

    def __init__(self, site: Regions, peer: servers.Node) -> None:
        self.call = features.Backend(site["a"], site["a"].mint("backend", "--relay"))
        self.peer = relaying.caller(peer)
        self.call("room_create", room="world", regions=["eu", "us"])
        features.add(self.call)
        features.remove(self.call)
        if site.is_sharded:
            site.ctl("tenant", "create", "acme", "--shards", 1)
            site.ctl("tenant", "split", "default", "--room", "team")
        self.answers = features.answers(self.call)

    def check(self) -> None:
        features.assert_kept(self.answers, features.answers(self.call))
        assert self.call("publish", "ada", **features.KEYED)["duplicate"]

        for source, target in [(self.call, self.peer), (self.peer, self.call)]:
            source("publish", room="world", body="news")
            relaying.carry(source, target)
        assert relaying.merged(self.call) == relaying.merged(self.peer)


class Upgrade:
    """A loaded cluster that the old binary has created."""

    def __init__(self, site, shards, monkeypatch):
        self.site, self.monkeypatch = site.start(), monkeypatch
        self.shards = range(shards + 1) if shards else [1]
        self.rooms = list(site.rooms_by_shard().values()) if shards else ["load"]
        self.load = Load(site, self.rooms)
        self.load.advances()
        self.features = None

    def use_features(self, peer):
        self.features = Features(self.site, peer)
        if self.site.is_sharded:
            # The split has added a shard.
            self.shards = range(len(self.shards) + 1)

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
            if self.features:
                self.features.check()

    def releases(self):
        return {self.site.rows("members", "--shard", shard)[0]["release"] for shard in self.shards}


@pytest.mark.parametrize(("old", "shards", "has_standby"), list(cases()))
def test_a_loaded_cluster_is_upgraded_goes_back_and_is_upgraded_again(tmp_path, monkeypatch, old, shards, has_standby):
    for module in (servers, operated):
        monkeypatch.setattr(module, "BINARY", old)
    has_features = release_of(old) >= FEATURES_RELEASE
    settings = relaying.settings("eu", "us") if has_features else {}
    with Regions(tmp_path / "cluster", shards=shards, settings=settings) as site:
        upgrade = Upgrade(site, shards, monkeypatch)
        if has_standby:
            site.install_west()
            site.region("add", "west")
        if has_features:
            upgrade.use_features(site.enter_context(servers.Node(tmp_path / "peer", relaying.settings("us", "eu"))))
        names = list(site.nodes)
        receipt = Rest(site["a"], site["a"].mint("ada"))("GET", f"/rooms/{upgrade.rooms[0]}/receipt")
        (tmp_path / "receipt.json").write_text(json.dumps(receipt))
        revoked = site["a"].mint("eve")
        site.ctl("revoke", "eve", "--yes")

        # Each version of tigerctl meets both versions of nodes.
        upgrade.roll(NEW, names, hold="a")
        assert upgrade.releases() == {release_of(old)}
        upgrade.operate_with(NEW)
        upgrade.roll(old, reversed(names))
        assert upgrade.releases() == {release_of(old)}
        upgrade.operate_with(old)
        assert site.ctl("audit", "verify").startswith("intact")

        upgrade.operate_with(NEW)
        upgrade.roll(NEW, names[1:] + names[:1])
        wait_until("every shard runs the new release", lambda: upgrade.releases() == {release_of(NEW)})
        if shards:
            # The directory now takes changes that 0.1.1 cannot read.
            for name in "ab":
                site.ctl("node", "rotate-key", name)
        upgrade.roll(NEW, "abc")
        if has_standby:
            site.region("switch", "west")
        upgrade.load.finish()
        if has_features:
            upgrade.features.check()
            features.assert_rules_hold(upgrade.features.call)

        config = site.folder / "operator/tigerchat.toml"
        assert tigerchat("verify", tmp_path / "receipt.json", "--config", config).startswith("valid")
        actions = sum(len(site.actions(name)) for name in site.nodes)
        assert site.rows("audit", "verify")[0]["actions"] == actions
        for node in site.nodes.values():
            assert Rest(node, revoked).request("GET", "/rooms/load")[2]["error"]["name"] == "token_revoked"
            copies = node.folder / "data/actions.jsonl"
            wait_until("it has all actions", lambda it=copies: it.read_text().count('"event":"operator"') == actions)


@pytest.mark.parametrize("old", [it for it in RELEASED if release_of(it) >= FEATURES_RELEASE])
def test_a_hold_lasts_through_a_promotion_and_a_rejoin(tmp_path, monkeypatch, old):
    for module in (servers, operated):
        monkeypatch.setattr(module, "BINARY", old)
    with Regions(tmp_path / "cluster") as site:
        upgrade = Upgrade(site, 0, monkeypatch)
        site.install_west()
        site.region("add", "west")
        upgrade.operate_with(NEW)
        upgrade.roll(NEW, MAIN[0], hold=MAIN[0])
        upgrade.roll(NEW, MAIN[1:] + WEST, hold=WEST[-1])
        upgrade.load.finish()

        site.kill(MAIN)
        site.region("promote", "west", "--accept-loss")
        site.resume(MAIN)
        site.region("rejoin", "main", "--out", tmp_path / "lost.jsonl")

        upgrade.shards = [0, 1]
        assert upgrade.releases() == {release_of(old)}


@pytest.mark.parametrize("old", [it for it in RELEASED if release_of(it) >= FEATURES_RELEASE])
def test_a_region_that_is_lost_during_the_upgrade_rejoins(tmp_path, monkeypatch, old):
    def restart_upgraded(names, hold):
        monkeypatch.setattr(servers, "BINARY", NEW)
        site.kill(names)
        for name in names:
            site[name].settings = site.settings | {"storage.hold_release": json.dumps(hold)}
        site.resume(names)

    for module in (servers, operated):
        monkeypatch.setattr(module, "BINARY", old)
    with Regions(tmp_path / "cluster") as site:
        users = with_standby(site)
        users.ok("member_set", room="room", user="zed", role="member")
        users.ok("publish", "zed", room="room", body="old")
        cut_off_west(site, users)
        # The node that stays on the old binary has no op that the others lack.
        site.kill("c")
        users.delete("zed")
        users.ok("block", "ada", user="eve")
        promote(site, users)
        users.ok("publish", "zed", room="room", body="new")

        site.resume(MAIN)
        site.program.unlink()
        site.program.symlink_to(NEW)
        rejoin = ["rejoin", "main", "--out", tmp_path / "lost.jsonl"]
        assert "that no upgraded node has" in site.region(*rejoin, code=1)
        restart_upgraded("ab", hold=True)
        assert "tigerctl transfer-leader" in site.region(*rejoin, code=1)

        restart_upgraded(WEST, hold=True)
        printed = site.region(*rejoin)
        assert "delete_user zed of tenant 1: done" in printed and "the old files are set aside" in printed, printed
        assert users.bodies("room") == ["one", "two", None, "new"] and "zed" not in users.roles("room")
        wait_until("the token is revoked", lambda: users.error("whoami", "zed") == "token_revoked")
        site.reports("tigerctl reconcile")

        restart_upgraded(MAIN + WEST, hold=False)
        wait_until("the shard is upgraded", lambda: site.rows("members")[0]["release"] == release_of(NEW))
        site.ctl("reconcile")
        assert users.is_blocked("eve", "ada") and users.bodies("room")[-1] == "new"


@pytest.mark.parametrize("old", [it for it in RELEASED if release_of(it) == FEATURES_RELEASE])
def test_an_erase_that_would_leave_quotes_is_refused(tmp_path, monkeypatch, old):
    for module in (servers, operated):
        monkeypatch.setattr(module, "BINARY", old)
    with operated.Site(tmp_path / "cluster", "a") as site:
        node = site.start()["a"]
        node.process.kill()
        node.process.wait()
        monkeypatch.setattr(servers, "BINARY", NEW)
        site.spawn("a")
        node.wait()

        ada = Rest(node, node.mint("ada"))
        ada("PUT", "/rooms/team")
        erase = ["erase", "--yes", "--room=team", "--seq"]
        site.ctl(*erase, ada.publish("team", "spam", "1"))

        node.configure("[tenants.default]\nreport_quotes = true\n")
        assert "reloaded" in node.reload()
        site.ctl(*erase, ada.publish("team", "more spam", "2"))

        seq = ada.publish("team", "threat", "3")
        backend = Rest(node, node.mint("backend", "--server"))

        def is_quoted():
            ada("POST", f"/rooms/team/messages/{seq}/reports", {})
            return "threat" in str(backend("GET", "/rooms/@reports/messages?consistency=linearizable"))

        servers.wait_until("the upgrade is complete", is_quoted)
        assert "unsupported" in site.ctl(*erase, seq, code=1)
        assert "threat" in str(ada("GET", "/rooms/team/messages?consistency=linearizable"))


@pytest.mark.parametrize("old", [it for it in RELEASED if release_of(it) == FEATURES_RELEASE])
def test_the_released_tigerctl_operates_a_directory_of_the_new_format(tmp_path, monkeypatch, old):
    monkeypatch.setattr(operated, "BINARY", old)
    with Regions(tmp_path / "cluster", shards=2) as site:
        # The nodes run the new binary, so the directory has its format from the start.
        site.begin()
        for room in site.rooms.values():
            site.ctl("erase", "--yes", "--room", room, "--seq", 1)
            assert site.rows("tail", room, "--no-follow")[0]["erased"]

        site.ctl("tenant", "create", "acme", "--shards", 1)
        site.ctl("drain", "b")
        site.ctl("undrain", "b")
        assert site.ctl("audit", "verify").startswith("intact")

        site.ctl("backup", "--to", tmp_path / "backup")
        site.kill(MAIN)
        site.wipe(MAIN)
        for spare in site.folder.glob("*/*.directory"):
            spare.unlink()
        site.resume(MAIN)
        site.ctl("recover", "--yes", "--from", tmp_path / "backup")
        site.heals()
        site.ctl("node", "rotate-key", "a")
        site.publish_everywhere("three", 4)


@pytest.mark.parametrize("old", [it for it in RELEASED if release_of(it) == FEATURES_RELEASE])
def test_the_released_tigerctl_promotes_an_upgraded_standby_but_does_not_rejoin(tmp_path, monkeypatch, old):
    monkeypatch.setattr(operated, "BINARY", old)
    with Regions(tmp_path / "cluster", shards=1) as site:
        site.begin().install_west()
        site.region("add", "west")
        site.kill(MAIN)
        site.region("promote", "west", "--accept-loss")

        site.resume(MAIN)
        assert "a newer tigerctl" in site.region("rejoin", "main", "--out", tmp_path / "refused.jsonl", code=1)

        site.program.unlink()
        site.program.symlink_to(NEW)
        site.region("rejoin", "main", "--out", tmp_path / "lost.jsonl")
        site.expect("one", "two")


@pytest.mark.parametrize("old", [it for it in RELEASED if release_of(it) < FEATURES_RELEASE])
def test_a_node_that_does_not_know_a_command_is_named_for_an_upgrade(tmp_path, monkeypatch, old):
    for module in (servers, operated):
        monkeypatch.setattr(module, "BINARY", old)
    with Regions(tmp_path, shards=1, names="a") as site:
        site.start().program.unlink()
        site.program.symlink_to(NEW)
        refusal = site.ctl("tenant", "split", "default", "--shard", 1, code=1)
        assert "upgrade node a first" in refusal and "variant" not in refusal
