"""Webhooks, checked with the `standardwebhooks` package."""

import re
import subprocess
import threading

from receiver import new_secret
from servers import BINARY, NO_RATE_LIMITS, PATIENCE, wait_until
from transports import Json, Rest


def sequences(deliveries):
    return [int(data["event"]["seq"]) for data in deliveries]


def test_every_event_arrives_although_the_receiver_stops_and_the_sender_dies(cluster, receiver):
    hooks, rooms = receiver(), [f"r{number}" for number in range(20)]
    nodes = cluster(NO_RATE_LIMITS, hooks.register)
    sender = nodes.the_one("webhook_is_sender")
    other = next(node for node in nodes.nodes if node is not sender)
    ada = Rest(other, other.mint("ada"))

    def publish(count):
        batch, key = {"messages": [{"room": room, "body": "x" * 500} for room in rooms] * count}, new_secret()
        wait_until(
            "it is committed",
            lambda: ada.request("POST", "/messages", batch, Idempotency_Key=key)[2].get("failed") == 0,
        )

    for at, room in enumerate(rooms):
        # The shard knows the time of the last message only in rooms with members.
        ada("POST", "/rooms", {"room": room}) if at % 2 else ada("PUT", f"/rooms/{room}")
    publish(2)
    for at, room in enumerate(rooms):
        hooks.wait_for(room, 2 + at % 2)
    hooks.stop()
    publish(5)
    wait_until("the sender is behind", lambda: sender.metric("webhook_lag_seconds") > 1)
    assert "18014 webhook_failed" in sender.log.read_text()
    sender.process.kill()
    publish(5)
    hooks.start()
    publish(1)
    for at, room in enumerate(rooms):
        assert sequences(hooks.wait_for(room, 13 + at % 2)) == list(range(1, 14 + at % 2))
    assert nodes.the_one("webhook_is_sender") is not sender
    assert all(hooks.secret not in node.log.read_text() for node in nodes.nodes)


def test_a_new_webhook_gets_its_tenants_chosen_events_with_the_offline_members(serve, receiver):
    node, hooks = serve(), receiver()
    ada = Rest(node, node.tokens["ada"])
    ada("PUT", "/rooms/earlier")
    ada.publish("earlier", "from before the webhook", "key")
    hooks.register(node, 'events = ["message.created", "member.changed", "message.erased"]\n')
    node.configure("[tenants.other]\nid = 2\ntokens_file = 'others'\n", others="")
    printed = subprocess.check_output([BINARY, "token", "ada", "--append-to", node.folder / "others"], text=True)
    assert "reloaded" in node.reload()
    stranger = Rest(node, printed.split()[1])
    stranger("PUT", "/rooms/earlier")
    stranger.publish("earlier", "of another tenant", "key")

    ada("POST", "/rooms", {"room": "team", "members": ["bob", "cy"]})
    bob = Json(node, node.tokens["bob"])
    bob.call("subscribe", room="team")
    wait_until("bob is present", lambda: ada("GET", "/rooms/team/presence")["users"] == ["bob"])
    ada.publish("team", "one", "one")
    hooks.wait_for("team", 1)
    bob.close()
    wait_until("bob has left", lambda: ada("GET", "/rooms/team/presence")["users"] == [])
    ada("DELETE", "/rooms/team/members/cy")
    ada("PUT", "/rooms/team/messages/2/reactions/x")
    ada.publish("team", "two", "two")
    ada("DELETE", "/rooms/team/messages/2")
    assert [(data["type"], data.get("offline"), data["event"]["body"]) for data in hooks.wait_for("team", 4)] == [
        ("message.created", ["cy"], "one"),
        ("member.changed", None, {"user": "cy", "role": "none"}),
        ("message.created", ["bob"], "two"),
        ("message.erased", None, {"erased": "2"}),
    ]
    assert {event["data"]["room"] for _, event in hooks.attempts} == {"team"}


def test_a_failing_or_hanging_room_delays_neither_commits_nor_other_rooms(serve, receiver):
    node, hooks, repaired = serve(), receiver(), threading.Event()

    def answer(event):
        if event["data"]["room"] == "hangs":
            repaired.wait(PATIENCE)
        is_refused = event["data"]["room"] == "fails" and not repaired.is_set()
        return (302, {"Location": f"http://127.0.0.1:{hooks.port}/"}) if is_refused else (200, {})

    hooks.answer = answer
    hooks.register(node)
    # The receiver knows only the second secret.
    node.configure("", secret=f"\ufeff{new_secret()}\r\n\t{hooks.secret}\r\n")
    assert "reloaded" in node.reload()
    ada = Rest(node, node.tokens["ada"])
    for room in ("hangs", "fails", "works"):
        ada("PUT", f"/rooms/{room}")
        assert [ada.publish(room, number, f"{room}{number}") for number in range(3)] == [1, 2, 3]
    assert sequences(hooks.wait_for("works", 3)) == [1, 2, 3]

    def attempts():
        return [
            (name, event["data"]["event"]["seq"]) for name, event in hooks.attempts if event["data"]["room"] == "fails"
        ]

    wait_until("it has tried again", lambda: len(attempts()) >= 3)
    assert {seq for _, seq in attempts()} == {"1"} and len(set(attempts())) == 1
    repaired.set()
    assert [sequences(hooks.wait_for(room, 3)) for room in ("hangs", "fails")] == [[1, 2, 3]] * 2


def test_a_wrong_setting_is_refused_without_showing_a_secret(serve):
    node, secret = serve(), new_secret()
    config = node.folder / "tigerchat.toml"
    original, url = config.read_text(), 'url = "https://localhost:1/"\n'
    for settings, text, expected in [
        ('url = "http://backend.invalid/"\n', secret, "18005 .*allow_http"),
        ('url = "https://user:hunter2@localhost/"\n', secret, "18003 .*without a password"),
        (url + 'events = ["message"]\n', secret, "18003 .*message.created"),
        (url + 'issuer = "a"\n', secret, "18002"),
        ("", secret, "18004 .*url is required"),
        (url, secret[:-9], "18013 .*24 to 64 bytes"),
        (url, "", "18013"),
    ]:
        config.write_text(original)
        node.configure(f'[tenants.default.webhooks.a]\nsecret_file = "secret"\n{settings}', secret=text)
        done = subprocess.run([BINARY, "check-config", "--config", config], capture_output=True, text=True)
        assert done.returncode != 0 and re.search(expected, done.stderr), done.stderr
        assert secret[6:20] not in done.stderr and "hunter2" not in done.stderr
