"""The Matrix bridge with one real Synapse."""

import itertools
import json
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from bridges import Bridged, command
from homeservers import Synapse, exchange
from manual import Example
from servers import ROOT, wait_until
from stores import describe, put, transfer

NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def site(tmp_path_factory, seaweed):
    """Synapse takes seconds to start, so the tests share it, each with its own rooms and users."""
    folder = tmp_path_factory.mktemp("matrix")
    with Bridged(folder, Synapse(folder / "synapse")) as site:
        site.bucket = seaweed.bucket()
        site.bucket.configure(site["a"])
        yield site.begin()


def new_user(site):
    return site.homeserver.user(f"user{next(NUMBERS)}")


def linked(site, room, kind="private", **settings):
    """A room of ada's, its Matrix room, and a Matrix user who has joined that."""
    bob = new_user(site)
    site.ok("room_create", "ada", room=room, kind=kind, members=[bob.id] * (kind == "private"), **settings)
    there = site.bridge.link(room)
    wait_until("he can join", lambda: bob.request("POST", ["join", f"#tc_{room}:example.org"], {})[0] == 200)
    return there, bob


def existing_room(site, admin, **settings):
    there = admin.ok("POST", "createRoom", {"preset": "public_chat", **settings})["room_id"]
    admin.set_level(there, site.bot, 50)
    return there


def publish(site, room, body, user="ada", **members):
    return site.ok("publish", user, room=room, body=body, **members)["seq"]


def membership(observer, there, user):
    return observer.state(there, "m.room.member", user).get("membership")


def state_of(site, room):
    link = site.bridge.links()[room]
    return link["error"] and link["error"]["code"]


def attach(site, room, name, data, is_sent=True):
    """What a body says of a new upload."""
    about = describe(data)
    grant = site.ok("upload", "ada", room=room, **about)
    assert not is_sent or put(grant, data) == 200
    return {"id": grant["attachment"], "name": name, "type": "image/png", "size": len(data), "sha256": about["sha256"]}


def test_files_cross_in_both_directions_and_end_with_their_messages(site):
    there, bob = linked(site, "files")
    login = {"Authorization": f"Bearer {bob.token}"}
    files = [attach(site, "files", name, name.encode() * 999) for name in ("one.png", "two.png", "false.png")]
    files[2]["sha256"] = "0" * 64
    files.append(attach(site, "files", "unsent.png", b"!", is_sent=False))
    seq = publish(site, "files", {"text": "look", "attachments": files}, attachments=[it["id"] for it in files])
    bob.find(there, "[file: unsent.png]")

    def bodies():
        return [it["content"]["body"] for it in bob.events(there) if "body" in it["content"]]

    assert bodies()[-4:] == ["look", "two.png", "[file: false.png]", "[file: unsent.png]"]
    for text, name in [("look", "one.png"), ("two.png", "two.png")]:
        content = bob.find(there, text)["content"]
        assert (content["msgtype"], content["filename"]) == ("m.image", name)
        url = f"{site.homeserver.url}/_matrix/client/v1/media/download/{content['url'].removeprefix('mxc://')}"
        assert transfer(url, headers=login)[2] == name.encode() * 999
    site.ok("erase", "ada", room="files", seq=seq)
    wait_until("all its events are redacted", lambda: not any(".png" in it for it in bodies()))

    uri = bob.upload(b"a plan" * 999)
    event = bob.send(there, {"msgtype": "m.file", "body": "read it", "filename": "../plan.pdf", "url": uri})
    entry = site.find("files", "read it")
    (file,) = entry["body"]["attachments"]
    assert (file["size"], file["sha256"]) == (5994, describe(b"a plan" * 999)["sha256"])
    assert transfer(site.ok("download", "ada", room="files", attachment=file["id"])["url"])[2] == b"a plan" * 999
    bob.redact(there, event)
    wait_until("the store is empty", lambda: not site.bucket.objects())


def test_a_removed_file_leaves_matrix_and_the_other_files_stay(site):
    there, bob = linked(site, "removal")
    files = [attach(site, "removal", name, name.encode()) for name in ("one.png", "two.png", "three.png")]
    seq = publish(site, "removal", {"text": "look", "attachments": files}, attachments=[it["id"] for it in files])
    bob.find(there, "three.png")

    def shown():
        return set(re.findall(r"\w+\.png", json.dumps([it["content"] for it in bob.events(there)])))

    site.ok("attachment_remove", "ada", room="removal", seq=seq, attachment=files[1]["id"])
    wait_until("the second file is gone", lambda: shown() == {"one.png", "three.png"})
    site.ok("attachment_remove", "ada", room="removal", seq=seq, attachment=files[0]["id"])
    wait_until("the first file is gone", lambda: shown() == {"three.png"})
    site.ok("erase", "ada", room="removal", seq=seq)
    wait_until("the last file is gone", lambda: not shown())


