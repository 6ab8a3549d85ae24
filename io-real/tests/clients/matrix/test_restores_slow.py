"""The bridge with an older or lost database, and with a restored Synapse that has its default rate limits."""

import re
import shutil

import pytest

from bridges import Bridge, Bridged
from homeservers import Synapse, User
from servers import wait_until
from test_bridge import linked, membership, new_user, publish


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("restores")
    synapse = Synapse(folder / "synapse", offset=25)
    for name in [it for it in synapse.settings if it.startswith("rc_") and it != "rc_registration"]:
        del synapse.settings[name]
    with Bridged(folder, synapse) as site:
        yield site.begin()


def bot_of(site):
    token = re.search(r"as_token\W+([\w-]+)", (site.bridge.folder / "registration.yaml").read_text())[1]
    return User(site.homeserver.url, site.bot, token)


def add_member(site, room, there):
    user = new_user(site)
    site.ok("member_set", room=room, user=user.id)
    wait_until("the user is invited", lambda: membership(bot_of(site), there, user.id) == "invite")
    user.join(there)
    return user


def texts_of(site, room):
    bodies = [it.get("body") for it in site.entries(room) if it["kind"] == 1]
    return [it and it["text"] for it in bodies if not (it and it.get("bridge"))]


@pytest.mark.parametrize("room", ["older", "lost"])
def test_a_database_is_rebuilt_and_nothing_is_removed_or_repeated(site, tmp_path, room):
    there, bob = linked(site, room)
    mia = add_member(site, room, there)
    data = site.bridge.folder / "data"
    site.bridge.kill()
    shutil.copytree(data, tmp_path / "copy", ignore=shutil.ignore_patterns("*.sock"))
    site.bridge.start()

    of_ada = publish(site, room, {"text": "of ada"})
    bob.find(there, "of ada")
    of_bob = bob.say(there, "of bob")
    mia.say(there, "of mia")
    mia.ok("POST", ["rooms", there, "leave"], {})
    wait_until("she has left", lambda: mia.id not in site.roles(room))
    site.ok("member_set", room=room, user=mia.id)
    wait_until("she is invited again", lambda: membership(bob, there, mia.id) == "invite")

    site.bridge.kill()
    shutil.rmtree(data)
    if room == "older":
        shutil.copytree(tmp_path / "copy", data)
    bob.say(there, "meanwhile")
    site.bridge.start()
    site.find(room, "meanwhile")
    publish(site, room, {"text": "afterwards"})
    bob.find(there, "afterwards")
    assert bob.texts(there) == texts_of(site, room) == ["of ada", "of bob", "of mia", "meanwhile", "afterwards"]
    assert mia.id in site.roles(room) and "21025" in site.bridge.log.read_text()
    assert not [it for it in bob.events(there) if it["type"] == "m.room.redaction"]

    site.ok("erase", room=room, seq=of_ada)
    site.ok("erase", room=room, seq=site.find(room, "of mia")["seq"])
    bob.redact(there, of_bob)
    wait_until("Matrix has the erasures", lambda: bob.texts(there) == ["meanwhile", "afterwards"])
    wait_until("TigerChat has the redaction", lambda: "of bob" not in texts_of(site, room))


def copy_while_stopped(synapse, source, target):
    synapse.process.kill()
    synapse.process.wait()
    for file in target.glob("synapse.db*"):
        file.unlink()
    for file in source.glob("synapse.db*"):
        shutil.copy(file, target)
    synapse.spawn().wait()


def test_a_restored_homeserver_gets_removals_erasures_and_deletions_again(site, tmp_path):
    bot, synapse = bot_of(site), site.homeserver
    there, bob = linked(site, "restored")
    mia = add_member(site, "restored", there)
    erased = publish(site, "restored", "a secret")
    bob.find(there, "a secret")
    doomed, zed = linked(site, "doomed")
    publish(site, "doomed", "deleted with its room")
    zed.find(doomed, "deleted with its room")
    copy_while_stopped(synapse, synapse.folder, tmp_path)

    site.ok("member_remove", room="restored", user=mia.id)
    site.ok("erase", room="restored", seq=erased)
    publish(site, "restored", "missing")
    bob.find(there, "missing")
    site.ok("room_delete", room="doomed")
    wait_until("the link has ended", lambda: "doomed" not in site.bridge.links())
    copy_while_stopped(synapse, tmp_path, synapse.folder)

    publish(site, "restored", "afterwards")
    bob.find(there, "afterwards")
    assert bob.texts(there) == ["afterwards"] and "afterwards" not in mia.texts(there)
    assert membership(bot, there, mia.id) == "leave" and "21026" in site.bridge.log.read_text()
    bob.find(there, "has lost some events")
    bob.say(there, "an answer")
    site.find("restored", "an answer")
    wait_until("the deletion is repeated", lambda: membership(zed, doomed, zed.id) == "leave")
    assert not zed.texts(doomed)


def test_a_bridge_stops_when_another_starts_with_its_registration(site, tmp_path):
    there, bob = linked(site, "twice")
    second = Bridge(tmp_path / "second")
    shutil.copytree(site.bridge.folder, second.folder, ignore=shutil.ignore_patterns("data", "*.log"))
    second.config.write_text(second.config.read_text().replace(f":{site.bridge.port}", f":{second.port}"))
    second.spawn()
    with second:
        wait_until("the first has stopped", lambda: "21016" in site.bridge.log.read_text())
        publish(site, "twice", "just once")
        bob.find(there, "just once")
        assert not site.bridge.admin("/readyz")

    site.bridge.kill()
    site.bridge.start()
    publish(site, "twice", "afterwards")
    bob.find(there, "afterwards")
    assert bob.texts(there) == ["just once", "afterwards"]


def test_a_new_database_is_not_ready_if_an_earlier_release_has_made_the_links(site, tmp_path):
    linked(site, "volume")
    data = site.bridge.folder / "data"
    site.bridge.kill()
    data.rename(tmp_path / "aside")
    bot_of(site).ok("PUT", ["user", site.bot, "account_data", "tigerchat.bridge"], {"has_linked": True})
    site.bridge.spawn()
    wait_until("it has noticed", lambda: "21018" in site.bridge.log.read_text())
    assert not site.bridge.admin("/readyz") and "is mounted" in site.bridge.run("check", code=1)

    site.bridge.kill()
    shutil.rmtree(data)
    (tmp_path / "aside").rename(data)
    site.bridge.start()
