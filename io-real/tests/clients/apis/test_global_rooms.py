"""Global rooms between two clusters, over REST and gRPC."""

import types

import grpc
import pytest

from clients import Chat
from relaying import caller, carry, merged, settings
from servers import NO_RATE_LIMITS, Node, wait_until
from transports import Grpc, Refused, Rest


def region(folder, *names):
    with Node(folder, NO_RATE_LIMITS | settings(*names)) as node:
        token = node.mint("relay", "--relay")
        it = types.SimpleNamespace(node=node, call=caller(node, token), rest=Rest(node, token), grpc=Grpc(node, token))
        wait_until("it has the feature", lambda: "global" in it.call("status").get("features", []))
        yield it


@pytest.fixture(scope="module")
def eu(tmp_path_factory):
    yield from region(tmp_path_factory.mktemp("eu"), "eu", "us")


@pytest.fixture(scope="module")
def us(tmp_path_factory):
    yield from region(tmp_path_factory.mktemp("us"), "us", "eu")


@pytest.fixture
def room(request, eu, us):
    """A room that both regions have."""
    name = request.node.name
    eu.rest("POST", "/rooms", {"room": name, "kind": "open", "regions": ["eu", "us"]})
    assert carry(eu.call, us.call, name) == 1
    return name


def refusal(rest, *request, **headers):
    status, _, reply = rest.request(*request, **headers)
    return status, reply.get("error", {}).get("name")


def batches(eu, us, room, *bodies):
    """An export for each new message."""
    export = f"/rooms/{room}/peers/us/export"
    last = us.rest("POST", f"/rooms/{room}/imports", {"batch": eu.rest("GET", export)["batch"]})
    for body in bodies:
        eu.rest.publish(room, body, body)
        last = eu.rest("GET", f"{export}?after={last['position']}")
        yield {"batch": last["batch"]}


def test_rest_carries_an_entry_and_a_confirmation_ends_the_lag(eu, us, room):
    [batch] = batches(eu, us, room, "hello")
    heads = {item["room"]: item.get("head") for item in eu.rest("GET", "/changes?global=true")["items"]}
    imported = us.rest("POST", f"/rooms/{room}/imports", batch)
    assert (heads[room], imported["imported"], eu.rest("GET", f"/rooms/{room}")["peers"][0]["lag"]) == ("2", 1, 1)
    eu.rest("PUT", f"/rooms/{room}/peers/us/position", {"position": imported["position"]})
    assert eu.rest("GET", f"/rooms/{room}")["peers"] == [{"region": "us", "lag": 0, "lag_ms": 0}]
    entry = us.rest("GET", f"/rooms/{room}/messages")["messages"][1]
    assert (entry["body"], entry["origin"]["region"], entry["origin"]["id"]) == ("hello", "eu", entry["key"])


def test_grpc_carries_a_room_with_the_largest_bodies(eu, us):
    room, body, position = "large", "x" * 16_000, None
    eu.grpc.call("RoomCreate", room=room, regions=["eu", "us"])
    for number in range(5):
        eu.grpc.publish(room, body, str(number))
    while batch := eu.grpc.call("Export", room=room, to="us", after=position).batch:
        position = us.grpc.call("Import", room=room, batch=batch).position
    eu.grpc.call("Confirm", room=room, to="us", position=position)
    info = eu.grpc.call("RoomInfo", room=room)
    assert (info.region, info.home, [(it.region, it.lag) for it in info.peers]) == ("eu", "eu", [("us", 0)])
    page = us.grpc.call("History", room=room, order="merged", after=5).messages
    assert [(it.origin.region, it.origin.seq, it.body) for it in page] == [("eu", 6, f'"{body}"')]
    assert (room, 6) in [(it.room, it.head) for it in us.grpc.call("Changes", **{"global": True}).items]


def test_a_long_name_counts_toward_the_body(eu, us, room):
    path, body = f"/rooms/{room}/messages", "x" * (16_384 - len('""') - 20)
    assert refusal(eu.rest, "POST", path, {"body": body, "as": "a" * 101}) == (413, "body_too_large")
    eu.rest("POST", path, {"body": body, "as": "a" * 100})
    assert carry(eu.call, us.call, room) == 1


def test_only_a_relay_that_acts_as_itself_may_carry(eu, us, room):
    [batch] = batches(eu, us, room, "hello")
    position = eu.call("import", room=room, batch=us.call("export", room=room, to="eu")["batch"])["position"]
    export = ("GET", f"/rooms/{room}/peers/eu/export")
    confirm = ("PUT", f"/rooms/{room}/peers/eu/position", {"position": position})
    others = [Rest(us.node, us.node.mint("x", *it)) for it in ([], ["--server"], ["--relay", "--cap=*=read,write"])]
    for request in [export, ("POST", f"/rooms/{room}/imports", batch), confirm]:
        assert {refusal(other, *request) for other in others} == {(403, "forbidden")}
        assert refusal(us.rest, *request, TigerChat_As="ada") == (403, "forbidden")
    assert refusal(Rest(us.node, us.node.mint("x", "--relay", "--cap=*=manage")), *export) == (403, "forbidden")
    assert merged(us.call, room) == []


