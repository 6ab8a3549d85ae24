"""The bridge as a guest in Matrix rooms, and the content that it carries, with Synapse's default rate limits."""

import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from bridges import BRIDGE, Bridged
from homeservers import Synapse, certificate, exchange
from servers import PATIENCE, wait_until
from test_bridge import membership, new_user, publish
from test_restores_slow import bot_of

LEVELS = "m.room.power_levels"


@pytest.fixture(scope="module")
def site(tmp_path_factory, seaweed):
    """Its homeserver federates with `site.remote`."""
    folder = tmp_path_factory.mktemp("guest")
    tls = certificate(folder)
    own, remote = Synapse(folder / "own", tls, offset=65), Synapse(folder / "remote", tls, offset=167)
    for server in (own, remote):
        server.settings["federation_domain_whitelist"] = [own.name, remote.name]
        for name in [it for it in server.settings if it.startswith("rc_") and it != "rc_registration"]:
            del server.settings[name]
    shutil.copy(Path(__file__).with_name("freezer.py"), remote.folder)
    remote.settings["modules"] = [{"module": "freezer.Freezer"}]
    with Bridged(folder, own) as site, remote.spawn():
        site.remote = remote
        seaweed.bucket().configure(site["a"])
        site.begin()
        remote.wait()
        yield site


def ghost(site, user):
    return f"@_tc_{user}:{site.homeserver.name}"


def created(site, room, *flags):
    """The Matrix room of a new open room, and a Matrix user who is a member."""
    site.ok("room_open", room=room)
    there = site.bridge.link(room, *flags)
    return there, visitor(site, room, there)


def existing(site, room, **settings):
    """A Matrix room of version 12 that is linked to an open room, and its creator."""
    admin = new_user(site)
    settings = {"preset": "public_chat", "room_version": "12", "invite": [site.bot]} | settings
    there = admin.ok("POST", "createRoom", settings)["room_id"]
    admin.set_level(there, site.bot, 100)
    site.ok("room_open", room=room)
    site.bridge.link(room, "--to", there)
    return there, admin


def visitor(site, room, there):
    user = new_user(site)
    user.join(there)
    wait_until("the visitor is a member", lambda: user.id in site.roles(room))
    return user


def settle(site, room):
    """Waits until the bridge has handled all entries, and the members that they name."""
    head = int(site.entries(room)[-1]["seq"])
    publish(site, room, f"after {head}.")
    bot_of(site).find(site.bridge.links()[room]["matrix_room"], f"after {head}.")
    wait_until("the link is idle", lambda: site.bridge.links()[room]["lag_ms"] == 0)


def await_level(observer, there, user, level):
    wait_until(f"the level is {level}", lambda: observer.state(there, LEVELS)["users"].get(user.id) == level)


def await_error(site, room, code):
    wait_until(f"status has {code}", lambda: (site.bridge.links()[room]["last_error"] or {}).get("code") == code)


def test_only_users_whom_the_application_has_added_are_invited_into_an_existing_room(site):
    _, stranger = created(site, "relinked")
    added, leftover = new_user(site), new_user(site)
    site.ok("member_set", room="relinked", user=added.id)
    site.bridge.run("unlink", "relinked")
    wait_until("the link has ended", lambda: "relinked" not in site.bridge.links())
    assert set(site.roles("relinked")) == {added.id}

    # An earlier release has left such members behind.
    site.ok("member_set", leftover.id, room="relinked", user=leftover.id)
    there, admin = existing(site, "relinked", preset="private_chat")
    site.ok("member_set", room="relinked", user=leftover.id, role="reader")
    settle(site, "relinked")
    assert [membership(admin, there, it.id) for it in (added, stranger, leftover)] == ["invite", None, None]


@pytest.mark.parametrize("kind", ["open", "private"])
def test_a_ghost_joins_with_its_first_message_and_a_reader_takes_no_level(site, kind):
    site.ok("room_create", "ada", room=kind, kind=kind, members=["cy", *(f"lurker{it}" for it in range(30))])
    there = site.bridge.link(kind)
    publish(site, kind, "hello", user="cy")
    site.ok("member_set", room=kind, user="lurker", role="moderator")
    site.ok("member_set", room=kind, user="cy", role="reader")
    settle(site, kind)

    bot = bot_of(site)
    assert "lurker" not in json.dumps(bot.events(there))
    assert membership(bot, there, ghost(site, "cy")) == "join"
    assert ghost(site, "cy") not in bot.state(there, LEVELS)["users"]


