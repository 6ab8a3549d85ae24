"""What holds for all transports alike."""

import contextlib
import itertools
import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from clients import ADA
from measure import resident_kib
from servers import NO_RATE_LIMITS, PATIENCE, wait_until
from transports import LOST, PUBLISHERS, SUBSCRIBERS, Grpc, Json, Quic, Refused, Rest

H3_EXCESSIVE_LOAD = 0x107
HTTP3 = {"http.http3": "true", **NO_RATE_LIMITS}
TEMPORARY = {11004, 12001, 12002, 12003, 12004, 12006}


def with_failover(kind, nodes, token, work):
    """Runs `work` with a client of one node after the other, until it returns true."""
    deadline = time.monotonic() + 2 * PATIENCE
    # A QUIC client learns of a dead server only by its silence.
    options = {"idle_timeout": 3} if kind is Quic else {}
    for node in itertools.cycle(nodes):
        assert time.monotonic() < deadline, kind
        try:
            with contextlib.suppress(*LOST), contextlib.closing(kind(node, token, **options)) as client:
                if work(client):
                    return
        except Refused as refusal:
            assert refusal.code in TEMPORARY


def test_all_transports_see_one_sequence_across_the_loss_of_the_primary(cluster, receiver):
    hooks, each = receiver(), 40
    nodes = cluster(HTTP3, hooks.register)
    primary = nodes.the_one("replica_is_primary")
    order = sorted(nodes.nodes, key=lambda node: node is not primary)
    token, total = primary.mint("ada"), each * len(PUBLISHERS)
    Rest(primary, token)("PUT", "/rooms/all")
    sent, seen = {kind: [] for kind in PUBLISHERS}, {kind: [] for kind in SUBSCRIBERS}

    def publish(kind, client):
        while (number := len(sent[kind])) < each:
            # Nobody finishes before the kill.
            wait_until("the primary is killed", lambda: number < each - 10 or primary.process.poll() is not None)
            body = {"via": kind.__name__, "number": number}
            sent[kind].append((client.publish("all", body, json.dumps(body)), body))
        return True

    def subscribe(kind, position, client):
        seen[kind].extend(itertools.islice(client.follow("all", position), total - len(seen[kind])))
        return len(seen[kind]) == total

    with ThreadPoolExecutor(len(sent) + len(seen)) as threads:
        jobs = [(kind, lambda client, kind=kind: publish(kind, client)) for kind in sent]
        jobs += [(kind, lambda client, kind=kind, at=dict(): subscribe(kind, at, client)) for kind in seen]  # noqa: C408
        running = [threads.submit(with_failover, kind, order, token, work) for kind, work in jobs]
        wait_until("all are under way", lambda: all(len(so_far) >= 5 for so_far in [*sent.values(), *seen.values()]))
        primary.process.kill()
        for job in running:
            job.result()

    acknowledged = sorted(itertools.chain(*sent.values()), key=lambda entry: entry[0])
    assert [seq for seq, _ in acknowledged] == list(range(1, total + 1))
    assert Rest(order[1], token)("GET", "/rooms/all?consistency=linearizable")["head"] == str(total)
    for kind, received in seen.items():
        assert received == acknowledged, kind
    assert [(int(data["event"]["seq"]), data["event"]["body"]) for data in hooks.wait_for("all", total)] == acknowledged


def test_each_transport_has_the_same_rights_limits_and_codes(serve):
    node = serve(HTTP3)
    Rest(node, node.tokens["ada"])("POST", "/rooms", {"room": "private"})
    deep = json.loads("[" * 40 + "]" * 40)
    for kind in PUBLISHERS:
        for user, room, body, code in [
            ("bob", "private", 1, 13009),
            ("ada", "missing", 1, 13001),
            ("ada", "private", "x" * 17_000, 11002),
            ("ada", "private", "x" * 70_000, 11001),
            ("ada", "private", deep, 15006),
        ]:
            with pytest.raises(Refused) as refusal, contextlib.closing(kind(node, node.tokens[user])) as client:
                client.publish(room, body, "key")
            assert refusal.value.code == code, kind
    for kind in SUBSCRIBERS:
        for token, code in [(node.tokens["bob"], 13009), ("wrong", 10005), (node.mint("ada", "--cap=a=read"), 10006)]:
            with pytest.raises(Refused) as refusal, contextlib.closing(kind(node, token)) as client:
                next(client.follow("private", {}))
            assert refusal.value.code == code, kind