def test_a_damaged_misplaced_or_replayed_batch_changes_nothing(eu, us, room):
    path, (first, second) = f"/rooms/{room}/imports", batches(eu, us, room, "one", "two")
    text = first["batch"]
    changed = [text[:at] + "AB"[text[at] == "A"] + text[at + 1 :] for at in range(0, len(text) - 1, 7)]
    for damaged in ["🐯", "AAAA", text[:-4], text + "AAAA", *changed]:
        assert refusal(us.rest, "POST", path, {"batch": damaged}) == (400, "batch_invalid")
    assert refusal(us.rest, "POST", "/rooms/other/imports", first) == (400, "batch_invalid")
    assert refusal(eu.rest, "POST", path, first) == (400, "batch_invalid")
    assert refusal(us.rest, "POST", path, second) == (409, "import_misplaced")
    assert merged(us.call, room) == []
    for batch in (first, second):
        us.rest("POST", path, batch)
        assert refusal(us.rest, "POST", path, first) == (409, "import_replayed")
    assert [body for _, body in merged(us.call, room)] == ["one", "two"]


def test_a_refusal_names_the_home(us, room):
    status, _, reply = us.rest.request("PATCH", f"/rooms/{room}", {"title": "Ours"})
    assert (status, reply["error"]["name"], reply["error"]["home"]) == (409, "not_home", "eu")
    with pytest.raises(Refused) as refused:
        us.grpc.call("RoomDelete", room=room)
    error = refused.value.args[1]
    assert error.code() == grpc.StatusCode.FAILED_PRECONDITION
    assert dict(error.trailing_metadata())["tigerchat-home"] == "eu"


def test_a_detached_home_is_replaced_and_refuses_writes(eu, us, room):
    us.rest("PATCH", f"/rooms/{room}", {"detach": "eu", "home": "us"})
    us.rest("PUT", f"/rooms/{room}/members/ada")
    eu.call("import", room=room, batch=us.call("export", room=room, to="eu")["batch"])
    assert eu.rest("GET", f"/rooms/{room}")["detached"]
    assert refusal(eu.rest, "POST", f"/rooms/{room}/messages", {"body": 1}) == (409, "region_detached")


def test_links_follow_the_merged_order(eu, us, room):
    for number, writer in enumerate([eu, us] * 3):
        writer.rest.publish(room, number, str(number))
    carry(eu.call, us.call, room)

    def follow(query):
        while query:
            _, headers, page = us.rest.request("GET", f"/rooms/{room}/messages{query}")
            yield from (it["body"] for it in page["messages"] if it["kind"] == 1)
            query = headers.get("link", "").partition(">")[0][1:]

    assert list(follow("?from=2")) == [1, 3, 5, 0, 2, 4]
    page = us.rest("GET", f"/rooms/{room}/history?order=merged&after=2")["history"]["messages"]
    assert [it["body"] for it in page] == [2, 3, 4, 5]
    for query in ("?order=merged&limit=2", "?order=merged&limit=2&current=true"):
        assert list(follow(query)) == [4, 5, 2, 3, 0, 1]
        for start in ("from=1", "after=1", "since_time=1"):
            assert list(follow(f"{query}&{start}")) == [0, 1, 2, 3, 4, 5]
        between = follow(f"{query}&since_time=1&until_time={page[-1]['origin']['stamp']}")
        assert list(dict.fromkeys(between)) == [0, 1, 2, 3, 4]


def test_a_reload_applies_the_regions(serve):
    node, request = serve(), {"room": "world", "regions": ["eu", "us"]}
    with pytest.raises(Refused, match="region_invalid"):
        caller(node)("room_create", **request)
    node.configure('[global_rooms]\nregion = "eu"\npeers = ["us"]\n')
    assert "next start" not in node.reload()
    assert caller(node)("room_create", **request)["head"] == "1"


def test_a_webhook_of_dev_has_the_origin(eu, room, dev, receiver, tmp_path):
    hooks, secret = receiver(), tmp_path / "secret"
    secret.write_text(hooks.secret)
    secret.chmod(0o600)
    flags = [f"--webhook=http://127.0.0.1:{hooks.port}/", f"--webhook-secret={secret}"]
    other = caller(dev("--global-region=us", "--global-peer=eu", "--global-peer=ap", *flags), "demo-relay:relay")
    assert sorted(other("status")["peers"]) == ["ap", "eu"]
    wait_until("the webhook has begun", lambda: other("publish", room="general", body=1) and hooks.accepted)
    eu.rest.publish(room, "far", "far")
    carry(eu.call, other, room)
    other("publish", room=room, body="near")
    origins = [data["event"]["origin"] for data in hooks.wait_for(room, 3)]
    assert [it["region"] for it in origins] == ["eu", "eu", "us"]
    assert origins[1]["id"] == merged(eu.call, room)[0][0]


def test_totals_count_a_reaction_from_both_regions_once(eu, us, room):
    def connect(region, user):
        client = Chat(f"ws://localhost:{region.node.port}/v1/ws", region.node.mint(user))
        assert "room_info" in client.call("room_info", room=room, consistency="linearizable")
        return client

    def react(client, **more):
        assert "react" in client.call("react", room=room, seq=2, emoji="a", **more)

    def totals_in_us():
        carry(eu.call, us.call, room)
        head = us.call("room_info", room=room, consistency="linearizable")["head"]
        while (summary := reader.push("summary"))["counted"] != head:
            pass
        return summary["messages"][0]["reactions"]

    eu.rest.publish(room, "hello", "totals")
    carry(eu.call, us.call, room)
    reader = connect(us, "reader")
    assert "subscribe" in reader.call("subscribe", room=room, reactions="counts")

    ada = connect(eu, "ada")
    for client in (ada, connect(us, "ada"), connect(eu, "bob")):
        react(client)
    assert totals_in_us() == [{"emoji": "a", "count": 2}]

    carry(us.call, eu.call, room)
    react(ada, remove=True)
    assert totals_in_us() == [{"emoji": "a", "count": 1}]
