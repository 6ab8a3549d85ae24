"""Large rooms over real sockets."""

import hashlib
import re

import pytest

from clients import Chat
from crowd import Crowd
from servers import FOR_CROWDS

PRESENCE = re.compile(rb'"presence":\{"user":"guest(\d+)","present":([tf])')
SEQUENCE = re.compile(rb'"event":\{"seq":"(\d+)"')


def subscribe(crowd):
    crowd.send(lambda _: {"id": 2, "subscribe": {"room": "r"}})


def take(member, pattern):
    """The matches in a member's input. A match that is still incomplete stays for the next call."""
    end = member.input.rfind(b"}}") + 1
    found = pattern.findall(member.input, 0, end)
    del member.input[:end]
    return found


@pytest.mark.parametrize("loops", [1, 2])
def test_1000_users_join_and_leave_a_room_of_5000_subscribers(serve, loops):
    node = serve({"edge.loops": loops, **FOR_CROWDS})
    guests = [f"guest{number}" for number in range(1000)]
    with (node.folder / "tokens").open("a") as tokens:
        tokens.writelines(f"{guest} {hashlib.sha256(guest.encode()).hexdigest()}\n" for guest in guests)
    node.reload()
    Chat(f"ws://localhost:{node.port}/v1/ws", node.tokens["ada"]).call("room_open", room="r")

    with Crowd(node.port, [node.tokens["ada"]] * 5000) as subscribers:
        subscribe(subscribers)
        subscribers.wait_for(b'"live"')
        views = {member: bytearray(b"f" * len(guests)) for member in subscribers.members}

        def converge_on(state):
            wrong = set(views)

            def apply(member):
                view = views[member]
                for number, present in take(member, PRESENCE):
                    view[int(number)] = present[0]
                (wrong.discard if view == state * len(guests) else wrong.add)(member)

            subscribers.read_until(lambda: not wrong or subscribers.closed, apply)
            assert not subscribers.closed

        with Crowd(node.port, guests) as joining:
            subscribe(joining)
            converge_on(b"t")
            joining.wait_for(b'"live"')
        converge_on(b"f")


def test_a_subscriber_that_stops_reading_delays_nobody_and_misses_nothing(serve):
    # It may pause for as long as this machine takes.
    patient = {
        "timeouts.client_stuck": "10m",
        "timeouts.client_stuck_under_pressure": "10m",
        "edge.ping_interval": "10m",
    }
    node = serve({**patient, **FOR_CROWDS})
    ada = Chat(f"ws://localhost:{node.port}/v1/ws", node.tokens["ada"])
    ada.call("room_open", room="r")
    with Crowd(node.port, [node.tokens["bob"]] * 999) as readers, Crowd(node.port, [node.tokens["bob"]]) as stopped:
        for crowd in (readers, stopped):
            subscribe(crowd)
            crowd.wait_for(b'"live"')
        received = {member: [] for member in readers.members + stopped.members}

        def receive(crowd, count):
            crowd.read_until(
                lambda: all(len(received[member]) >= count for member in crowd.members),
                lambda member: received[member].extend(map(int, take(member, SEQUENCE))),
            )

        # More than the socket's buffers and the edge's queue hold together.
        for count in range(1, 401):
            assert "publish" in ada.call("publish", room="r", body="x" * 16_000)
            if count % 10 == 0:
                receive(readers, count)
        assert re.search(r"^tigerchat_edge_lagged_total [1-9]", node.admin("/metrics"), re.MULTILINE)
        receive(stopped, 400)
        assert all(sequences == list(range(1, 401)) for sequences in received.values())


@pytest.mark.parametrize("loops", [1, 3])
def test_600_subscribers_get_events_totals_and_the_deletion_of_their_room(serve, loops):
    node = serve({"edge.loops": loops, **FOR_CROWDS})
    host = Chat(f"ws://localhost:{node.port}/v1/ws", node.mint("host"))
    assert "room_create" in host.call("room_create", room="r", kind="open")

    with Crowd(node.port, [node.tokens["ada"]] * 600) as crowd:
        crowd.send(lambda _: {"id": 2, "subscribe": {"room": "r", "presence": "none", "reactions": "counts"}})
        crowd.wait_for(b'"live"')

        sequences = []
        for number in range(20):
            seq = host.call("publish", room="r", body=number)["publish"]["seq"]
            assert "react" in host.call("react", room="r", seq=seq, emoji=f"e{number}")
            sequences.append(seq.encode())
        crowd.read_until(lambda: all(b'{"emoji":"e19","count":1}' in member.input for member in crowd.members))
        assert all(take(member, SEQUENCE) == sequences for member in crowd.members)

        assert "room_delete" in host.call("room_delete", room="r")
        crowd.wait_for(b'"room_deleted"')
