"""What a recovery and a restore repeat of the lost changes, by docs/operating/lost-changes.md."""

import shutil

import pytest

from accidents import Fragile
from operated import make_key
from servers import wait_until
from test_backups import restored_site

FOES = [f"foe{number}" for number in range(6)]


class Users:
    """Calls by users, or by the backend if none is named."""

    def __init__(self, site):
        self.site, self.node, self.ops = site, "a", {}
        self.tokens = {None: site["a"].mint("backend", "--server")}

    def call(self, method, caller=None, /, **fields):
        if caller not in self.tokens:
            self.tokens[caller] = self.site["a"].mint(caller)
        return Fragile.call(self.site, self.node, method, self.tokens[caller], **fields)

    def ok(self, method, caller=None, /, **fields):
        reply = self.call(method, caller, **fields)
        assert method in reply, reply
        self.ops[reply[method].get("shard")] = int(reply[method].get("op", 0))
        return reply[method]

    def error(self, method, caller=None, /, **fields):
        return self.call(method, caller, **fields).get("error", {}).get("name")

    def delete(self, user):
        self.ok("user_delete", user=user, erase=True)
        wait_until("the user is deleted", lambda: self.ok("user_deletion", user=user)["state"] == "done")

    def sign_up(self, user):
        wait_until("a new token is valid", lambda: self.tokens.pop(user) and not self.error("whoami", user))

    def bodies(self, room):
        entries = self.ok("history", room=room, consistency="linearizable")["messages"]
        return [it.get("body") for it in entries if it["kind"] == 1]

    def roles(self, room):
        return {it["user"]: it["role"] for it in self.ok("members", room=room, consistency="linearizable")["members"]}

    def is_blocked(self, user, by):
        opened = self.call("direct_open", user, users=[by])
        return "error" in opened or bool(self.error("publish", user, room=opened["direct_open"]["room"], body="hi"))


def replace_token_key(site, tenant):
    key = site.folder / f"operator/{tenant}.token.key"
    key.unlink()
    make_key(key)
    return site.ctl("--yes", "tenant", "update", tenant)


@pytest.mark.parametrize("lost", [2, pytest.param(1, marks=pytest.mark.slow)])
def test_the_other_shard_gives_blocks_deletions_and_retention_back(tmp_path, lost):
    with Fragile(tmp_path / "cluster", shards=2, names="a") as site:
        users = Users(site.begin())
        direct = {foe: users.ok("direct_open", "ada", users=[foe]) for foe in FOES}
        assert {it["shard"] for it in direct.values()} == {1, 2}
        for room in site.rooms.values():
            users.ok("member_set", room=room, user="zed", role="member")
            users.ok("publish", "zed", room=room, body="old")
        for foe in FOES:
            users.ok("block", "bob", user=foe)
        site.ctl("--yes", "retention", "set", "--messages", 1000)
        site.ctl("backup", "--to", tmp_path / "backup")

        for foe in FOES:
            users.ok("block", "ada", user=foe)
            users.ok("unblock", "bob", user=foe)
        revoked = users.tokens["zed"]
        users.delete("zed")
        users.sign_up("zed")
        users.ok("publish", "zed", room=site.rooms[3 - lost], body="new")
        site.ctl("--yes", "retention", "set", "--messages", "forever")
        cursor = users.ok("changes", after="now")["cursor"]

        site.kill("a")
        (file,) = site.files("a", "shard-2-*" if lost == 2 else "replica-*")
        file.unlink()
        site.resume("a")
        site.ctl("recover", "--from", tmp_path / "backup", "--yes")

        assert users.ok("blocks", "ada")["users"] == FOES
        assert all(users.error("publish", foe, room=it["room"], body="hi") for foe, it in direct.items())
        # The first shard's list decides, and the end of a block is not repeated.
        assert {users.is_blocked(foe, "bob") for foe in FOES} == {lost == 1}
        assert users.bodies(site.rooms[lost]) == ["one", "two", None]
        assert users.bodies(site.rooms[3 - lost]) == ["one", "two", None, "new"]
        assert "zed" not in users.roles(site.rooms[lost])
        assert site.call("a", "connect", revoked)["error"]["name"] == "token_revoked"
        assert site.rows("retention", "show")[0]["of_tenant"]["messages"] == "forever"
        error = users.call("changes", after=cursor)["error"]
        assert error["code"] == 14008 and "rebuild your copy from `start`" in error["action"]


