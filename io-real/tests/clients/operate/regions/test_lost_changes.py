"""What a promotion and a rejoin repeat of the lost changes, by docs/operating/lost-changes.md."""

import os
import pty
import re
import shutil
import subprocess

import pytest
from two_regions import MAIN, WEST, Regions

from servers import PATIENCE, wait_until
from test_reconcile import Users, replace_token_key

OLD_DEVICE, KEPT_DEVICE, NEW_DEVICE = (digit * 32 for digit in "123")


def with_standby(site):
    site.begin().install_west()
    site.region("add", "west")
    return Users(site)


def cut_off_west(site, users):
    wait_until(
        "all is copied",
        lambda: all((it["copied"] or 0) >= users.ops.get(it["shard"], 1) for it in site.copies()["shards"]),
    )
    site.kill(WEST)


def promote(site, users, **options):
    site.kill(MAIN)
    site.resume(WEST)
    site.await_mirrors()
    users.node = "x"
    return site.region("promote", "west", "--accept-loss", **options)


def update_keys(site, name):
    tables = re.compile(r"^\[nodes\..*\n(?:[^\[\n].*\n|\n)*", re.MULTILINE)
    current = "".join(tables.findall(site.ctl("config", "show")))
    config = site.folder / name / "tigerchat.toml"
    config.write_text(tables.sub("", config.read_text()) + "\n" + current)
    assert "reloaded" in site[name].reload()


def add_device(users, device):
    users.ok("device_set", "ada", device=device, version=1, certificate="Y2VydA==")


def answer_on_terminal(site, answer, *arguments):
    keyboard, terminal = pty.openpty()
    with open(keyboard), open(terminal):
        os.write(keyboard, answer)
        return subprocess.run(
            site.command(*arguments), stdin=terminal, capture_output=True, text=True, timeout=PATIENCE, check=False
        )


def lose_restrictions(site, users):
    for name in ("zed", "yan"):
        users.ok("publish", name, room=site.rooms[1], body=f"old {name}")
    users.ok("room_create", "ada", room="team", members=["bob", "cy", "dee"])
    for room in ("legal", "busy"):
        users.ok("room_create", room=room)
    for number in range(10):
        users.ok("publish", room="busy", body=number)
    site.ctl("--yes", "retention", "set", "--messages", 1000)
    add_device(users, OLD_DEVICE)
    add_device(users, KEPT_DEVICE)
    users.ok("direct_open", "ada", users=["eve"])

    cut_off_west(site, users)
    users.delete("zed")
    users.delete("yan")
    users.ok("member_set", "ada", room="team", user="bob", role="owner")
    users.ok("member_set", "ada", room="team", user="cy", role="reader")
    users.ok("member_set", "ada", room="team", user="dee", role="banned")
    users.ok("member_remove", "ada", room="team", user="ada")
    users.ok("room_update", room="legal", immutable=True, title="Hold")
    users.ok("room_delete", room="busy")
    users.ok("device_remove", "ada", user="ada", device=OLD_DEVICE)
    users.ok("block", "ada", user="eve")
    users.ok("user_set", "ada", name="Ada")
    site.ctl("--yes", "retention", "set", "--messages", "forever")


