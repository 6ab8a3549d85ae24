"""What the bridge removes and what it leaves, with a Synapse that has its default rate limits."""

import hmac
import json
import uuid
from contextlib import contextmanager

import pytest

from bridges import Bridged
from homeservers import Synapse, User, exchange
from servers import wait_until
from stores import transfer
from test_bridge import attach, existing_room, linked, membership, new_user, publish, state_of

PASSWORD = uuid.uuid4().hex


@pytest.fixture(scope="module")
def site(tmp_path_factory, seaweed):
    folder = tmp_path_factory.mktemp("removals")
    synapse = Synapse(folder / "synapse", offset=35)
    for name in [it for it in synapse.settings if it.startswith("rc_") and it != "rc_registration"]:
        del synapse.settings[name]
    synapse.settings["registration_shared_secret"] = PASSWORD
    with Bridged(folder, synapse) as site:
        seaweed.bucket().configure(site["a"])
        config = site["a"].folder / "tigerchat.toml"
        config.write_text(config.read_text().replace("[shard]\n", "[shard]\nfile_max_gib = 1\n"))
        yield site.begin()


@pytest.fixture(scope="module")
def admin_token(site):
    url = f"{site.homeserver.url}/_synapse/admin/v1/register"
    account = {"nonce": exchange("GET", url, None)[1]["nonce"], "username": "operator", "password": PASSWORD}
    mac = hmac.new(PASSWORD.encode(), "\0".join([*account.values(), "admin"]).encode(), "sha1").hexdigest()
    return exchange("POST", url, None, account | {"admin": True, "mac": mac})[1]["access_token"]


@contextmanager
def outage(site):
    site.bridge.kill()
    yield
    site.bridge.start()


def adopted(site, room, **settings):
    """An open room's existing Matrix room, and the creator of that."""
    admin = new_user(site)
    there = existing_room(site, admin)
    site.ok("room_create", room=room, kind="open", **settings)
    site.bridge.link(room, "--to", there)
    site.find(room, "now bridged")
    return there, admin


def set_levels(admin, there, **levels):
    admin.set_state(there, "m.room.power_levels", admin.state(there, "m.room.power_levels") | levels)


def owed(site):
    return json.loads(site.bridge.run("status", "--json"))["owed"]


def public_name(site, user):
    """It is empty for a user without a name, and `None` if Synapse refuses the query."""
    status, profile = User(site.homeserver.url, None, None).request("GET", ["profile", user])
    return profile.get("displayname", "") if status in (200, 404) else None


def texts_by(site, room, user):
    entries = [it for it in site.entries(room) if it["author"] == user.id and it["kind"] == 1]
    return [it["body"]["text"] for it in entries if "body" in it]


def expire(site, room, there, observer):
    """Lets all present entries expire, after they have crossed."""
    head = int(publish(site, room, "crossed"))
    observer.find(there, "crossed")
    site.ctl("--yes", "retention", "set", "--room", room, "--messages", "10")

    def has_expired():
        text = uuid.uuid4().hex
        publish(site, room, text)
        observer.find(there, text)
        return int(site.ok("history", room=room)["first"]) > head

    wait_until("they have expired", has_expired)
    publish(site, room, "noticed")
    observer.find(there, "noticed")


def test_a_message_stays_in_matrix_if_its_sender_is_removed_before_it_crosses(site):
    there, bob = linked(site, "removed")
    mia = new_user(site)
    site.ok("member_set", room="removed", user=mia.id)
    wait_until("she is invited", lambda: membership(bob, there, mia.id) == "invite")
    mia.join(there)

    with outage(site):
        mia.say(there, "allowed")
        site.ok("member_remove", room="removed", user=mia.id)
        bob.say(there, "between")
        mia.say(there, "too late")
        bob.say(there, "last")

    site.find("removed", "last")
    assert bob.texts(there) == ["allowed", "between", "last"]


def test_a_backlog_in_slow_mode_crosses_and_holds_up_no_other_sender(site):
    there, bob = linked(site, "paced", "open")
    mia = new_user(site)
    mia.join(there)
    with outage(site):
        events = [bob.say(there, text) for text in ("one", "two", "withdrawn", "three")]
        bob.edit(there, events[1], "corrected")
        mia.say(there, "other")
        site.ok("room_update", room="paced", slow_mode=20)

    other = site.find("paced", "other")
    bob.redact(there, events[2])
    site.ok("room_update", room="paced", slow_mode=0)
    assert site.find("paced", "corrected")["parent"] == site.find("paced", "two")["seq"]
    assert texts_by(site, "paced", bob) == ["one", "two", "three"]
    assert int(other["seq"]) < int(site.find("paced", "two")["seq"])