@pytest.mark.slow
def test_a_file_that_was_set_aside_shows_what_a_recovery_has_lost(tmp_path):
    with Fragile(tmp_path / "cluster") as site:
        users = Users(site.begin())
        users.ok("member_set", room="room", user="zed", role="member")
        site.kill("a")
        users.node = "b"
        users.ok("erase", room="room", seq="2")
        users.ok("erase", room="room", seq=users.ok("publish", room="room", body="lost")["seq"])
        users.ok("member_set", room="room", user="eve", role="banned")
        users.ok("block", "ada", user="eve")
        users.delete("zed")

        site.kill("bc")
        site.resume("a")
        assert "run `tigerctl reconcile` if b, c return" in site.ctl("recover", "--yes")
        # The second has the sequence of the message that was lost and erased.
        for body in ("new", "newer"):
            site.publish("room", body)
        site.resume("bc")
        site.heals()
        wait_until("the old files are set aside", lambda: all(site.files(it, "*.abandoned") for it in "bc"))
        site.reports("tigerctl reconcile")

        assert "ban eve in room room of tenant 1: done" in site.ctl("reconcile")
        assert users.bodies("room") == ["one", None, "new", "newer"]
        assert users.roles("room") == {"eve": "banned"} and users.is_blocked("eve", "ada")

        users.ok("unblock", "ada", user="eve")
        # A copy of the volume or a new master key changes the files' times.
        for path in site.files("b", "*.abandoned") + site.files("c", "*.abandoned"):
            path.touch()
        printed = site.ctl("reconcile", "--out", tmp_path / "lost.jsonl")
        assert "no change that is still lost" in printed and "NOT SAVED" in printed
        assert not users.is_blocked("eve", "ada") and site.files("b", "*.abandoned")


@pytest.mark.slow
def test_a_witness_whose_export_fails_does_not_keep_the_others_from_being_tried(tmp_path):
    with Fragile(tmp_path, names="a") as site:
        site.begin().stop("a")
        (file,) = site.files("a")
        for replica in (7, 8):
            shutil.copy(file, file.with_name(f"shard-1-replica-{replica}.tigerchat.abandoned"))
        # This role may list the files, but not export them.
        site.add_operator("dee", "lister", '[operator_roles.lister]\ncommands = ["recover"]\n')

        printed = site.start().ctl("reconcile", operator="dee", code=1)
        assert printed.count("abandoned on a: NOT DONE") == 2 and "17050" in printed, printed


@pytest.mark.slow
def test_status_names_a_lost_copy_of_the_directory(tmp_path):
    with Fragile(tmp_path, shards=1, names="a") as site:
        site.start().stop("a")
        (cache,) = site.files("a", "directory.cache")
        shutil.copy(cache, cache.with_name("directory-1.lost"))
        site.resume("a")
        site.reports("a fork has lost changes of the directory")


def test_a_restore_keeps_a_key_withdrawn_and_compares_its_shards(tmp_path):
    with Fragile(tmp_path / "old", shards=2, names="a") as old:
        users = Users(old.begin())
        for foe in FOES:
            users.ok("block", "ada", user=foe)
        old.ctl("tenant", "create", "acme", "--shards", 1)
        leaked = old["a"].mint("backend", "--server", "--tenant", "acme")
        old.ctl("backup", "--to", tmp_path / "backup")
        replace_token_key(old, "acme")

    (tmp_path / "backup/shard-2").rename(tmp_path / "left-out")
    with restored_site(tmp_path / "new", tmp_path / "backup", old, "--partial", names="a") as new:
        users = Users(new.start())
        assert Fragile.call(new, "a", "connect", leaked)["error"]["code"] == 10005
        assert "connect" in Fragile.call(new, "a", "connect", new["a"].mint("ada", "--tenant", "acme"))
        wait_until("the shards are compared", lambda: "edges" not in new.ctl("reconcile", "--dry-run"))
        assert all(users.is_blocked(foe, "ada") for foe in FOES)