def flood(node, room, count):
    rest, batch = Rest(node, node.tokens["ada"]), {"messages": [{"room": room, "body": "x" * 10_000}] * 20}
    for _ in range(count // 20):
        assert rest("POST", "/messages", batch)["failed"] == 0


def stalled_readers(node):
    """One subscription of each transport, which has received its first entry and then stops reading."""
    rest = Rest(node, node.tokens["ada"])
    rest("PUT", "/rooms/flood")
    rest.publish("flood", "first", "first")
    # Without this, the gRPC library would read ahead without bound.
    options = {Grpc: {"options": [("grpc.http2.bdp_probe", 0)]}}
    clients = [kind(node, node.tokens["bob"], **options.get(kind, {})) for kind in SUBSCRIBERS]
    readers = [client.follow("flood", {}) for client in clients]
    assert [next(reader) for reader in readers] == [(1, "first")] * len(readers)
    return readers


def test_slow_readers_fall_back_to_history_and_miss_nothing(serve):
    node, count = serve(HTTP3), 800
    readers = stalled_readers(node)
    flood(node, "flood", count)
    wait_until("all have fallen back", lambda: node.metric("edge_lagged_total") >= len(readers))
    with ThreadPoolExecutor(len(readers)) as threads:
        for received in threads.map(lambda reader: [seq for seq, _ in itertools.islice(reader, count)], readers):
            assert received == list(range(2, count + 2))


def test_readers_that_have_stopped_are_closed(serve):
    node = serve(HTTP3 | {"timeouts.client_stuck": "2s"})
    readers = stalled_readers(node)
    wait_until("all are counted", lambda: node.metric("edge_subscriptions") == len(readers))
    flood(node, "flood", 1_000)
    wait_until("the edge has closed them", lambda: node.metric("edge_subscriptions") == 0)
    with pytest.raises(Refused, match="read too slowly"):
        list(readers[SUBSCRIBERS.index(Grpc)])


def test_http3_is_announced_and_refuses_endless_frames(serve):
    node = serve(HTTP3)
    client = Quic(node, node.tokens["ada"])
    status, headers, me = client.request("GET", "/me")
    assert (status, me, headers["alt-svc"]) == (200, ADA, f'h3=":{node.port}"; ma=3600')
    assert "alt-svc" not in Rest(node, "").request("GET", "/me")[1], "not without TLS"
    assert client.request("HEAD", "/me")[::2] == (200, None)

    connection, before = client.connection, resident_kib(node)

    def begin_headers(announced, sent):
        length = (0x8000_0000 | announced).to_bytes(4)
        connection.quic.send_stream_data(connection.quic.get_next_available_stream_id(), b"\x01" + length + bytes(sent))

    # Together, these unfinished frames exceed the connection's limit.
    for _ in range(5):
        begin_headers(1 << 20, 900_000)
    while not connection.stopped:
        connection.turn()
    assert set(connection.stopped.values()) == {H3_EXCESSIVE_LOAD}
    assert client("GET", "/me") == me

    begin_headers((1 << 30) - 1, 6 << 20)
    with pytest.raises(ConnectionResetError, match=f"ConnectionTerminated.error_code={H3_EXCESSIVE_LOAD}"):
        while True:
            connection.turn()
    assert resident_kib(node) - before < 32 * 1024
    assert Quic(node, node.tokens["ada"])("GET", "/me") == me


def test_streams_with_counts_resume_between_a_reaction_and_its_totals(serve):
    node = serve(NO_RATE_LIMITS)
    with contextlib.closing(Json(node, node.tokens["ada"])) as ada:
        ada.call("room_open", room="hall")
        ada.call("react", room="hall", seq=ada.publish("hall", "first", "a"), emoji="+1")
        ada.publish("hall", "second", "b")

    path = "/rooms/hall/events?since=1&presence=none&reactions=counts"
    with contextlib.closing(Rest(node, node.tokens["bob"])) as bob:
        entry = next(event for event in bob.events(path) if "data" in event and "event" not in event)
    assert json.loads(entry["data"])["body"] == "second"

    with contextlib.closing(Rest(node, node.tokens["bob"])) as bob:
        events = (event for event in bob.events(path, **{"Last-Event-ID": entry["id"]}) if "data" in event)
        resumed = list(itertools.islice(events, 4))
    assert [event.get("event") for event in resumed] == ["connect", "subscribe", "live", "summary"]
    assert json.loads(resumed[-1]["data"])["messages"][0]["reactions"] == [{"emoji": "+1", "count": 1}]

    with contextlib.closing(Grpc(node, node.tokens["bob"])) as bob:
        frames = bob.frames(room="hall", since={"seq": 3}, counted=1, presence="none", reactions="counts")
        summary = next(frame.push.summary for frame in frames if frame.push.summary.messages)
    assert (summary.counted, summary.messages[0].reactions[0].count) == (3, 1)