def test_a_reaction_that_does_not_fit_stays_until_its_message_is_erased(site):
    there, bob = linked(site, "emoji", "open")
    seq = publish(site, "emoji", "hello")
    bob.react(there, bob.find(there, "hello")["event_id"], "mxc://example.org/" + "e" * 31)
    bob.say(there, "last")
    site.find("emoji", "last")
    shown = json.dumps(bob.events(there))
    assert "mxc://" in shown and "refused" not in shown

    site.ok("erase", room="emoji", seq=seq)
    wait_until("it is redacted", lambda: "mxc://" not in json.dumps(bob.events(there)))


def test_erasures_and_deletions_reach_expired_messages(site):
    there, admin = adopted(site, "expired")
    seq = publish(site, "expired", "erased")
    publish(site, "expired", "of a deleted user", user="cy")
    publish(site, "expired", "deleted without erasure", user="dee")
    admin.say(there, "their own")
    site.find("expired", "their own")
    expire(site, "expired", there, admin)

    site.ctl("--yes", "erase", "--room", "expired", "--seq", seq)
    wait_until("the erasure arrives", lambda: "erased" not in admin.texts(there))
    with outage(site):
        site.ok("user_delete", user="dee")
        site.ok("user_delete", user="cy", erase=True)
    wait_until("the user's deletion arrives", lambda: "of a deleted user" not in admin.texts(there))
    assert "deleted without erasure" in admin.texts(there)

    site.ok("room_delete", room="expired")
    wait_until("the link ends", lambda: "expired" not in site.bridge.links())
    assert admin.texts(there) == ["their own"]


def test_a_link_can_redact_what_expires(site):
    there, bob = linked(site, "brief", "open")
    publish(site, "brief", "old")
    expire(site, "brief", there, bob)
    assert "old" in bob.texts(there)

    site.bridge.link("brief", "--on-expiry", "redact")
    wait_until("it is redacted", lambda: "old" not in bob.texts(there))
    assert "noticed" in bob.texts(there)


def test_a_refused_redaction_stays_due_and_visible(site):
    there, admin = adopted(site, "due")
    seq = publish(site, "due", "secret")
    admin.find(there, "secret")
    set_levels(admin, there, events={"m.room.redaction": 100})
    site.ok("erase", room="due", seq=seq)
    wait_until("it is owed", lambda: owed(site)["redactions"] == {"due": 1})

    site.bridge.kill()
    site.bridge.start()
    assert site.bridge.metric("matrix_owed") == 1 and "owed: redactions for due: 1" in site.bridge.run("status")
    set_levels(admin, there, events={})
    wait_until("nothing is owed", lambda: not owed(site)["redactions"])
    assert admin.texts(there) == []


def test_a_ghost_redacts_its_own_message_for_a_bot_without_power(site):
    there, admin = adopted(site, "powerless")
    seq = publish(site, "powerless", "secret")
    admin.find(there, "secret")
    admin.set_level(there, site.bot, 0)
    wait_until("the link is blocked", lambda: state_of(site, "powerless") == 21009)
    site.ok("erase", room="powerless", seq=seq)
    wait_until("it is redacted", lambda: not admin.texts(there))


@pytest.mark.parametrize("room", ["readmitted", "abandoned"])
def test_a_deleted_rooms_link_stays_until_its_redactions_are_done_or_abandoned(site, room):
    there, admin = adopted(site, room)
    publish(site, room, "secret")
    for user in (admin.find(there, "secret")["sender"], site.bot):
        admin.ok("POST", ["rooms", there, "kick"], {"user_id": user})
    site.ok("room_delete", room=room)
    wait_until("the link waits", lambda: state_of(site, room) == 21020)

    if room == "abandoned":
        site.bridge.run("unlink", room, "--abandon-redactions")
    else:
        admin.ok("POST", ["rooms", there, "invite"], {"user_id": site.bot})
    wait_until("the link ends", lambda: room not in site.bridge.links())
    assert admin.texts(there) == ["secret"] * (room == "abandoned")


def test_removals_cross_after_the_matrix_room_turns_on_encryption(site):
    there, admin = adopted(site, "sealed")
    seq = publish(site, "sealed", "ours")
    event = admin.say(there, "theirs")
    admin.find(there, "ours")
    site.find("sealed", "theirs")
    admin.set_state(there, "m.room.encryption", {"algorithm": "m.megolm.v1.aes-sha2"})
    admin.find(there, "no longer copied")
    site.find("sealed", "no longer copied")

    site.ok("erase", room="sealed", seq=seq)
    admin.redact(there, event)
    wait_until("both are gone", lambda: not admin.texts(there) and not texts_by(site, "sealed", admin))