def test_messages_threads_edits_reactions_and_erasures_reach_matrix(site):
    there, bob = linked(site, "out")
    site.ok("user_set", "ada", name="Ada L.")
    root = publish(site, "out", {"text": "<b>@room</b> first"})
    reply = publish(site, "out", "a reply", parent=root)
    publish(site, "out", "a nested reply", parent=reply)
    publish(site, "out", {"x": 1.5, "big": 2**60})
    site.ok("edit", "ada", room="out", seq=root, body={"text": "second"})
    site.ok("react", "ada", room="out", seq=root, emoji="👍")
    first, reaction = bob.find(there, "first"), bob.find(there, "👍")
    assert first["sender"] == "@_tc_ada:example.org" and "formatted_body" not in first["content"]
    assert first["content"]["m.mentions"] == {}
    assert first["origin_server_ts"] == int(site.find("out", "first")["time"]) // 10**6
    nested = bob.find(there, "nested")["content"]["m.relates_to"]
    assert nested["event_id"] == first["event_id"]
    assert nested["m.in_reply_to"]["event_id"] == bob.find(there, "a reply")["event_id"]
    assert json.loads(bob.find(there, "1.5")["content"]["tigerchat.json"]) == {"x": 1.5, "big": 2**60}
    assert bob.find(there, "second")["content"]["m.relates_to"]["event_id"] == first["event_id"]
    assert reaction["content"]["m.relates_to"]["event_id"] == first["event_id"]

    site.ok("erase", "ada", room="out", seq=root)
    wait_until("all of it is gone", lambda: not re.search(r"first|second|ud83d", json.dumps(bob.events(there))))
    site.ok("user_set", "ada", name="Countess")

    def is_renamed():
        publish(site, "out", "again")
        return bob.state(there, "m.room.member", first["sender"])["displayname"] == "Countess"

    wait_until("the ghost has her new name", is_renamed)


def test_messages_threads_edits_reactions_and_redactions_reach_tigerchat(site):
    there, bob = linked(site, "in")
    html = {"format": "org.matrix.custom.html", "formatted_body": "<b>private words</b>"}
    root = bob.send(there, {"msgtype": "m.text", "body": "private words", **html})
    bob.say(there, "a reply", rel_type="m.thread", event_id=root)
    bob.edit(there, root, "edited words")
    reaction = bob.react(there, root, "👍")
    bob.send(there, {"msgtype": "m.file", "body": "plan.pdf", "url": "mxc://example.org/a"})
    bob.send(there, {"msgtype": "m.text", "body": "x" * 60_000})
    bob.ok("PUT", ["profile", bob.id, "displayname"], {"displayname": "Bob\u202e B."})
    first = site.find("in", "private words")
    assert (first["author"], first["body"]) == (bob.id, {"text": "private words"})
    assert site.find("in", "a reply")["parent"] == first["seq"]
    assert site.find("in", "plan.pdf")["body"] == {"text": "[file: plan.pdf]"}
    assert site.find("in", "xxx")["body"]["text"].endswith("[truncated]")

    def current():
        return next(it for it in site.entries("in", current=True) if it["seq"] == first["seq"])

    assert (current()["body"], current()["reactions"][0]["emoji"]) == ({"text": "edited words"}, "👍")
    wait_until("he has a profile", lambda: site.ok("users", users=[bob.id])["users"][0].get("name") == "Bob B.")
    bob.ok("PUT", ["rooms", there, "state", "m.room.member", bob.id], {"membership": "join", "displayname": "Secret"})
    bob.redact(there, reaction)
    wait_until("the reaction is taken back", lambda: not current().get("reactions"))
    bob.redact(there, root)
    wait_until("the edit is gone too", lambda: "words" not in json.dumps([site.entries("in"), bob.events(there)]))
    assert site.ok("users", users=[bob.id])["users"][0]["name"] == "Bob B."
    files = [site.bridge.log, *(site.bridge.folder / "data").glob("matrix.db*")]
    assert not any(b"words" in file.read_bytes() for file in files)