def test_a_room_keeps_its_own_levels_and_bans(site):
    there, admin = existing(site, "levels")
    bob = visitor(site, "levels", there)
    admin.set_level(there, bob.id, 75)
    admin.ok("POST", ["rooms", there, "ban"], {"user_id": ghost(site, "troll")})
    admin.say(there, "decided")
    site.find("levels", "decided")

    for user, role in [(admin.id, "moderator"), (bob.id, "moderator"), ("troll", "banned")]:
        site.ok("member_set", room="levels", user=user, role=role)
    settle(site, "levels")
    site.ok("member_remove", room="levels", user="troll")
    settle(site, "levels")
    assert admin.state(there, LEVELS)["users"][bob.id] == 75
    assert membership(admin, there, ghost(site, "troll")) == "ban"

    site.ok("member_set", room="levels", user=bob.id, muted=True)
    await_level(admin, there, bob, -1)
    site.ok("member_set", room="levels", user=bob.id, muted=2)
    await_level(admin, there, bob, 75)

    site.ok("member_set", room="levels", user=bob.id, muted=True)
    await_level(admin, there, bob, -1)
    site.bridge.run("unlink", "levels")
    await_level(admin, there, bob, 75)


def test_a_refused_level_is_reported(site):
    there, admin = existing(site, "weak")
    admin.set_level(there, site.bot, 50)
    site.ok("member_set", room="weak", user=visitor(site, "weak", there).id, muted=True)
    await_error(site, "weak", 21031)


def test_a_matrix_room_removes_only_its_own_users_messages(site):
    there, admin = existing(site, "spam")
    spammer = visitor(site, "spam", there)
    spam = spammer.say(there, "buy now")
    site.find("spam", "buy now")
    publish(site, "spam", "my opinion")

    admin.ok("POST", ["rooms", there, "ban"], {"user_id": spammer.id})
    admin.redact(there, spam)
    admin.redact(there, admin.find(there, "my opinion")["event_id"])
    admin.find(there, "refused a removal")
    entries = json.dumps(site.entries("spam"))
    assert "buy now" not in entries and "my opinion" in entries
    assert "21032" in site.bridge.run("link", "spam", "--admin", "bob", code=1)


def test_an_admin_manages_and_upgrades_a_created_room(site):
    there, admin = created(site, "managed")
    for name, level in [(admin.id, 90), ("none", None), (admin.id, 90)]:
        site.bridge.run("link", "managed", "--admin", name)
        await_level(admin, there, admin, level)

    friend = new_user(site)
    admin.set_state(there, "m.room.server_acl", {"allow": ["*"], "deny": ["spam.invalid"]})
    admin.set_state(there, "m.room.topic", {"topic": "Rules"})
    admin.ok("POST", ["rooms", there, "invite"], {"user_id": friend.id})
    site.bridge.run("link", "managed")
    settle(site, "managed")
    assert membership(admin, there, friend.id) == "invite"

    muted = visitor(site, "managed", there)
    site.ok("member_set", room="managed", user=muted.id, muted=True)
    await_level(admin, there, muted, -1)

    upgraded = admin.ok("POST", ["rooms", there, "upgrade"], {"new_version": "12"})["replacement_room"]
    admin.set_level(upgraded, site.bot, 100)
    wait_until("the link follows", lambda: site.bridge.links()["managed"]["matrix_room"] == upgraded)
    settle(site, "managed")
    await_level(admin, upgraded, muted, -1)
    site.ok("member_set", room="managed", user=muted.id, muted=False)
    await_level(admin, upgraded, muted, None)


def test_an_upgrade_of_a_closed_room_asks_for_an_invitation_and_reports_the_gap(site):
    hidden = {"type": "m.room.history_visibility", "content": {"history_visibility": "joined"}}
    there, admin = existing(site, "closed", preset="private_chat", initial_state=[hidden])
    upgraded = admin.ok("POST", ["rooms", there, "upgrade"], {"new_version": "12"})["replacement_room"]
    wait_until("status has the remedy", lambda: f"invite {site.bot} to the new room" in site.bridge.run("status"))

    admin.ok("POST", ["rooms", upgraded, "invite"], {"user_id": site.bot})
    site.find("closed", "before the bridge's arrival")
    admin.find(upgraded, "before the bridge's arrival")


