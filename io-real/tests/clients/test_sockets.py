"""WebSocket and line connections, with Python `websockets`, Node `ws`, netcat and Chromium."""

import socket
import subprocess

import pytest
from websockets.exceptions import ConnectionClosed

from clients import Chat, node_script, rpc
from servers import PATIENCE


@pytest.mark.parametrize("loops", [1, 3])
def test_tls_and_plain_clients_of_both_protocols_share_a_room(serve, loops):
    node = serve({"edge.loops": loops})
    ada = Chat(f"wss://localhost:{node.port}/v1/ws", node.tokens["ada"], ssl=node.tls()).join("r")
    bob = Chat(f"ws://localhost:{node.port}/v1/ws", node.tokens["bob"]).join("r")
    plain = socket.create_connection(("127.0.0.1", node.line_tls_port), PATIENCE)
    lines = node.tls().wrap_socket(plain, server_hostname="localhost", suppress_ragged_eofs=False)
    # Longer than a TLS record, and together longer than the buffers of TLS and of the socket.
    texts = [f"{number:016}" * 1000 for number in range(300)]
    with lines:
        lines.sendall(f"login {node.tokens['bob']}\njoin r\nsend {texts[0]}\n".encode())
        assert ada.push("event")["body"] == texts[0]
        for text in texts[1:]:
            assert "publish" in ada.call("publish", room="r", body=text)
        assert [bob.push("event")["body"] for _ in texts] == texts
        reader = lines.makefile()
        while not (line := reader.readline()).endswith(texts[-1] + "\n"):
            assert line
        lines.sendall(b"exit\n")
        assert reader.read().endswith("* bye\n")


def test_node_ws_over_tls(serve):
    node = serve()
    seen = node_script(
        "ws_client.js", url=f"wss://127.0.0.1:{node.port}/v1/ws", token=node.tokens["ada"], ca=str(node.ca)
    )
    assert seen == {
        "protocol": "tigerchat.v1.json",
        "pong": "between fragments",
        "body": {"text": "héllo 🐯"},
        "code": 4321,
    }


def test_a_client_that_only_listens_stays_connected(serve):
    node = serve({"edge.ping_interval": "1s"})
    listener = Chat(f"ws://localhost:{node.port}/v1/ws", node.tokens["ada"], ping_interval=None)
    # A second passes before each, and a silent client is closed after seven.
    assert [listener.receive() for _ in range(9)] == [{}] * 9
    assert "whoami" in listener.call("whoami")


def test_close_codes_arrive(dev):
    url = f"ws://localhost:{dev().port}/v1/ws"
    refused = Chat(url, additional_headers={"Authorization": "Bearer wrong"})
    too_large = Chat(url, "demo:ada")
    too_large.socket.send("x" * 1_000_000)
    for client, error, code in [(refused, 10005, 3500), (too_large, 11001, 3501)]:
        assert client.receive()["error"]["code"] == error
        with pytest.raises(ConnectionClosed) as closed:
            client.receive()
        assert closed.value.rcvd.code == code


def test_a_long_script_through_netcat_is_answered_in_order(dev):
    script = "\n".join(["join r", *(f"send {number}" for number in range(3000)), "history 1", " send last"])
    command = ["nc", "-N", "127.0.0.1", str(dev().line_port)]
    lines = subprocess.check_output(command, input=script, text=True, timeout=PATIENCE).splitlines()
    assert [line for line in lines if line.startswith("* sent")] == [f"* sent #{seq}" for seq in range(1, 3002)]


def test_a_page_on_another_loopback_port_uses_dev_but_not_its_line_port(dev):
    server = dev()
    seen = node_script("browser.js", port=server.port, linePort=server.line_port, token="demo:ada")
    assert seen == {"fetched": "ada", "closed": 1000}
    reply = rpc(f"http://localhost:{server.port}", "demo:ada", {"history": {"room": "smuggled"}})[2]
    assert reply["error"]["name"] == "room_unknown"


def test_a_page_uses_a_node_only_while_its_origin_is_listed(serve):
    node = serve()
    config = (node.folder / "tigerchat.toml").read_text()
    for origins, expected in [
        ('["https://app.example.com"]', {"fetched": "refused", "closed": 1006}),
        ('["https://app.example.com", "http://127.0.0.1:*"]', {"fetched": "ada", "closed": 1000}),
    ]:
        (node.folder / "tigerchat.toml").write_text(f"{config}\n[http]\norigins = {origins}\n")
        assert "configuration reloaded" in node.reload()
        assert node_script("browser.js", port=node.port, linePort=node.line_port, token=node.tokens["ada"]) == expected
