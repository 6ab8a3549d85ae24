"""Rate limits, connection limits and shutdown."""

import socket

import pytest
from websockets.exceptions import ConnectionClosed

from clients import Chat, curl, rpc
from crowd import Crowd
from servers import FOR_CROWDS, PATIENCE, wait_until


def close_code(client):
    with pytest.raises(ConnectionClosed) as closed:
        client.receive()
    return closed.value.rcvd.code


def test_a_refused_publish_leaves_no_trace_and_limits_no_other_user(serve):
    node = serve({"limits.user_commands_per_second": 1, "limits.user_commands_burst": 5})
    ada = Chat(f"ws://localhost:{node.port}/v1/ws", node.tokens["ada"]).join("r")
    replies = [ada.call("publish", room="r", body=number) for number in range(100)]
    accepted = [number for number, reply in enumerate(replies) if "publish" in reply]
    errors = [reply["error"] for reply in replies if "error" in reply]
    assert errors and all(error["name"] == "rate_limited" and 0 < error["retry_after_ms"] <= 1000 for error in errors)

    url = f"http://localhost:{node.port}"
    assert (429, "1") in (rpc(url, node.tokens["ada"], {"whoami": {}})[:2] for _ in range(100))
    page = rpc(url, node.tokens["bob"], {"history": {"room": "r", "limit": 100, "consistency": "linearizable"}})[2]
    assert [message["body"] for message in page["history"]["messages"]] == accepted


@pytest.mark.parametrize(
    ("setting", "method", "members"),
    [
        ("handshakes", "handshake", {"room": "r", "basis": 1, "data": "AAAA"}),
        ("claims", "key_package_claim", {"user": "ada", "device": "ab" * 16}),
    ],
)
def test_handshakes_and_claims_are_limited_for_each_user(serve, setting, method, members):
    node = serve({f"edge.{setting}_per_minute": 2})
    ada, bob = (Chat(f"ws://localhost:{node.port}/v1/ws", node.tokens[user]) for user in ("ada", "bob"))
    device = {"device": "ab" * 16, "version": 1, "certificate": "AAAA"}
    wait_until("devices can be added", lambda: "device_set" in ada.call("device_set", **device))
    assert "room_create" in ada.call("room_create", room="r", members=["bob"], encrypted=True)
    errors = [ada.call(method, **members).get("error", {}).get("name") for _ in range(6)]
    assert errors[:2] == [None, None] and "rate_limited" in errors
    assert method in bob.call(method, **members)


def test_dev_has_no_rate_limit(dev):
    ada = Chat(f"ws://localhost:{dev().port}/v1/ws", "demo:ada")
    assert all("whoami" in ada.call("whoami") for _ in range(5000))


def test_unauthenticated_connections_are_limited_by_address(serve):
    node = serve({"limits.address_unauthenticated": 2})
    url = f"ws://127.0.0.1:{node.port}/v1/ws"
    waiting = [Chat(url), Chat(url)]
    assert all("ping" in client.call("ping") for client in waiting)
    refused = Chat(url)
    assert refused.receive()["error"]["retry_after_ms"] > 0 and close_code(refused) == 3004
    Chat(url, node.tokens["bob"], source_address=("127.0.0.2", 0))
    assert "connect" in waiting[0].call("connect", token=node.tokens["ada"])
    Chat(url, node.tokens["bob"])


def test_a_full_edge_says_so_and_answers_probes(dev):
    port = dev("--max-connections", "3").port
    clients = [Chat(f"ws://localhost:{port}/v1/ws", "demo:ada") for _ in range(3)]
    silent = [socket.create_connection(("127.0.0.1", port)) for _ in range(1500)]
    refused = Chat(f"ws://localhost:{port}/v1/ws")
    assert refused.receive()["error"]["code"] == 11007 and close_code(refused) == 3003
    assert curl(f"http://localhost:{port}/livez", f"http://localhost:{port}/readyz") == "ok\nok\n"
    assert all("whoami" in client.call("whoami") for client in clients)
    for one in silent:
        one.close()


def test_a_stopping_node_sends_its_clients_away_gradually(serve):
    # At the slowest pace, these take five seconds.
    node = serve({"edge.shutdown_over": "1h", **FOR_CROWDS})
    with Crowd(node.port, [node.tokens["ada"]] * 5000) as crowd:
        node.process.terminate()
        crowd.read_until(lambda: crowd.closed)
        wait_until("it is not ready", lambda: "stopping" in curl(f"http://localhost:{node.port}/readyz"))
        assert Chat(f"ws://localhost:{node.port}/v1/ws").receive()["error"]["name"] == "going_away"
        assert len(crowd.closed) < 5000
        crowd.read_until(lambda: len(crowd.closed) == 5000)
        assert all(
            b"going_away" in member.input and member.input.endswith(b"\x88\x02\x0b\xb8") for member in crowd.closed
        )
    assert node.process.wait(PATIENCE) == 0
