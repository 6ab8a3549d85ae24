"""Webhooks, checked with the `standardwebhooks` package."""

import json
import re
import subprocess
import threading
import time
from email.utils import formatdate

import pytest

from receiver import Receiver, new_secret
from servers import BINARY, NO_RATE_LIMITS, PATIENCE, Node, wait_until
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
        (url + 'headers_file = "secret"\n', secret, "18013 .*header 1: expected `Name: value`"),
        (url + 'headers_file = "secret"\n', "A: b\nWebhook-Id: hunter2", "18013 .*header 2: the sender controls"),
    ]:
        config.write_text(original)
        node.configure(f'[tenants.default.webhooks.a]\nsecret_file = "secret"\n{settings}', secret=text)
        done = subprocess.run([BINARY, "check-config", "--config", config], capture_output=True, text=True, check=False)
        assert done.returncode != 0 and re.search(expected, done.stderr), done.stderr
        assert secret[6:20] not in done.stderr and "hunter2" not in done.stderr


def ctl(node: Node, *arguments: str) -> subprocess.CompletedProcess[str]:
    config = node.folder.parent / "operator/tigerchat.toml"
    command = [BINARY, "ctl", "webhooks", *arguments, "--json", "--yes", "--config", config]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def listed(node: Node, *arguments: str) -> list[tuple[str, str, str, int]]:
    done = ctl(node, *arguments)
    assert done.returncode == 0, done.stderr
    return [(it["room"], it["seq"], it["state"], it["status"]) for it in map(json.loads, done.stdout.splitlines())]


def start_sending(node: Node, hooks: Receiver, more: str = "") -> Rest:
    hooks.register(node, more)
    assert "reloaded" in node.reload()
    wait_until("it sends", lambda: node.metric("webhook_is_sender"))
    ada = Rest(node, node.tokens["ada"])
    ada("PUT", "/rooms/team")
    return ada


@pytest.mark.slow
def test_an_operator_lists_skips_and_replays_a_failed_event_across_a_restart(serve, receiver):
    node, hooks = serve(), receiver()
    hooks.answer = lambda event: (400 if event["data"]["event"]["body"] == "poison" else 204, {})
    ada = start_sending(node, hooks)
    for text in ("one", "poison", "three"):
        ada.publish("team", text, text)
    wait_until("it is listed", lambda: listed(node, "list") == [("team", "2", "failing", 400)])
    wait_until("it is counted", lambda: node.metric("webhook_failing_rooms") == 1)
    status = [BINARY, "ctl", "status", "--config", node.folder.parent / "operator/tigerchat.toml"]
    wait_until(
        "status names it", lambda: b"webhook test of" in subprocess.run(status, capture_output=True, check=False).stdout
    )
    assert re.search(r'18014.*room="?team"? seq=2', node.log.read_text())
    for event in (["test", "team", "3"], ["other", "team", "2"], ["x" * 300, "y" * 300, "2"]):
        assert "18015" in ctl(node, "skip", *event).stderr
    assert listed(node, "skip", "test", "team", "2") == [("team", "2", "skipped", 400)]
    assert sequences(hooks.wait_for("team", 2)) == [1, 3]

    node.process.kill()
    node.process.wait()
    node.start()
    hooks.answer = lambda event: (422 if event["data"]["event"]["body"] == "poison" else 204, {})
    listed(node, "replay", "test", "team", "2")
    wait_until("it has failed again", lambda: listed(node, "list") == [("team", "2", "skipped", 422)])
    wait_until("it is counted", lambda: node.metric("webhook_skipped_events") == 1)
    hooks.answer, before = lambda event: (204, {}), len(hooks.attempts)
    listed(node, "replay", "test", "team", "2")
    wait_until("it has left the list", lambda: listed(node, "list") == [])
    assert sequences(event["data"] for _, event in hooks.attempts[before:]) == [2]
    audit = "".join(path.read_text() for path in node.folder.glob("**/audit/*.jsonl"))
    assert re.findall(r'"webhook-order","room":"team","seq":2,"skip":(\w+)', audit) == ["true", "false", "false"]


@pytest.mark.parametrize("status", [410, 429, 503])
def test_a_reload_ends_the_pause_that_a_receiver_has_caused(serve, receiver, status):
    node, hooks = serve(), receiver()
    headers = {429: {"Retry-After": "900"}, 503: {"Retry-After": formatdate(time.time() + 900, usegmt=True)}}
    hooks.answer = lambda event: (status, headers.get(status, {}))
    start_sending(node, hooks).publish("team", "text", "key")
    wait_until("it pauses", lambda: node.metric("webhook_pause_seconds") > 600)
    wait_until(
        "it is logged", lambda: re.search(f"{'ERROR' if status == 410 else 'WARN'}.*18014", node.log.read_text())
    )
    hooks.answer = lambda event: (204, {})
    assert "reloaded" in node.reload()
    hooks.wait_for("team", 1)
    assert len(hooks.attempts) == 2


@pytest.mark.parametrize("headers", [{}, {"Content-Length": "5"}])
def test_success_does_not_wait_for_the_body(serve, receiver, headers):
    node, hooks, ended = serve(NO_RATE_LIMITS), receiver(), threading.Event()
    hooks.answer, hooks.linger = lambda event: (200, headers), lambda: ended.wait(2 * PATIENCE)
    ada = start_sending(node, hooks, 'timeout = "1m"\n')
    for number in range(40):
        ada.publish("team", number, f"key{number}")
    hooks.wait_for("team", 40)
    ended.set()
    assert len(hooks.attempts) == 40


def test_a_deletion_is_sent_with_the_configured_headers(serve, receiver):
    node, hooks = serve(), receiver()
    node.configure("", headers="# The gateway's.\nAuthorization: Basic aHVudGVyMg==\r\nX-Api-Key:a:b\n")
    ada = start_sending(node, hooks, 'events = ["room.changed", "room.deleted"]\nheaders_file = "headers"\n')
    ada("POST", "/rooms", {"room": "old"})
    epoch = hooks.wait_for("old", 1)[0]["event"]["epoch"]
    ada("DELETE", "/rooms/old")
    assert hooks.wait_for("old", 2)[1] == {"type": "room.deleted", "tenant": "default", "room": "old", "epoch": epoch}
    assert (hooks.headers["Authorization"], hooks.headers["X-Api-Key"]) == ("Basic aHVudGVyMg==", "a:b")