def test_a_private_room_has_only_its_members(site):
    (there, bob), eve, mia = linked(site, "private"), new_user(site), new_user(site)
    assert eve.request("POST", ["join", there], {})[0] == 403
    site.ok("member_set", room="private", user=bob.id, role="moderator")
    site.ok("member_set", room="private", user="@nobody:unreachable.invalid")
    site.ok("member_set", room="private", user=mia.id)
    wait_until("she is invited", lambda: membership(bob, there, mia.id) == "invite")
    mia.join(there)
    assert bob.request("POST", ["rooms", there, "invite"], {"user_id": eve.id})[0] == 403
    assert bob.request("PUT", ["rooms", there, "state", "m.room.join_rules", ""], {"join_rule": "public"})[0] == 403
    site.ok("member_remove", room="private", user=mia.id)
    publish(site, "private", "after her removal")
    bob.find(there, "after her removal")
    assert "after her removal" not in mia.texts(there) and membership(bob, there, mia.id) == "leave"
    bob.ok("POST", ["rooms", there, "leave"], {})
    wait_until("he has left", lambda: bob.id not in site.roles("private"))


def test_roles_and_titles_cross_only_where_tigerchat_allows(site):
    (there, bob), mia = linked(site, "roles", "open", title="Old"), new_user(site)
    mia.join(there)
    wait_until("both are members", lambda: {bob.id, mia.id} <= set(site.roles("roles")))

    def level(user):
        return bob.state(there, "m.room.power_levels")["users"].get(user.id, 0)

    site.ok("member_set", room="roles", user=bob.id, role="moderator")
    wait_until("he moderates", lambda: level(bob) == 50)
    bob.set_level(there, mia.id, -1)
    wait_until("she is a reader", lambda: site.roles("roles")[mia.id] == "reader")
    bob.set_level(there, mia.id, 50)
    bob.find(there, "refused a change of a role")
    wait_until("her level is restored", lambda: level(mia) == -1)
    bob.set_state(there, "m.room.name", {"name": "His"})
    wait_until("the name is restored", lambda: bob.state(there, "m.room.name") == {"name": "Old"})
    bob.ok("POST", ["rooms", there, "ban"], {"user_id": mia.id})
    wait_until("she is banned", lambda: site.roles("roles")[mia.id] == "banned")
    site.ok("member_remove", room="roles", user=mia.id)
    wait_until("her ban is lifted", lambda: membership(bob, there, mia.id) == "leave")
    site.ok("member_set", room="roles", user=bob.id, role="owner")
    bob.set_state(there, "m.room.name", {"name": "New"})
    wait_until("the title follows", lambda: site.ok("room_info", room="roles")["title"] == "New")
    site.ok("room_update", room="roles", title="Newer")
    wait_until("the name follows", lambda: bob.state(there, "m.room.name") == {"name": "Newer"})


def test_a_refused_message_gets_a_notice_and_is_redacted(site):
    there, bob = linked(site, "slow", slow_mode=30)
    bob.say(there, "one")
    bob.say(there, "two")
    bob.find(there, "11018 slow_mode")
    wait_until("it is redacted", lambda: bob.texts(there) == ["one"])
    assert [it["body"]["text"] for it in site.entries("slow") if it["author"] == bob.id] == ["one"]


def test_an_existing_room_is_linked_while_the_bot_has_power(site):
    admin = new_user(site)
    there = admin.ok("POST", "createRoom", {"preset": "public_chat", "room_alias_name": "lobby"})["room_id"]
    site.ok("room_open", room="lobby")
    assert f"give {site.bot} the power level 50" in site.bridge.run(
        "link", "lobby", "--to", "#lobby:example.org", code=1
    )
    admin.say(there, "before")
    publish(site, "lobby", "earlier")
    admin.set_level(there, site.bot, 50)
    assert site.bridge.link("lobby", "--to", "#lobby:example.org") == there
    admin.say(there, "linked")
    site.find("lobby", '"linked')
    admin.set_level(there, site.bot, 0)
    wait_until("the link is blocked", lambda: state_of(site, "lobby") == 21009)
    assert site.bridge.metric("matrix_link_blocked") == 1 and "21009" in site.bridge.run("check", code=1)
    publish(site, "lobby", "waited")
    admin.set_level(there, site.bot, 50)
    admin.find(there, "waited")
    assert admin.texts(there) == ["before", "linked", "waited"] and "before" not in json.dumps(site.entries("lobby"))
    admin.ok("POST", ["rooms", there, "kick"], {"user_id": site.bot})
    wait_until("the link is blocked", lambda: state_of(site, "lobby") == 21009)
    admin.ok("POST", ["rooms", there, "invite"], {"user_id": site.bot})
    wait_until("the bot is back", lambda: not state_of(site, "lobby"))

    admin.ok("POST", ["rooms", there, "ban"], {"user_id": "@_tc_troll:example.org"})
    publish(site, "lobby", "unwanted", user="troll")
    publish(site, "lobby", "wanted")
    admin.find(there, '"wanted')
    assert "unwanted" not in json.dumps(admin.events(there))

    upgraded = admin.ok("POST", ["rooms", there, "upgrade"], {"new_version": "12"})["replacement_room"]
    wait_until("the link follows", lambda: site.bridge.links()["lobby"]["matrix_room"] == upgraded)
    publish(site, "lobby", "upgraded")
    admin.find(upgraded, "upgraded")
    admin.set_state(upgraded, "m.room.encryption", {"algorithm": "m.megolm.v1.aes-sha2"})
    wait_until("the link is blocked", lambda: state_of(site, "lobby") == 21008)
    site.bridge.run("unlink", "lobby")
    assert membership(admin, upgraded, site.bot) == "leave" and membership(admin, upgraded, admin.id) == "join"
    assert membership(admin, there, site.bot) == "leave"


