"""Nodes whose edges have threads of their own, as by default on four cores. The nightly run has all tests use them."""

import signal
from contextlib import suppress
from pathlib import Path

import pytest
from websockets.exceptions import ConnectionClosed

from clients import Chat
from servers import NO_RATE_LIMITS, PATIENCE, wait_until


def threads(node):
    names = set()
    for task in Path(f"/proc/{node.process.pid}/task").iterdir():
        # A short-lived thread may have ended since the listing.
        with suppress(FileNotFoundError, ProcessLookupError):
            names.add((task / "comm").read_text().strip())
    return names


@pytest.mark.parametrize("flags", [(), ("--shards=2",)])
def test_messages_survive_a_reload_a_stop_and_a_crash(cluster, flags):
    a, b, c = cluster({"edge.loops": 2, **NO_RATE_LIMITS}, flags=flags).nodes
    assert threads(a) >= {"edge", "sockets-1"}
    token = c.add_token("bob")
    assert "reloaded" in c.reload()
    ada = Chat(f"ws://localhost:{a.port}/v1/ws", a.mint("ada")).join("r")
    bob = Chat(f"ws://localhost:{c.port}/v1/ws", token).join("r")
    wait_until("the client is in the metrics", lambda: a.metric("edge_connections") == 1)

    def exchange(client, numbers):
        assert [client.call("publish", room="r", body=it)["publish"]["seq"] for it in numbers] == [*map(str, numbers)]
        assert [bob.push("event")["body"] for _ in numbers] == [*numbers]

    exchange(ada, range(1, 50))
    a.process.send_signal(signal.SIGTERM)
    with pytest.raises(ConnectionClosed) as closed:
        ada.push("nothing")
    assert (closed.value.rcvd.code, a.process.wait(PATIENCE)) == (3000, 0)
    exchange(bob, range(50, 100))
    a.start()
    b.process.kill()
    exchange(bob, range(100, 150))
