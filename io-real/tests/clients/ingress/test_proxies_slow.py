"""Restarts and outages of edges behind the manual's proxies."""

import contextlib
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from measure_restart import build_sdk, rolling_restart
from proxies import KINDS, Proxy, TlsGrpc, TlsJson, TlsRest, edge_settings, stop
from servers import BINARY, PATIENCE, Cluster, Nginx, Node
from transports import LOST, Refused, Rest

GOING_AWAY = 12004


def long_token(folder: Path) -> str:
    """Nearly the longest that fits. Entra's have about 11,000 bytes with 200 groups."""
    key = Ed25519PrivateKey.from_private_bytes(bytes.fromhex((folder / "operator/token.key").read_text().strip()[-64:]))
    return jwt.encode(
        {"sub": "bob", "iat": time.time(), "exp": time.time() + 600, "groups": ["g" * 36] * 280},
        jwt.Key.load(key, "EdDSA"),
    )


@pytest.mark.parametrize("kind", ["nginx", "haproxy", "plain"])
def test_a_page_with_a_long_token_outlasts_an_outage_and_stops_at_a_refusal(
    serve: Callable[..., Node], tmp_path: Path, kind: str
) -> None:
    node, is_tls = serve(edge_settings(kind)), kind != "plain"
    Rest(node, node.tokens["ada"])("POST", "/rooms", {"room": "general", "members": ["bob"]})
    Rest(node, node.tokens["ada"]).publish("general", "before", "before")
    command = ["node", Path(__file__).with_name("page.js")]
    with (
        Proxy(tmp_path, kind, [node]) if is_tls else Nginx(tmp_path, node.port) as proxy,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as page,
    ):
        scheme, port = "https" if is_tls else "http", proxy.port
        url = f"{scheme}://chat.test:{port}/chat"
        json.dump({"url": url, "token": long_token(tmp_path), "shortToken": node.tokens["bob"]}, page.stdin)
        page.stdin.close()
        # The entries about members have objects as their bodies.
        seen = (it for it in map(json.loads, page.stdout) if not isinstance(it, dict))
        assert next(seen) == [[is_tls] * count for count in (4, 1, 4, 0)]
        assert [next(seen), next(seen)] == ["open", "before"]
        stop(node)
        assert next(seen) == "closed"
        node.start()
        ada, bodies = Rest(node, node.tokens["ada"]), [f"after {count}" for count in range(12)]
        for body in bodies:
            ada.publish("general", body, body)
        assert [next(seen) for _ in bodies] == bodies
        ada("DELETE", "/rooms/general/members/bob")
        assert list(seen) == [13009]


@pytest.mark.parametrize("kind", KINDS)
def test_the_sdk_loses_nothing_in_a_rolling_restart(tmp_path: Path, kind: str) -> None:
    build_sdk()
    seen = rolling_restart(tmp_path, kind)
    assert (seen["failed"], seen["misdelivered"]) == (0, 0) and seen["reconnects"] >= seen["clients"]


@pytest.mark.parametrize("kind", KINDS)
def test_each_transport_resumes_while_the_edges_restart(
    cluster: Callable[..., Cluster], tmp_path: Path, kind: str
) -> None:
    nodes, transports, resumed = cluster(edge_settings(kind)).nodes, [TlsJson, TlsRest, TlsGrpc], set()
    token = nodes[0].mint("ada")

    def follow(transport: type) -> Iterator[tuple[int, str]]:
        position = {}
        for _ in range(1 + len(nodes)):
            try:
                with contextlib.suppress(*LOST), contextlib.closing(transport(proxy, token)) as client:
                    yield from client.follow("r", position)
            except Refused as refused:
                assert refused.code == GOING_AWAY
            resumed.add(transport)

    def exchange(label: str) -> None:
        for transport in transports:
            body = f"{label} {transport.__name__}"
            with contextlib.closing(transport(proxy, token)) as client:
                seq = client.publish("r", body, body)
            assert [next(stream) for stream in streams] == [(seq, body)] * len(streams)

    with Proxy(tmp_path, kind, nodes) as proxy:
        TlsRest(proxy, token)("PUT", "/rooms/r")
        streams = [follow(transport) for transport in transports]
        exchange("first")
        for node in nodes:
            stop(node)
            exchange(f"without {node.port}")
            node.start()
        assert resumed == set(transports)


@pytest.mark.parametrize("kind", ["nginx", "haproxy"])
def test_no_websocket_is_passed_to_a_draining_edge(cluster: Callable[..., Cluster], tmp_path: Path, kind: str) -> None:
    nodes = cluster(edge_settings(kind)).nodes
    token, config = nodes[0].mint("ada"), tmp_path / "operator/tigerchat.toml"
    with Proxy(tmp_path, kind, nodes) as proxy:
        subprocess.run([BINARY, "ctl", "--config", config, "drain", "a"], check=True, timeout=PATIENCE)
        for _ in range(2 * len(nodes)):
            with contextlib.closing(TlsJson(proxy, token)) as client:
                assert client.call("whoami")["user"] == "ada"
