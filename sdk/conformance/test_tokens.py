"""Tokens, the server-side helpers, and the methods beside publish and subscribe."""

import time

import jwt
import pytest

from checks import assert_received, assert_stored
from cluster import KEYS, token, wait_until


def test_refresh_before_expiry(cluster, proxy, launch, room, user):
    driver, issued = launch(), []
    driver.tokens = lambda: issued.append(token(user, 3600 if issued else 5)) or issued[-1]
    driver.send("connect", edges=proxy.urls)
    driver.subscribe(room)
    expires = jwt.decode(issued[0], options={"verify_signature": False})["exp"]
    wait_until("the first token has expired", lambda: time.time() > expires + 0.2)
    assert_stored(cluster, driver, room, user, driver.publish(room, ["still here"]))
    assert_received(cluster, driver, room)
    assert proxy.params("refresh") == [{"token": issued[1]}]
    assert len(proxy.links) == 1


def test_expiry_while_the_backend_is_away(cluster, proxy, launch, room, user):
    driver, lifetimes = launch(), [3]
    driver.tokens = lambda: token(user, lifetimes.pop()) if lifetimes else None
    driver.send("connect", edges=proxy.urls)
    driver.subscribe(room)
    wait_until("the edge has closed the connection", lambda: proxy.links[0].is_closed)
    assert proxy.links[0].farewells == [10014]
    cluster.publish(room, "missed")
    sent = driver.publish(room, ["waiting"])
    # Under the lock, so that each request is answered exactly once.
    with driver.changed:
        unanswered = len(driver.all("token_request")) - 1
        driver.tokens = lambda: token(user)
    for _ in range(unanswered):
        driver.answer(token(user))
    assert_stored(cluster, driver, room, user, sent)
    assert_received(cluster, driver, room)


def test_revoked_token(cluster, proxy, launch, room, user):
    driver, revoked = launch(), token(user)
    driver.tokens = lambda: revoked
    driver.send("connect", edges=proxy.urls)
    driver.subscribe(room)
    cluster.call("revoke", user=user)
    assert int(driver.expect("state", state="closed")["code"]) == 10015


@pytest.mark.parametrize("algorithm", KEYS)
def test_minted_tokens(cluster, launch, room, user, algorithm):
    driver = launch()

    def mint(**claims):
        return driver.result(driver.start("mint", algorithm=algorithm, key=KEYS[algorithm], ttl=600, **claims))["token"]

    began = time.time()
    reader = mint(user=user, cap={"room-*": ["read"]})
    identity = cluster.call("whoami", bearer=reader)
    assert identity["user"] == user
    assert began + 599 <= int(identity["expires_at"]) / 1000 <= time.time() + 601
    assert cluster.call("history", bearer=reader, room=room)["head"] == "1"
    assert cluster.reply("publish", bearer=reader, room=room, body=1)["error"]["name"] == "forbidden"
    assert cluster.reply("history", bearer=mint(user="zoë" + "e" * 251), room=room)["error"]["name"] == "not_member"
    assert cluster.call("history", bearer=mint(user="zoë", server=True), room=room)["head"] == "1"
    # Only a relay gets far enough to learn that this cluster has no regions.
    for relay, refusal in [(False, "forbidden"), (True, "region_invalid")]:
        reply = cluster.reply("export", mint(user="zoë", server=True, relay=relay), room=room, to="us")
        assert reply["error"]["name"] == refusal


def test_admin(cluster, launch, user):
    driver, room = launch(), f"team-{user}"

    def admin(method, params, bearer=None, **acting):
        url, bearer = f"http://127.0.0.1:{cluster.edges[0].port}", bearer or token("backend", server=True)
        return driver.start("admin", url=url, token=bearer, method=method, params={"room": room, **params}, **acting)

    created = driver.result(admin("room_create", {"members": [user]}))
    assert str(created["epoch"]) == cluster.history(room)[0]["epoch"]
    driver.result(admin("publish", {"body": "hello"}, **{"as": user}))
    assert driver.error(admin("publish", {"body": "hello"}, **{"as": "stranger"})) == (13009, "not_member")
    assert driver.error(admin("room_create", {})) == (13010, "room_exists")
    assert driver.error(admin("room_info", {}, bearer="wrong")) == (10005, "unauthenticated")
    assert [(entry["author"], entry["body"]) for entry in cluster.history(room)[1:]] == [(user, "hello")]


def test_other_methods(cluster, client, user):
    room = f"own-{user}"
    client.call("room_create", room=room, title="Team 🐯")
    client.call("member_set", room=room, user="bob", role="reader")
    seq = str(client.result(*client.publish(room, ["draft"]))["seq"])
    client.call("edit", room=room, seq=seq, body="final")
    client.call("react", room=room, seq=seq, emoji="👍")
    (message,) = client.call("history", room=room, current=True)["messages"]
    assert (message["body"], message["reactions"][0]["emoji"]) == ("final", "👍")
    client.call("erase", room=room, seq=seq)
    client.call("room_update", room=room, title="Renamed")
    client.call("member_remove", room=room, user="bob")
    assert [entry["kind"] for entry in cluster.history(room)] == [6, 5, 1, 3, 4, 2, 6, 5]
    assert client.call("room_info", room=room)["title"] == "Renamed"
    assert [member["user"] for member in client.call("members", room=room)["members"]] == [user]
    assert [item["room"] for item in client.call("rooms")["rooms"]] == [room]
    assert len(client.call("receipt", room=room, seq=seq)["signatures"]) == 2
    assert int(client.call("read", room=room)["unread"]) == 0
    assert client.call("direct_open", users=["bob"])["room"].startswith("@")
    assert client.call("whoami")["user"] == user
    client.subscribe(room)
    client.call("signal", room=room, body={"typing": True})
    wait_until("the user is present", lambda: client.call("presence", room=room)["users"] == [user])
    failing = client.start("call", method="history", params={"room": room, "from": "99"})
    assert client.error(failing) == (14003, "position_ahead")


@pytest.mark.parametrize("user", ["ë" * 127 + "a"], ids=["255 bytes"])
def test_longest_name(cluster, proxy, launch, room, user):
    driver = launch()
    driver.send("connect", edges=proxy.urls, verify=True)
    driver.subscribe(room)
    assert_stored(cluster, driver, room, user, driver.publish(room, ["hello"]))
    assert_received(cluster, driver, room)