def test_a_rejoin_repeats_restrictions_and_spares_what_is_newer(tmp_path):
    with Regions(tmp_path) as site:
        users = with_standby(site)
        lose_restrictions(site, users)
        promote(site, users)

        # Only one of the deletions is repeated by hand. Both names get new users.
        users.delete("zed")
        for name in ("zed", "yan"):
            users.sign_up(name)
            users.ok("room_create", name, room=name)
            users.ok("publish", name, room=site.rooms[1], body=f"new {name}")
            users.ok("user_set", name, name="Newcomer")
        users.ok("publish", room="busy", body="new")
        add_device(users, NEW_DEVICE)

        site.resume(MAIN)
        out = tmp_path / "lost.jsonl"
        rejoin = ["rejoin", "main", "--out", out]
        plan = site.region(*rejoin, "--dry-run")
        assert "delete_user yan" in plan and "delete_user zed" not in plan and not out.exists(), plan
        assert "title of room legal of tenant 1: lost" in plan and "changes of profiles (1)" in plan, plan
        assert "the files of main have not been read" in site.ctl("reconcile", "--dry-run")
        assert "region rejoin main" in site.ctl("--yes", "region", "remove", "main", code=1)
        assert "nothing was changed" in answer_on_terminal(site, b"n\n", "region", *rejoin).stderr
        assert "old yan" in users.bodies(site.rooms[1])

        saved = out.read_bytes()
        out.write_text("other\n")
        assert "give --out with another name" in site.region(*rejoin, code=1) and out.read_text() == "other\n"
        out.write_bytes(saved[: len(saved) // 2])
        assert "--skip: expected" in site.region(*rejoin, "--skip", "typo", code=1)
        site.region(*rejoin, "--skip", re.search(r"(\w+)  ban dee", plan)[1])
        assert out.read_bytes() == saved

        assert users.bodies(site.rooms[1]) == ["one", "two", None, None, "new zed", "new yan"]
        for name in ("zed", "yan"):
            assert users.roles(name) == {name: "owner"}
            assert "Newcomer" in str(users.ok("users", name, users=[name]))
        assert users.roles("team") == {"bob": "owner", "cy": "reader", "dee": "member"}
        assert users.error("room_delete", room="legal") == "room_immutable"
        assert [it["body"] for it in users.ok("history", room="busy")["messages"]] == ["new"]
        devices = str(users.ok("devices", users=["ada"]))
        assert [it in devices for it in (OLD_DEVICE, KEPT_DEVICE, NEW_DEVICE)] == [False, True, True]
        assert users.is_blocked("eve", "ada")
        assert site.rows("retention", "show")[0]["of_tenant"]["messages"] == "forever"


def test_a_rejoin_gives_no_right_to_a_deleted_successor_or_a_reader(tmp_path):
    with Regions(tmp_path) as site:
        users = with_standby(site)
        users.ok("room_create", "ada", room="team", members=["cy"])
        users.ok("room_create", "ada", room="hall", kind="open")
        users.ok("member_set", "ada", room="hall", user="bob", role="reader")

        cut_off_west(site, users)
        users.ok("member_set", "ada", room="team", user="eve", role="owner")
        users.ok("member_remove", "ada", room="team", user="ada")
        users.ok("member_remove", "bob", room="hall", user="bob")
        promote(site, users)

        users.ok("user_set", "eve", name="Eve")
        users.delete("eve")
        users.sign_up("eve")
        site.resume(MAIN)
        rejoin = ["rejoin", "main", "--out", tmp_path / "lost.jsonl"]
        assert "appoint one" in site.region(*rejoin, code=1)
        assert users.roles("team") == {"ada": "owner", "cy": "member"}

        users.ok("member_set", room="team", user="cy", role="owner")
        site.region(*rejoin)
        assert users.roles("team") == {"cy": "owner"}
        assert users.error("history", "eve", room="team") == "not_member"
        assert users.error("publish", "bob", room="hall", body="hello") == "forbidden"


@pytest.mark.slow
@pytest.mark.parametrize("folder", ["copy", "operator"])
def test_withdrawn_keys_are_withdrawn_again(tmp_path, folder):
    with Regions(tmp_path) as site:
        users = with_standby(site)
        site.ctl("tenant", "create", "acme", "--shards", 1)
        shutil.copytree(tmp_path / "operator", tmp_path / "copy")
        leaked = site["a"].mint("backend", "--server", "--tenant", "acme")

        cut_off_west(site, users)
        assert "the standby west lacks this change" in replace_token_key(site, "acme")
        assert "--without-standby" in site.ctl("node", "rotate-key", "a", "--timeout", "1s", code=1)
        site.ctl("node", "rotate-key", "a", "--without-standby")
        site.ctl("tenant", "create", "late", "--shards", 1)

        printed = promote(site, users, operator=folder)
        assert ("error" in site.call("x", "connect", leaked)) == (folder == "operator"), printed
        site.spawn("a")
        site.resume("bc")
        printed += site.region("rejoin", "main", "--out", tmp_path / "lost.jsonl", operator=folder)

        assert "keys of tenant acme: done" in printed and "the new tenant late" in printed, printed
        assert site.call("x", "connect", leaked)["error"]["code"] == 10005
        assert "connect" in site.call("x", "connect", site["a"].mint("ada", "--tenant", "acme"))
        site.heals()
        assert "copies of this folder no longer work" in site.ctl("node", "rotate-key", "operator")


@pytest.mark.slow
def test_a_lost_region_that_knows_no_current_key_is_not_removed_and_can_rejoin(tmp_path):
    with Regions(tmp_path) as site:
        users = with_standby(site)
        cut_off_west(site, users)
        users.ok("block", "ada", user="eve")
        promote(site, users)

        assert "main has not rejoined" in site.ctl("node", "rotate-key", "x", code=1)
        for name in WEST:
            assert "no answer from a, b, c" in site.ctl("node", "rotate-key", name, "--without-standby")
        site.ctl("node", "rotate-key", "operator")

        for name in MAIN:
            site.spawn(name)
        wait_until("all refuse the operator", lambda: site.ctl("status", code=1).count("cannot be asked") == 3)
        assert "region rejoin main" in site.ctl("--yes", "region", "remove", "main", code=1)
        assert "tigerctl config show" in site.ctl("region", "rejoin", "main", "--timeout", "1s", code=1)
        assert "know different keys" in site.ctl("recover", "--accept-older", "--dry-run", code=1)
        assert "know different keys" in site.ctl("--yes", "node", "remove", "a", code=1)

        # The tables are available even while no node accepts the operator.
        site.kill(WEST)
        assert "know different keys" in site.ctl("recover", "--reclaim", "main", "--dry-run", code=1)
        for name in MAIN:
            update_keys(site, name)
        site.resume(WEST)
        site.region("rejoin", "main", "--out", tmp_path / "lost.jsonl")
        assert users.is_blocked("eve", "ada")


@pytest.mark.slow
def test_a_rotation_only_warns_of_the_standby_without_the_setting(tmp_path):
    with Regions(tmp_path) as site:
        with_standby(site)
        config = tmp_path / "operator/tigerchat.toml"
        config.write_text(config.read_text().replace("refuse_unsafe = true\n", ""))

        site.kill(WEST)
        printed = site.ctl("node", "rotate-key", "a")
        assert "Its old key is withdrawn" in printed and "the standby west lacks this change" in printed
