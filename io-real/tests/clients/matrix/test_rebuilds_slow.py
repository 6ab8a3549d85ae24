"""What the bridge still knows of moderation and of owed removals after the loss of its database."""

import json
import re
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


def await_count(what, read, count):
    """Waits until `read` returns `count`, for as long as its result changes."""
    while (last := read()) != count:
        wait_until(f"{count} {what}, not {last}", lambda: read() != last)


def await_owed(site, count):
    await_count("redactions are due", lambda: site.bridge.metric('matrix_owed{.*kind="redactions".*}'), count)


def listed_redactions(site):
    """How many the bot's account data has."""

    def read(suffix):
        path = ["user", site.bot, "account_data", f"tigerchat.bridge{suffix}"]
        return json.loads(bot_of(site).ok("GET", path)["list"])

    return sum(len(read(f".{page}")) for page in range(read("")["pages"]["count"]))


def test_all_refused_redactions_stay_due_after_their_erasures_have_expired(site):
    there, admin = adopted(site, "due")
    # A page of the account data has 100.
    secrets = [f"secret {number}" for number in range(101)]
    seqs = [publish(site, "due", text) for text in ["kept", *secrets]]
    await_count("entries wait", lambda: site.bridge.metric("matrix_link_entries_behind"), 0)
    admin.find(there, secrets[-1])
    set_levels(admin, there, events={"m.room.redaction": 100})
    for seq in seqs[1:]:
        site.ok("erase", room="due", seq=seq)
    await_owed(site, len(secrets))
    wait_until("they are listed", lambda: listed_redactions(site) == len(secrets))

    with lost_database(site):
        head = int(publish(site, "due", "later"))
        site.ctl("--yes", "retention", "set", "--room", "due", "--messages", "10")
        wait_until(
            "the erasure has expired",
            lambda: publish(site, "due", "later") and int(site.ok("history", room="due")["first"]) > head,
        )
    await_owed(site, len(secrets))
    assert owed(site)["redactions"] == {"due": len(secrets)}

    set_levels(admin, there, events={})
    await_owed(site, 0)
    assert set(admin.texts(there)) - {"later"} == {"kept"}
    wait_until("none is listed", lambda: listed_redactions(site) == 0)


@pytest.mark.parametrize("absence", [outage, lost_database])
def test_a_deletion_reaches_expired_messages_although_the_name_has_a_new_user(site, absence):
    room = user = f"reused-{absence.__name__}"
    there, admin = adopted(site, room)
    publish(site, room, "first user", user=user)
    expire(site, room, there, admin)

    with absence(site):
        site.ok("user_delete", user=user, erase=True)
        wait_until("it is done", lambda: site.ok("user_deletion", user=user)["state"] == "done")
        site.ok("user_set", user, name="Second")
    wait_until("the deletion arrives", lambda: "first user" not in admin.texts(there))

    # A rebuild repeats the deletion. Users are handled by name, so the witness's deletion follows it.
    witness = f"{user}-witness"
    for author, text in [(user, "second user"), (witness, "witness")]:
        publish(site, room, text, user=author)
        admin.find(there, text)
    expire(site, room, there, admin)
    with lost_database(site):
        site.ok("user_delete", user=witness, erase=True)
    wait_until("the witness is erased", lambda: "witness" not in admin.texts(there))
    assert "second user" in admin.texts(there)

    with outage(site):
        site.ok("user_delete", user=user, erase=True)
        site.ok("user_set", user, name="Third")
    wait_until("the second deletion arrives", lambda: "second user" not in admin.texts(there))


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
    assert f"settle {room}" in site.bridge.run("status")
    assert re.search(r'^tigerchat_matrix_owed{.*kind="gaps".*} [1-9]', site.bridge.admin("/metrics"), re.MULTILINE)
    assert "secret" in admin.texts(there)

    site.bridge.run("settle", room, "--expired", action)
    wait_until("it is settled", lambda: room not in owed(site)["gaps"])
    assert ("secret" in admin.texts(there)) == (action == "keep")
    assert {"their own", "recent"} <= set(admin.texts(there))
