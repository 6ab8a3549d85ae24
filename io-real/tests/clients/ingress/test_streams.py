"""What gRPC and HTTP/3 clients rely on: free streams, deadlines, watches, statuses and resets."""

import contextlib
import select
import socket
from collections.abc import Callable
from pathlib import Path

import grpc
import pytest

from clients import ADA, curl
from proxies import stop
from schema import pb
from servers import NO_RATE_LIMITS, PATIENCE, Node, wait_until
from transports import Grpc, Quic, Refused, Rest

Serve = Callable[..., Node]


def test_subscriptions_leave_streams_for_other_calls(serve: Serve) -> None:
    node = serve(NO_RATE_LIMITS)
    with contextlib.closing(Grpc(node, node.mint("backend", "--server"))) as client:
        client.call("RoomOpen", room="r")
        streams = [client.call("Subscribe", room="r") for _ in range(200)]
        assert all(next(stream).HasField("connect") for stream in streams)
        with pytest.raises(Refused) as refused:
            next(client.frames(room="r"))
        assert (refused.value.code, refused.value.args[1].code()) == (11005, grpc.StatusCode.RESOURCE_EXHAUSTED)
        assert client.publish("r", "hi", "key") == 1
        assert next(client.frames(("via", "2 proxy"), room="r")).HasField("connect")
        streams.pop().cancel()

        def subscribes() -> bool:
            with contextlib.suppress(Refused):
                return next(client.frames(room="r")).HasField("connect")
            return False

        wait_until("the cancelled stream is free", subscribes)


def test_a_watch_outlasts_idle_connections_and_ends_with_the_edge(serve: Serve) -> None:
    # A silent socket marks the time at which an idle connection and its last responses have ended.
    node = serve({"http.keep_alive": "1s", "limits.handshake_timeout": "3500ms"})
    with contextlib.closing(Grpc(node, "none")) as client:
        watch = client.channel.unary_stream("/grpc.health.v1.Health/Watch")(b"", timeout=PATIENCE)
        assert next(watch) == b"\x08\x01"
        with socket.create_connection(("127.0.0.1", node.port), PATIENCE) as silent:
            assert silent.recv(1) == b""
        stop(node)
        with pytest.raises(grpc.RpcError, match="12004 going_away"):
            list(watch)


def test_the_edge_checks_the_content_type_and_the_deadline(serve: Serve, tmp_path: Path) -> None:
    node = serve()
    Rest(node, node.tokens["ada"])("PUT", "/rooms/r")

    def head(method: str, kind: str, version: str = "--http2-prior-knowledge", **members: object) -> str:
        message = getattr(pb, f"{method}Request")(room="r", **members).SerializeToString()
        (tmp_path / "request").write_bytes(len(message).to_bytes(5) + message)
        headers = [f"content-type: {kind}", "grpc-timeout: 200m", f"authorization: Bearer {node.tokens['ada']}"]
        flags = [version, "--data-binary", f"@{tmp_path}/request", "-D-", "-o", tmp_path / "reply"]
        return curl(*flags, *(f"-H{it}" for it in headers), f"http://127.0.0.1:{node.port}/tigerchat.v1.Chat/{method}")

    # An answer before the end of the request resets its HTTP/2 stream with NO_ERROR, which curl 7 takes for a failure.
    for kind in ("text/plain", "application/grpc-web", ""):
        assert head("Publish", kind, "--http1.1", body="1").startswith("HTTP/1.1 415")
    assert Rest(node, node.tokens["ada"])("GET", "/rooms/r/messages")["messages"] == []
    assert "grpc-status: 4" in head("Subscribe", "application/grpc")
    assert "grpc-status: 4" in head("History", "application/grpc+proto", floors={1: 1 << 40})


def test_a_refusal_before_the_route_is_a_grpc_status(serve: Serve) -> None:
    node = serve({"tls.plaintext": "never"})
    with pytest.raises(Refused, match="this port requires TLS") as refused:
        Grpc(node, node.tokens["ada"]).call("Whoami")
    assert refused.value.code == 10012
    flags = ["--cacert", node.ca, "--include", "-XPOST", "--header", "content-type: application/grpc"]
    assert "grpc-status: 12" in curl(*flags, f"https://localhost:{node.port}/other.Service/Call")


def test_a_restarted_edge_resets_an_http3_connection(serve: Serve) -> None:
    node = serve({"http.http3": "true"})
    with contextlib.closing(Quic(node, node.tokens["ada"])) as client:
        assert client("GET", "/me") == ADA
        node.process.kill()
        node.process.wait()
        node.start()
        old = client.connection
        while select.select([old.socket], [], [], 0)[0]:
            old.socket.recv(65536)
        old.send("GET", "/v1/me", client.headers)
        old.flush()
        old.socket.settimeout(PATIENCE)
        assert old.socket.recv(65536)[-16:] == old.quic._peer_cid.stateless_reset_token