def test_unfit_rooms_are_refused_with_the_reason(site):
    admin = new_user(site)
    encryption = {"type": "m.room.encryption", "content": {"algorithm": "m.megolm.v1.aes-sha2"}}
    encrypted, plain = existing_room(site, admin, initial_state=[encryption]), existing_room(site, admin)
    site.ok("room_create", room="e2ee", encrypted=True)
    site.ok("room_create", room="closed")
    for room in ("one", "two"):
        site.ok("room_open", room=room)
    site.bridge.link("one", "--to", plain)
    for arguments, expected in [
        (["e2ee"], "21007 .* encrypted"),
        ([site.ok("direct_open", "ada", users=["cy"])["room"]], "21007 .* direct"),
        (["closed", "--to", plain], "21007 .* private"),
        (["missing"], "13001"),
        (["two", "--to", encrypted], "21008 .* encrypted"),
        (["two", "--to", "#missing:example.org"], "21008 .* cannot join"),
        (["two", "--to", "lobby"], "21008 .* alias"),
        (["two", "--to", plain], "21012 .* one"),
        (["one"], "21012"),
    ]:
        assert re.search(expected, site.bridge.run("link", *arguments, code=1))
    assert "21013" in site.bridge.run("unlink", "two", code=1)
    assert "21016" in site.bridge.run("run", code=1)


def test_a_link_ends_with_unlink_or_with_its_room(site):
    (unlinked, bob), (deleted, mia) = linked(site, "unlinked"), linked(site, "deleted", "open")
    erased = publish(site, "deleted", "erased just before")
    mia.find(deleted, "erased just before")
    site.bridge.run("unlink", "unlinked")
    site.bridge.kill()
    site.ok("erase", room="deleted", seq=erased)
    site.ok("room_delete", room="deleted")
    site.bridge.start()
    wait_until("both have ended", lambda: not {"unlinked", "deleted"} & set(site.bridge.links()))
    assert mia.texts(deleted) == []
    assert membership(bob, unlinked, bob.id) == membership(mia, deleted, mia.id) == "leave"
    publish(site, "unlinked", "between")
    again = site.bridge.link("unlinked")
    wait_until("he is invited again", lambda: bob.request("POST", ["join", again], {})[0] == 200)
    publish(site, "unlinked", "afterwards")
    bob.find(again, "afterwards")
    assert again != unlinked and bob.texts(again) == ["afterwards"]


def test_a_departure_during_an_outage_does_not_undo_a_later_addition(site):
    there, bob = linked(site, "outage", retain_until_read=True)
    site.bridge.kill()
    bob.ok("POST", ["rooms", there, "leave"], {})
    left = time.time()
    site.ok("member_remove", room="outage", user=bob.id)
    site.ok("member_set", room="outage", user=bob.id)
    wait_until("the departure is backlog", lambda: time.time() > left + 1.5)
    site.bridge.start()
    wait_until("he is invited", lambda: bob.request("POST", ["join", there], {})[0] == 200)
    bob.say(there, "back")
    seq = site.find("outage", "back")["seq"]
    wait_until("all is carried", lambda: not site.bridge.links()["outage"]["entries_behind"])
    site.bridge.run("link", "outage")
    wait_until("he has read it", lambda: site.ok("room_info", bob.id, room="outage")["read"] == seq)