def test_a_ghost_declines_a_direct_chat(site):
    _, bob = created(site, "direct")
    settle(site, "direct")
    chat = bob.ok("POST", "createRoom", {"is_direct": True, "invite": [ghost(site, "ada")]})["room_id"]
    assert bob.find(chat, "only in bridged rooms")["content"]["membership"] == "leave"


def test_links_spoilers_places_and_polls_arrive_as_text(site):
    there, bob = created(site, "content")
    html = '<a href="https://example.org/plan">the plan</a> <span data-mx-spoiler>fails</span>'
    bob.send(there, {"msgtype": "m.text", "body": "the plan [Spoiler]", "formatted_body": html})
    bob.send(there, {"msgtype": "m.location", "body": "Big Ben", "geo_uri": "geo:51.5,-0.1"})
    kind, text = "org.matrix.msc3381.poll.start", "org.matrix.msc1767.text"
    bob.send(there, {kind: {"question": {text: "Tea?"}, "answers": [{"id": "a", text: "Yes"}]}}, kind)

    assert [site.find("content", it)["body"]["text"] for it in ("the plan", "Big Ben", "Tea?")] == [
        "the plan [Spoiler]\n[spoiler: fails]\nhttps://example.org/plan",
        "Big Ben\ngeo:51.5,-0.1",
        "[poll] Tea?\n1. Yes",
    ]


def test_mentions_cross_both_ways(site):
    there, bob = created(site, "mentions")
    mia = visitor(site, "mentions", there)
    site.ok("member_set", room="mentions", user="ada")
    publish(site, "mentions", f"look, unlike {mia.id}", mentions=[bob.id, "lurker"])
    assert bob.find(there, "look")["content"]["m.mentions"] == {"user_ids": [bob.id]}

    for text, user in [("for her", "ada"), ("for no valid name", "=00")]:
        bob.send(there, {"msgtype": "m.text", "body": text, "m.mentions": {"user_ids": [ghost(site, user)]}})
        site.find("mentions", text)
    assert site.ok("room_info", "ada", room="mentions")["mentions"] == 1


def test_a_reply_stays_in_its_thread_and_a_reaction_keeps_its_spelling(site):
    there, bob = created(site, "threads")
    root = bob.say(there, "the root")
    bob.react(there, root, "👍\ufe0f")
    thread = {"rel_type": "m.thread", "event_id": root}
    answered = {"m.in_reply_to": {"event_id": bob.say(there, "first", **thread)}}
    nested = bob.say(there, "> <bob> first\nsecond", **thread, **answered)
    bob.edit(there, nested, "> <bob> first\nthird")

    seq, reply = site.find("threads", "the root")["seq"], site.find("threads", "second")
    assert (reply["parent"], reply["body"]) == (seq, {"text": "second"})
    assert site.find("threads", "third")["body"] == {"text": "third"}

    site.ok("react", "ada", room="threads", seq=seq, emoji="👍")
    settle(site, "threads")
    keys = [it["content"]["m.relates_to"]["key"] for it in bob.events(there) if it["type"] == "m.reaction"]
    assert keys == ["👍\ufe0f"] * 2


def test_a_store_that_is_added_later_takes_files(tmp_path, seaweed):
    with Bridged(tmp_path, Synapse(tmp_path / "synapse")) as site:
        site.begin()
        there, bob = created(site, "store")
        uri = bob.upload(b"a plan")
        bob.send(there, {"msgtype": "m.file", "body": "early.pdf", "url": uri})
        site.find("store", "[file: early.pdf]")

        seaweed.bucket().configure(site["a"])
        assert "reloaded" in site["a"].reload()
        bob.send(there, {"msgtype": "m.file", "body": "late.pdf", "url": uri})
        assert site.find("store", "late.pdf")["body"]["attachments"][0]["size"] == 6


@pytest.mark.parametrize("arguments", [["status"], ["check", "--offline"]])
def test_a_closed_pipe_is_no_error(site, arguments):
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as pipe:
        command = [BRIDGE, *arguments, "--config", site.bridge.config]
        done = subprocess.run(command, stdout=pipe, stderr=subprocess.PIPE, timeout=PATIENCE, check=False)
    assert (done.returncode, done.stderr) == (0, b"")