def recover_on_a(site, users):
    site.kill("bc")
    site.resume("a")
    site.ctl("recover", "--yes")
    users.node = "a"


def return_old_files(site):
    site.resume("bc")
    site.heals()
    patterns = ["replica-*.abandoned"] + ["shard-2-*.abandoned"] * site.is_sharded
    wait_until("the old files are set aside", lambda: all(site.files(node, it) for node in "bc" for it in patterns))


@pytest.mark.slow
def test_a_repeated_deletion_spares_an_immutable_room_on_another_shard(tmp_path):
    with Fragile(tmp_path / "cluster", shards=2) as site:
        users = Users(site.begin())
        legal = next(it for it in "ghijkl" if users.ok("room_create", room=it, members=["zed"])["shard"] == 2)
        users.ok("publish", "zed", room=legal, body="evidence")
        for number in range(10):
            users.ok("publish", "zed", room=site.rooms[2], body=number)

        site.kill("a")
        users.node = "b"
        users.ok("room_update", room=legal, immutable=True)
        users.delete("zed")
        recover_on_a(site, users)
        return_old_files(site)

        printed = site.ctl("reconcile")
        protected = printed.index(f"immutable {legal} of tenant 1: done")
        assert protected < printed.index("delete_user zed of tenant 1: done")
        assert users.bodies(legal) == ["evidence"]


@pytest.mark.slow
@pytest.mark.parametrize("is_in_log", [True, False])
def test_a_lost_restriction_outlasts_the_expiry_of_its_entry(tmp_path, is_in_log):
    with Fragile(tmp_path / "cluster") as site:
        users = Users(site.begin())
        site.ctl("--yes", "retention", "set", "--messages", 10)
        users.ok("room_create", "ada", room="team", members=["bob", "eve"])
        secret = users.ok("publish", "bob", room="team", body="secret")["seq"]
        kept = users.ok("publish", "bob", room="team", body="kept")["seq"]
        site.fill("a", 20)

        site.kill("a")
        users.node = "b"
        users.ok("erase", "ada", room="team", seq=secret)
        assert users.error("erase", "eve", room="team", seq=kept)
        users.ok("member_set", room="team", user="eve", role="banned")
        for number in range(12):
            users.ok("publish", room="team", body=number)
        site.fill("b", 0 if is_in_log else 300)
        recover_on_a(site, users)
        return_old_files(site)

        printed = site.ctl("reconcile")
        assert users.roles("team")["eve"] == "banned"
        assert ("in expired entries of room team" in printed) != is_in_log
        assert users.bodies("team") == [None if is_in_log else "secret", "kept"]


@pytest.mark.slow
def test_a_lost_removal_spares_a_newer_membership_whose_entry_has_expired(tmp_path):
    with Fragile(tmp_path / "cluster") as site:
        users = Users(site.begin())
        site.ctl("--yes", "retention", "set", "--messages", 10)
        users.ok("room_create", "ada", room="team", members=["bob"])
        site.fill("a", 20)

        site.kill("a")
        users.node = "b"
        users.ok("member_remove", room="team", user="bob")
        recover_on_a(site, users)
        users.ok("member_remove", room="team", user="bob")
        users.ok("member_set", room="team", user="bob", role="moderator")
        for number in range(12):
            users.ok("publish", room="team", body=number)
        return_old_files(site)

        assert "remove bob in room team of tenant 1: left out" in site.ctl("reconcile")
        assert users.roles("team")["bob"] == "moderator"


