"""HTTP and TLS, with curl and OpenSSL."""

import json
import socket
import ssl
import subprocess

import pytest

from clients import ADA, Chat, curl, rpc
from servers import PATIENCE


@pytest.mark.parametrize(
    ("scheme", "flags", "version"),
    [
        ("https", [], "2"),
        ("https", ["--http1.1", "--tls-max", "1.2"], "1.1"),
        ("http", [], "1.1"),
    ],
)
def test_requests_share_one_connection(serve, scheme, flags, version):
    node = serve()
    url, flags = f"{scheme}://localhost:{node.port}", [*flags, "--cacert", node.ca]
    assert rpc(url, node.tokens["ada"], {"room_open": {"room": "a:b"}}, *flags)[0] == 200
    assert rpc(url, node.tokens["ada"], {"publish": {"room": "a:b", "body": "hi"}}, *flags)[2]["publish"]["seq"] == "1"
    flags += ["--header", f"authorization: bearer {node.tokens['bob']}"]
    history = f"{url}/v1/rooms/a%3Ab/history?consistency=linearizable"
    lines = curl(*flags, "--write-out", "\n%{http_version} %{num_connects}\n", history, history).split("\n")
    lines = [line for line in lines if line]
    assert [json.loads(page)["history"]["messages"][0]["body"] for page in lines[::2]] == ["hi", "hi"]
    assert lines[1::2] == [f"{version} 1", f"{version} 0"]
    assert curl(*flags, "--head", "--write-out", "%{http_code} %{size_download}", f"{url}/readyz").endswith("200 0")


def test_http2_needs_no_tls_with_prior_knowledge(dev):
    url = f"http://127.0.0.1:{dev().port}"
    assert rpc(url, "demo:ada", {"whoami": {}}, "--http2-prior-knowledge")[2]["whoami"] == ADA
    assert rpc(url, "wrong", {"whoami": {}}, "--http2-prior-knowledge")[0] == 401


def test_a_chunked_body_is_sent_after_100_continue(dev):
    # Without `100 Continue`, curl would wait for longer than it may run.
    flags = ["--expect100-timeout", 2 * PATIENCE, "-H", "Expect: 100-continue", "-H", "Authorization: Bearer demo:ada"]
    url = f"http://127.0.0.1:{dev().port}/v1/rpc"
    reply = curl(*flags, "--request", "POST", "--upload-file", "-", url, stdin='{"id":7,"whoami":{}}')
    assert json.loads(reply) == {"id": 7, "whoami": ADA}


def test_plaintext_can_be_refused_except_for_probes(serve):
    node = serve({"tls.plaintext": "never"})
    assert curl(f"http://localhost:{node.port}/v1/ws").startswith("10012 request_invalid: this port requires TLS")
    assert curl(f"http://localhost:{node.port}/readyz") == "ok\n"
    assert curl("--cacert", node.ca, f"https://localhost:{node.port}/metrics").startswith("10009")


def test_a_reload_replaces_the_certificate_unless_it_is_invalid(serve, tmp_path):
    node = serve()
    before = Chat(f"wss://localhost:{node.port}/v1/ws", node.tokens["ada"], ssl=node.tls())
    key, certificate = tmp_path / "rsa.key", tmp_path / "rsa.pem"
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=a -addext subjectAltName=DNS:localhost"
    subprocess.run([*request.split(), "-keyout", key, "-out", certificate], check=True, capture_output=True)

    # As Notepad would save it.
    (node.folder / "tls.pem").write_text(certificate.read_text(), encoding="utf-8-sig", newline="\r\n")
    assert "18009 certificate_invalid" in (log := node.reload()) and "not the key of the first certificate" in log
    assert curl("--cacert", node.ca, f"https://localhost:{node.port}/livez") == "ok\n"

    (node.folder / "tls.key").write_text(key.read_text())
    assert "configuration reloaded" in node.reload()
    assert curl("--cacert", certificate, f"https://localhost:{node.port}/livez") == "ok\n"
    with pytest.raises(ssl.SSLCertVerificationError):
        node.tls().wrap_socket(socket.create_connection(("127.0.0.1", node.port)), server_hostname="localhost")
    assert before.call("whoami")["whoami"] == ADA
