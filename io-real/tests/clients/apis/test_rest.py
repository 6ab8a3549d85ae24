"""The REST API and server-sent events."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from clients import node_script
from servers import NO_RATE_LIMITS, PATIENCE, wait_until
from transports import Json, Refused, Rest


def outcome(response):
    status, _, body = response
    return status, body.get("error", {}).get("name")


def pages(rest, path, query):
    while query:
        _, headers, page = rest.request("GET", path + query)
        yield page
        query = re.fullmatch(r'<(.*)>; rel="next"', headers["link"])[1] if "link" in headers else None


def test_a_rooms_life_has_conventional_status_codes(dev):
    node = dev()
    ada, bob, backend = (Rest(node, token) for token in ("demo:ada", "demo:bob", "demo-server:backend"))
    status, headers, _ = ada.request("POST", "/rooms", {"room": "team", "title": "Team"})
    assert (status, headers["location"]) == (201, "rooms/team")
    messages, hello = "/rooms/team/messages", {"body": {"text": "hello"}}
    for client, request, headers, expected in [
        (ada, ("POST", "/rooms", {"room": "team"}), {}, (409, "room_exists")),
        (ada, ("POST", messages, hello), {"Idempotency_Key": "one"}, (201, None)),
        (ada, ("POST", messages, hello), {"Idempotency_Key": '"one"'}, (200, None)),
        (ada, ("POST", messages, {"body": 2}), {"Idempotency_Key": "one"}, (409, "key_conflict")),
        (ada, ("POST", messages, {"body": 2, "room": "general"}), {}, (400, "malformed")),
        (ada, ("POST", messages, b"{"), {}, (400, "malformed")),
        (ada, ("POST", messages, b'{"body":' + b"[" * 30_000 + b"]" * 30_000 + b"}"), {}, (400, "body_unfit")),
        (ada, ("POST", messages, hello), {"TigerChat_As": "bob"}, (403, "forbidden")),
        (ada, ("PUT", messages), {}, (405, "method_not_allowed")),
        (Rest(node, "wrong"), ("GET", messages), {}, (401, "unauthenticated")),
        (bob, ("GET", messages), {}, (403, "not_member")),
        (backend, ("GET", messages), {"TigerChat_As": "bob"}, (403, "not_member")),
        (backend, ("GET", messages + "?as=bob"), {}, (403, "not_member")),
        (backend, ("GET", "/rooms/team/history?as=bob"), {}, (200, "not_member")),
        (ada, ("PUT", "/rooms/team/members/bob"), {}, (200, None)),
        (ada, ("PATCH", "/rooms/team", {"slow_mode": 3600}), {}, (200, None)),
        (bob, ("POST", messages, hello), {}, (201, None)),
        (bob, ("POST", messages, hello), {}, (429, "slow_mode")),
        (ada, ("PATCH", messages + "/2", {"body": "edited"}), {}, (200, None)),
        (bob, ("PUT", messages + "/2/reactions/%F0%9F%91%8D"), {}, (200, None)),
        (ada, ("DELETE", messages + "/5"), {}, (200, None)),
        (ada, ("DELETE", messages + "/99"), {}, (404, "position_ahead")),
        (ada, ("POST", "/revocations", {"user": "bob"}), {}, (403, "forbidden")),
        (backend, ("POST", "/revocations", {"user": "cy"}), {}, (200, None)),
    ]:
        assert outcome(client.request(*request, **headers)) == expected, request[:2]
    assert 3500 < int(bob.request("POST", messages, hello)[1]["retry-after"]) <= 3600
    edited, erased = bob("GET", messages + "?current=true")["messages"]
    assert (edited["body"], edited["reactions"][0]["emoji"], erased["erased"]) == ("edited", "👍", True)
    assert ada("GET", "/inbox")["unread"] == 0, "the only message of another user is erased"
    backend("POST", messages, hello)
    assert (ada("GET", "/inbox")["unread"], ada("PUT", "/rooms/team/read-marker")["unread"]) == (1, 0)
    ada("DELETE", "/rooms/team")
    assert outcome(ada.request("GET", "/rooms/team")) == (404, "room_unknown")


def test_links_lead_through_every_item_once(dev):
    node = dev()
    ada, names = Rest(node, "demo:ada"), ["ada", "b&o=b", "zoë", "虎"]
    for number in range(5):
        ada("POST", "/rooms", {"room": f"r{number}", "members": names})
    ada("POST", "/messages", {"messages": [{"room": "r0", "body": number} for number in range(9)]})
    assert [it["user"] for page in pages(ada, "/rooms/r0/members", "?limit=1") for it in page["members"]] == names
    inbox = [it["room"] for page in pages(ada, "/inbox", "?limit=2") for it in page["rooms"]]
    assert inbox == ["r0", "r4", "r3", "r2", "r1"]
    for query, expected in [
        ("?limit=4", [[7, 8, 9, 10], [3, 4, 5, 6], [1, 2]]),
        ("?from=5&limit=4", [[5, 6, 7, 8], [9, 10]]),
    ]:
        assert [
            [int(it["seq"]) for it in page["messages"]] for page in pages(ada, "/rooms/r0/messages", query)
        ] == expected
    present = [Json(node, f"demo:{name}") for name in names]
    for client in present:
        client.call("subscribe", room="r0")
    wait_until("all are present", lambda: ada("GET", "/rooms/r0/presence")["users"] == names)
    assert [page["users"] for page in pages(ada, "/rooms/r0/presence", "?limit=3")] == [names[:3], names[3:]]


def test_a_repeated_batch_adds_only_what_failed(dev):
    node = dev()
    backend = Rest(node, "demo-server:backend")
    messages = [{"room": "general", "as": "ada", "body": number} for number in range(499)] + [
        {"room": "late", "body": 0}
    ]
    first = backend("POST", "/messages", {"messages": messages}, Idempotency_Key="import")
    assert (first["failed"], [it["status"] for it in first["results"]]) == (1, [201] * 499 + [404])
    assert [int(it["result"]["seq"]) for it in first["results"][:-1]] == list(range(1, 500))
    backend("PUT", "/rooms/late")
    again = backend("POST", "/messages", {"messages": messages}, Idempotency_Key="import")
    assert [it["status"] for it in again["results"]] == [200] * 499 + [201]
    assert backend("GET", "/rooms/general/messages?limit=1")["messages"][0]["author"] == "ada"
    for body in [{"messages": messages + messages}, {"messages": []}, {"messages": messages[:1], "as": "bob"}]:
        assert outcome(backend.request("POST", "/messages", body)) == (400, "malformed")
    assert outcome(Rest(node, "wrong").request("POST", "/messages", {"messages": messages})) == (401, "unauthenticated")


@pytest.mark.slow
def test_schemathesis_finds_no_response_that_the_document_lacks(serve, seaweed, tmp_path):
    node = serve(NO_RATE_LIMITS)
    seaweed.bucket().configure(node)
    node.reload()
    url, token = f"http://127.0.0.1:{node.port}", node.mint("backend", "--server")
    Rest(node, token)("POST", "/rooms", {"room": "general", "members": ["ada"]})
    Rest(node, token).publish("general", "text", "key")
    checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_headers_conformance"
    checks += ",response_schema_conformance,ignored_auth,unsupported_method"
    # A stream of events has no end to wait for.
    options = ["--checks", checks, "--exclude-operation-id", "events", "--max-examples", "8", "--seed", "1"]
    # The tests of the search service compare its replies with the document.
    options += ["--exclude-operation-id", "search"]
    command = [Path(sys.executable).with_name("schemathesis"), "run", f"{url}/v1/openapi.json", "--url", url, *options]
    command += ["--phases", "examples,fuzzing"]
    # A read waits for its floor, and a random one is never reached.
    (tmp_path / "schemathesis.toml").write_text(
        f'headers = {{ Authorization = "Bearer {token}" }}\n[parameters]\nfloors = "1:1"\n"path.seq" = "2"\n'
    )
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=2 * PATIENCE, check=False)
    assert done.returncode == 0, done.stdout
    selected = re.search(r"(\d+) selected / (\d+) total", done.stdout)
    assert selected and f"Tested: {int(selected[2]) - 2}\n" in done.stdout, done.stdout


def until(events, name):
    return next(event for event in events if event.get("event") == name)


def test_a_stream_resumes_from_its_first_id_and_ends_with_its_access(serve):
    node = serve(NO_RATE_LIMITS | {"edge.ping_interval": "1s"})
    ada, path = Rest(node, node.tokens["ada"]), "/rooms/team/events"
    ada("POST", "/rooms", {"room": "team", "members": ["bob"]})
    bob = Rest(node, node.tokens["bob"])
    events = bob.events(path)
    position = until(events, "subscribe")["id"]
    wait_until("bob is present", lambda: ada("GET", "/rooms/team/presence")["users"] == ["bob"])
    assert any(event == {":": ""} for event in events), "a heartbeat"
    events.close()

    ada("POST", "/rooms/team/messages", b'{"body":[\n\n1,\r\n2]}')
    events = Rest(node, node.tokens["bob"]).events(path + "?last=0", **{"Last-Event-ID": position})
    assert until(events, "subscribe")["id"] == position
    assert json.loads(until(events, None)["data"])["body"] == [1, 2]
    ada("DELETE", "/rooms/team/members/bob")
    assert json.loads(until(events, "resync")["data"])["name"] == "not_member"
    assert list(events) == []

    seq, epoch, cluster = position.split("-")
    for wrong, code in [
        (f"{seq}-9{epoch}-{cluster}", 14002),
        (f"{seq}-{epoch}-ff", 14008),
        ("99", 14003),
        ("x", 10012),
    ]:
        with pytest.raises(Refused) as refusal:
            Rest(node, node.tokens["ada"]).events(path, **{"Last-Event-ID": wrong})
        assert refusal.value.code == code
    expiring = Rest(node, node.mint("ada", "--lifetime=2s")).events(path)
    assert json.loads(until(expiring, "error")["data"])["name"] == "token_expired"


def test_a_client_that_closes_its_stream_is_absent_before_the_next_heartbeat(serve):
    node = serve({"edge.ping_interval": "5m"})
    ada, bob = Rest(node, node.tokens["ada"]), Rest(node, node.tokens["bob"])
    ada("PUT", "/rooms/lobby")
    events = bob.events("/rooms/lobby/events")
    until(events, "presence")
    del events
    wait_until("bob has left", lambda: ada("GET", "/rooms/lobby/presence")["users"] == [])


def test_chromium_follows_a_room_across_a_token_renewal_without_a_token_in_the_url(serve):
    node = serve()
    Rest(node, node.tokens["ada"])("PUT", "/rooms/general")
    tokens = {"first": node.mint("bob"), "server": node.mint("backend", "--server"), "next": node.tokens["bob"]}
    seen = node_script("apis/event_source.js", url=f"http://127.0.0.1:{node.port}", **tokens)
    assert seen == {"bodies": ["before", "between", "after"], "connects": 2, "otherOrigin": 401, "otherRoute": 401}