@pytest.mark.slow
def test_a_lost_deletion_spares_a_room_whose_newer_messages_have_expired(tmp_path):
    with Fragile(tmp_path / "cluster") as site:
        users = Users(site.begin())
        users.ok("room_create", room="team", members=["bob"], retain_until_read=True)
        site.fill("a", 20)

        site.kill("a")
        users.node = "b"
        users.ok("room_delete", room="team")
        recover_on_a(site, users)
        seq = users.ok("publish", room="team", body="new")["seq"]
        for user in users.roles("team"):
            users.ok("read", user, room="team", seq=seq)
        wait_until("the message has expired", lambda: not users.bodies("team"))
        return_old_files(site)

        assert "delete_room team of tenant 1: left out" in site.ctl("reconcile")
        assert "bob" in users.roles("team")


@pytest.mark.slow
def test_an_expired_erasure_reaches_the_last_message_that_a_recovery_has_kept(tmp_path):
    with Fragile(tmp_path / "cluster") as site:
        users = Users(site.begin())
        site.ctl("--yes", "retention", "set", "--messages", 10)
        users.ok("room_create", room="team", members=["bob"])
        # Without c, the acknowledgment shows that a has the message.
        site.kill("c")
        secret = users.ok("publish", room="team", body="secret")["seq"]
        site.kill("a")

        site.resume("c")
        users.node = "b"
        users.ok("erase", room="team", seq=secret)
        for number in range(12):
            users.ok("publish", room="team", body=number)
        recover_on_a(site, users)
        return_old_files(site)

        site.ctl("reconcile")
        assert users.bodies("team") == [None]


@pytest.mark.slow
def test_an_abandoned_file_without_a_superblock_stays_due(tmp_path):
    with Fragile(tmp_path, names="a") as site:
        (file,) = site.begin().files("a")
        file.with_name("damaged.abandoned").write_text("not a data file")

        printed = site.ctl("reconcile", code=1)
        (step,) = [line for line in printed.splitlines() if "damaged.abandoned on a: NOT DONE" in line]
        site.ctl("reconcile", "--skip", step.split()[0])
        assert site.files("a", "damaged.abandoned")


def test_a_node_is_not_removed_before_its_old_files_are_read(tmp_path):
    with Fragile(tmp_path / "cluster", shards=1) as site:
        site.begin().kill("bc")
        site.ctl("recover", "--yes")
        site.resume("bc")
        site.heals()
        wait_until("the old file is set aside", lambda: site.files("b", "*.abandoned"))
        assert "run `tigerctl reconcile` first" in site.ctl("node", "remove", "b", "--yes", code=1)

        site.ctl("reconcile")
        site.add_node("d")
        assert "erasures do not reach" in site.ctl("node", "remove", "b", "--yes", "--no-wait")


@pytest.mark.parametrize("is_recovered", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_an_unlisted_file_of_the_current_history_shows_no_lost_changes(tmp_path, is_recovered):
    with Fragile(tmp_path / "cluster") as site:
        users = Users(site.begin())
        if is_recovered:
            site.kill("bc")
            site.ctl("recover", "--yes")
            site.resume("bc")
            site.heals()
        users.ok("block", "ada", user="bob")
        site.publish("room", "never-lost")
        site.fill("c", 3)
        site.heals()

        site.kill("c")
        (file,) = site.files("c")
        late = file.rename(tmp_path / f"shard-1-{file.name}")
        site.ctl("replace", "c", "--yes", "--no-wait")
        site.resume("c")
        site.heals()
        assert "created the directory" in site.ctl("shard", "add")
        users.ok("unblock", "ada", user="bob")

        site.kill("c")
        late.rename(file.with_name(late.name))
        site.resume("c")
        wait_until("the file is set aside", lambda: site.files("c", f"{late.name}.abandoned"))
        site.heals()

        saved = tmp_path / "lost.jsonl"
        site.ctl("reconcile", "--yes", "--out", saved)
        assert not users.is_blocked("bob", by="ada")
        assert not saved.exists() or "never-lost" not in saved.read_text()