def test_bad_transactions_stop_nothing(site):
    (there, bob), token = linked(site, "bad"), (site.bridge.folder / "hs.token").read_text().strip()
    url = f"http://127.0.0.1:{site.bridge.port}/_matrix/app/v1/transactions/1"
    unknown = {"event_id": "$none", "room_id": there, "sender": bob.id, "type": "m.room.message"}
    events = [7, {}, {"event_id": []}, unknown | {"content": {"msgtype": "m.text", "body": "invented"}}]
    assert [exchange("PUT", url, it, {"events": events})[0] for it in (None, "wrong", token)] == [401, 403, 200]
    assert exchange("PUT", url, token, b"{")[0] == 400
    assert exchange("PUT", url, token, {"events": ["x" * (17 << 20)]})[0] == 200
    bob.say(there, "real")
    site.find("bad", "real")
    assert "invented" not in json.dumps(site.entries("bad"))
    assert (site.bridge.metric("matrix_unauthorized_total"), site.bridge.metric("matrix_malformed_total")) == (2, 5)
    assert token not in site.bridge.log.read_text()


def test_check_names_each_mistake(site, tmp_path):
    assert "to the bridge: ok" in site.bridge.run("check")
    other_key = command(
        "init", tmp_path / "other", "--homeserver=https://a.example", "--server-name=a", "--edge=wss://b"
    )
    assert "public_key" in other_key
    for at, (file, old, new, expected) in enumerate(
        [
            ("config.toml", '"example.org"', '"example.net"', "matrix.server_name"),
            (
                "config.toml",
                site.homeserver.url,
                f"http://127.0.0.1:{site.bridge.admin_port}",
                "Check matrix.homeserver",
            ),
            ("config.toml", "ca_file", "# ca_file", "cluster.ca_file"),
            ("config.toml", "cluster.key", "../other/cluster.key", "Add the table"),
            ("config.toml", "prefix", "prefiks", "18002"),
            ("hs.token", "\n", "0", "hs_token"),
            ("config.toml", f":{site.bridge.port}", ":0", "another address"),
            ("as.token", "\n", "0", "registration.yaml"),
        ]
    ):
        folder = shutil.copytree(site.bridge.folder, tmp_path / str(at), ignore=shutil.ignore_patterns("data"))
        (folder / file).write_text((folder / file).read_text().replace(old, new))
        assert expected in command("check", "--config", folder / "config.toml", code=1)


def test_a_reload_takes_a_new_token_and_check_notices_a_wrong_one(site):
    file = site.bridge.folder / "hs.token"
    token = file.read_text()
    file.write_text("0" * 32)
    site.bridge.reload()
    assert "hs_token" in site.bridge.run("check", code=1)
    wait_until("it is not ready", lambda: "21005" in site.bridge.run("status"))
    file.write_text(token)
    site.bridge.reload()
    site.bridge.wait()


@pytest.mark.slow
def test_each_message_crosses_once_while_the_bridge_is_killed(site):
    there, bob = linked(site, "kills")
    for number in range(24):
        publish(site, "kills", f"ada {number}")
        bob.say(there, f"bob {number}")
        if number % 6 == 1:
            site.bridge.kill()
        if number % 6 == 4:
            site.bridge.start()
    bob.find(there, "ada 23")
    site.find("kills", "bob 23")
    bodies = [it["body"] for it in site.entries("kills") if it["kind"] == 1]
    for texts in (bob.texts(there), [it if isinstance(it, str) else it["text"] for it in bodies]):
        for name in ("ada", "bob"):
            assert [it for it in texts if it.startswith(name)] == [f"{name} {number}" for number in range(24)]


def test_the_manual_and_the_alerts_name_the_metrics(site):
    linked(site, "metrics")
    names = set(re.findall(r"^tigerchat_matrix_(\w+)", site.bridge.admin("/metrics"), re.MULTILINE))
    assert names <= set(re.findall(r"`(\w+)`", (ROOT / "docs/reference/matrix.md").read_text()))
    assert names >= set(re.findall(r"tigerchat_matrix_(\w+)", (ROOT / "deploy/prometheus/alerts.yml").read_text()))


def test_the_example_of_the_manual(site: Bridged, project: Path) -> None:
    there, bob = linked(site, "general", kind="open")
    node = site["a"]
    example = Example.of("matrix.md", {"7878": node.port, "demo:ada": node.mint("ada"), "@bob:example.org": bob.id})

    def answer() -> None:
        bob.find(there, "Hello, Matrix")
        bob.say(there, "Hello, Ada")

    with ThreadPoolExecutor() as pool:
        answered = pool.submit(answer)
        example.check(project)
        answered.result()