def test_a_redaction_in_a_replaced_room_erases_the_message(site):
    there, admin = adopted(site, "moved")
    event = admin.say(there, "regretted")
    site.find("moved", "regretted")
    upgraded = admin.ok("POST", ["rooms", there, "upgrade"], {"new_version": "12"})["replacement_room"]
    wait_until("the link follows", lambda: site.bridge.links()["moved"]["matrix_room"] == upgraded)
    admin.redact(there, event)
    wait_until("it is erased", lambda: not texts_by(site, "moved", admin))


def test_an_author_is_notified_when_matrix_refuses_their_message(site):
    there, admin = adopted(site, "silent")
    set_levels(admin, there, events_default=10)
    publish(site, "silent", "unheard")
    assert site.find("silent", "refused a message of ada")["body"]["bridge"] == "matrix"


def test_a_deleted_user_who_is_in_no_room_loses_their_public_name(site):
    there, bob = linked(site, "left")
    site.ok("user_set", "eve", name="Eve E.")
    site.ok("member_set", room="left", user="eve")
    publish(site, "left", "goodbye", user="eve")
    ghost = bob.find(there, "goodbye")["sender"]
    site.ok("member_remove", room="left", user="eve")
    wait_until("the ghost leaves", lambda: membership(bob, there, ghost) == "leave")

    assert public_name(site, ghost) == "Eve E."
    with outage(site):
        site.ok("user_delete", user="eve")
    wait_until("the name is gone", lambda: public_name(site, ghost) == "")


def test_an_erased_matrix_account_loses_its_name(site, admin_token):
    _, bob = linked(site, "erased", "open")

    def name():
        return site.ok("users", users=[bob.id])["users"][0].get("name")

    wait_until("he has a name", name)
    url = f"{site.homeserver.url}/_synapse/admin/v1/deactivate/{bob.id}"
    assert exchange("POST", url, admin_token, {"erase": True})[0] == 200
    wait_until("the name is gone", lambda: not name())


def test_an_erased_file_is_deleted_from_the_homeserver_and_no_other(site, admin_token):
    there, bob = linked(site, "media", "open")
    seqs = []
    for name in ("erased.png", "kept.png"):
        file = attach(site, "media", name, name.encode())
        seqs.append(publish(site, "media", {"text": "", "attachments": [file]}, attachments=[file["id"]]))
    erased, kept = (bob.find(there, name)["content"]["url"] for name in ("erased.png", "kept.png"))
    bob.send(there, {"msgtype": "m.file", "body": "forwarded.png", "url": kept})
    for seq in (site.find("media", "forwarded.png")["seq"], seqs[0]):
        site.ok("erase", room="media", seq=seq)

    def use_token(token):
        (site.bridge.folder / "admin.token").touch(0o600)
        (site.bridge.folder / "admin.token").write_text(token)
        assert "reloaded" in site.bridge.reload()

    def status_of(uri):
        url = f"{site.homeserver.url}/_matrix/client/v1/media/download/{uri.removeprefix('mxc://')}"
        return transfer(url, headers={"Authorization": f"Bearer {bob.token}"})[0]

    config = site.bridge.config
    config.write_text(config.read_text().replace("[matrix]", '[matrix]\nadmin_token_file = "admin.token"'))
    use_token(bob.token)
    assert wait_until("it is refused", lambda: owed(site)["error"])["code"] == 21023
    assert (owed(site)["files"], status_of(erased)) == (1, 200)

    use_token(admin_token)
    wait_until("it is deleted", lambda: not owed(site)["files"])
    assert (status_of(erased), status_of(kept)) == (404, 200)


def test_a_quota_blocks_the_link_and_the_backlog_crosses_later(site):
    there, admin = adopted(site, "full")
    regretted = admin.say(there, "regretted")
    site.find("full", "regretted")
    site.ok("room_open", room="log")
    site.edit_all(lambda text: text + "\n[tenants.default]\nquota_percent = 1\n")
    replies = (site.backend.call("publish", room="log", body="x" * 16_000) for _ in range(2_000))
    assert any(it.get("error", {}).get("code") == 11016 for it in replies)

    for text in ("one", "two"):
        admin.say(there, text)
    wait_until("the link is blocked", lambda: state_of(site, "full") == 11016)
    admin.redact(there, regretted)
    wait_until("a redaction does not wait", lambda: not texts_by(site, "full", admin))

    site.edit_all(lambda text: text.replace("\nquota_percent = 1\n", "\nquota_percent = 100\n"))
    site.find("full", "two")
    assert admin.texts(there) == texts_by(site, "full", admin) == ["one", "two"]
