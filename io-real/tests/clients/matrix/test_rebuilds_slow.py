"""What the bridge still knows of moderation and of owed removals after the loss of its database."""

import shutil
from contextlib import contextmanager

import pytest

from bridges import Bridged
from homeservers import Synapse
from servers import wait_until
from test_bridge import linked, membership, publish
from test_guest_slow import await_level, existing, visitor
from test_removals_slow import adopted, expire, outage, owed, public_name, set_levels
from test_restores_slow import add_member, bot_of


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("rebuilds")
    with Bridged(folder, Synapse(folder / "synapse", offset=45)) as site:
        yield site.begin()


@contextmanager
def lost_database(site):
    with outage(site):
        shutil.rmtree(site.bridge.folder / "data")
        yield


def test_an_expired_kick_is_not_repeated_and_a_departure_in_the_outage_is_carried(site):
    there, bob = linked(site, "kicks")
    mia = add_member(site, "kicks", there)
    site.ok("member_set", room="kicks", user=bob.id, role="moderator")
    await_level(bob, there, bob, 50)
    bob.ok("POST", ["rooms", there, "kick"], {"user_id": mia.id})
    wait_until("she is removed", lambda: mia.id not in site.roles("kicks"))
    site.ok("member_set", room="kicks", user=mia.id)
    expire(site, "kicks", there, bob)

    with lost_database(site):
        bob.ok("POST", ["rooms", there, "leave"], {})
    wait_until("he has left", lambda: bob.id not in site.roles("kicks"))
    assert mia.id in site.roles("kicks")


def test_a_refused_redaction_stays_due_after_its_erasure_has_expired(site):
    there, admin = adopted(site, "due")
    seq = publish(site, "due", "secret")
    event = admin.find(there, "secret")["event_id"]
    set_levels(admin, there, events={"m.room.redaction": 100})
    site.ok("erase", room="due", seq=seq)
    note = ["user", site.bot, "account_data", "tigerchat.bridge"]
    wait_until("it is listed", lambda: event in bot_of(site).ok("GET", note)["list"])

    with lost_database(site):
        head = int(publish(site, "due", "later"))
        site.ctl("--yes", "retention", "set", "--room", "due", "--messages", "10")
        wait_until(
            "the erasure has expired",
            lambda: publish(site, "due", "later") and int(site.ok("history", room="due")["first"]) > head,
        )
        set_levels(admin, there, events={})
    wait_until("it is redacted", lambda: admin.ok("GET", ["rooms", there, "event", event])["content"] == {})


def test_the_end_of_a_mute_restores_a_high_level(site):
    there, admin = existing(site, "muted")
    bob = visitor(site, "muted", there)
    set_levels(admin, there, events={})
    admin.set_level(there, bob.id, 75)
    site.ok("member_set", room="muted", user=bob.id, muted=True)
    await_level(admin, there, bob, -1)

    with lost_database(site):
        site.ok("member_set", room="muted", user=bob.id, muted=False)
    await_level(admin, there, bob, 75)


def test_a_ban_from_matrix_can_be_lifted(site):
    there, admin = existing(site, "bans")
    bob = visitor(site, "bans", there)
    site.ok("member_set", room="bans", user=admin.id, role="moderator")
    admin.ok("POST", ["rooms", there, "ban"], {"user_id": bob.id})
    site.find("bans", "banned")

    with lost_database(site):
        site.ok("member_remove", room="bans", user=bob.id)
    wait_until("the ban is lifted", lambda: membership(admin, there, bob.id) == "leave")


def test_a_deleted_user_without_messages_loses_their_name(site):
    there, bob = linked(site, "names")
    site.ok("user_set", "eve", name="Eve E.")
    site.ok("member_set", room="names", user="eve")
    seq = publish(site, "names", "goodbye", user="eve")
    ghost = bob.find(there, "goodbye")["sender"]
    site.ok("erase", room="names", seq=seq)
    site.ok("member_remove", room="names", user="eve")
    wait_until("the ghost leaves", lambda: membership(bob, there, ghost) == "leave")
    assert public_name(site, ghost) == "Eve E."

    with lost_database(site):
        site.ok("user_delete", user="eve")
    wait_until("the name is gone", lambda: public_name(site, ghost) == "")


@pytest.mark.parametrize("action", ["redact", "keep"])
def test_an_erasure_that_has_expired_unread_stays_due_until_it_is_settled(site, action):
    room = f"gap-{action}"
    there, admin = adopted(site, room)
    admin.say(there, "their own")
    site.find(room, "their own")
    seq = publish(site, room, "secret")
    admin.find(there, "secret")
    with outage(site):
        erasure = int(site.ok("erase", room=room, seq=seq)["seq"])
        site.ctl("--yes", "retention", "set", "--room", room, "--messages", "10")
        wait_until(
            "the erasure has expired",
            lambda: publish(site, room, "filler") and int(site.ok("history", room=room)["first"]) > erasure,
        )
        publish(site, room, "recent")
    admin.find(there, "recent")

    with lost_database(site):
        publish(site, room, "rebuilt")
    admin.find(there, "rebuilt")
    assert f"settle {room}" in site.bridge.run("status") and site.bridge.metric("matrix_owed") >= 1
    assert "secret" in admin.texts(there)

    site.bridge.run("settle", room, "--expired", action)
    wait_until("it is settled", lambda: room not in owed(site)["gaps"])
    assert ("secret" in admin.texts(there)) == (action == "keep")
    assert {"their own", "recent"} <= set(admin.texts(there))