def test_a_wrong_method_differs_from_an_unknown_route(site):
    token = (site.bridge.folder / "hs.token").read_text().strip()
    url = f"http://127.0.0.1:{site.bridge.port}/_matrix/app/v1"
    assert [exchange("GET", f"{url}/{it}", token)[0] for it in ("ping", "transactions/1", "other")] == [405, 405, 404]


def test_a_room_of_another_server_is_linked_by_its_id(site):
    admin = site.remote.user("admin")
    there = admin.ok("POST", "createRoom", {"preset": "public_chat", "room_version": "12"})["room_id"]
    admin.set_level(there, site.bot, 100)
    site.ok("room_open", room="far")
    assert "--via" in site.bridge.run("link", "far", "--to", there, code=1)

    site.bridge.link("far", "--to", there, "--via", site.remote.name)
    publish(site, "far", "from afar")
    admin.find(there, "from afar")
    wait_until("the name is copied", lambda: site.ok("users", users=[admin.id])["users"][0].get("name") == "admin")


def test_a_file_on_a_server_that_does_not_answer_holds_up_only_its_sender(site):
    there, bob = created(site, "late-file")
    mia = visitor(site, "late-file", there)
    uri = site.remote.user("uploader").upload(b"late")

    site.remote.process.send_signal(signal.SIGSTOP)
    try:
        bob.send(there, {"msgtype": "m.file", "body": "late.txt", "url": uri})
        bob.say(there, "behind it")
        mia.say(there, "meanwhile")
        first = site.find("late-file", "meanwhile")
    finally:
        site.remote.process.send_signal(signal.SIGCONT)

    file = site.find("late-file", "late.txt")
    assert file["body"]["attachments"][0]["size"] == 4
    assert int(first["seq"]) < int(file["seq"]) < int(site.find("late-file", "behind it")["seq"])


def test_a_server_that_does_not_answer_holds_up_only_its_invitations(site):
    users, bot = [site.remote.user(f"frozen{it}") for it in range(3)], bot_of(site)
    site.ok("room_create", "ada", room="frozen")
    there = site.bridge.link("frozen")
    erased = publish(site, "frozen", "regretted")
    bot.find(there, "regretted")

    site.remote.process.send_signal(signal.SIGSTOP)
    try:
        for user in [*(it.id for it in users), "newcomer"]:
            site.ok("member_set", room="frozen", user=user)
        site.ok("member_remove", room="frozen", user=users[0].id)
        site.ok("erase", room="frozen", seq=erased)
        publish(site, "frozen", "meanwhile", user="newcomer")
        wait_until("both have crossed", lambda: bot.texts(there) == ["meanwhile"])
        await_error(site, "frozen", 21030)
    finally:
        site.remote.process.send_signal(signal.SIGCONT)

    expected = [None, "invite", "invite"]
    wait_until("the members are invited", lambda: [membership(bot, there, it.id) for it in users] == expected)


def test_a_server_that_stops_during_an_invitation_holds_up_no_message_or_erasure(site):
    sleeper = site.remote.user("sleeper")
    bot = bot_of(site)
    there, bob = created(site, "locked")
    erased = publish(site, "locked", "regretted")
    bot.find(there, "regretted")

    try:
        site.ok("member_set", room="locked", user=sleeper.id)
        wait_until("the server has stopped", (site.remote.folder / "frozen").exists)
        site.ok("member_remove", room="locked", user=bob.id)
        kept = publish(site, "locked", "meanwhile", user="newcomer")
        assert bot.find(there, "meanwhile")["sender"] == site.bot

        # The reaction needs a new ghost, so the erasure must overtake it.
        site.ok("react", "latecomer", room="locked", seq=kept, emoji="👍")
        site.ok("erase", room="locked", seq=erased)
        wait_until("the erasure has crossed", lambda: "regretted" not in bot.texts(there))
        assert membership(bot, there, bob.id) == "join"
    finally:
        site.remote.process.send_signal(signal.SIGCONT)

    bot.find(there, "👍")
    expected = ["leave", "invite"]
    wait_until("the members agree", lambda: [membership(bot, there, it.id) for it in (bob, sleeper)] == expected)
