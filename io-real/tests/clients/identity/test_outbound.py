"""Certificate authorities and proxies for keys and webhooks."""

import base64
import contextlib
import http.server
import re
import select
import socket
import subprocess
import threading

import pytest

from issuers import Key
from logins import accepted, chat, configure, replace, url_table
from servers import PATIENCE, ROOT, wait_until


class Tunnel(http.server.BaseHTTPRequestHandler):
    """Connects the names in the server's `ports` to those ports on loopback."""

    def do_CONNECT(self):
        self.server.seen.add((self.path, self.headers["Proxy-Authorization"]))
        with (
            socket.create_connection(("127.0.0.1", self.server.ports[self.path])) as target,
            contextlib.suppress(OSError),
        ):
            self.send_response(200)
            self.end_headers()
            other = {target: self.connection, self.connection: target}
            while (ready := select.select(list(other), [], [], PATIENCE)[0]) and (data := ready[0].recv(65536)):
                other[ready[0]].sendall(data)


@pytest.fixture
def proxy(monkeypatch):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Tunnel) as server:
        server.ports, server.seen = {}, set()
        for name in ("http_proxy", "https_proxy"):
            monkeypatch.setenv(name, f"http://edge:pass%40word@127.0.0.1:{server.server_port}")
        monkeypatch.setenv("no_proxy", "other.test")
        threading.Thread(target=server.serve_forever, args=[0.02]).start()
        yield server
        server.shutdown()


def self_signed(folder, host: str, without: str = ""):
    """Runs the manual's command."""
    command = re.search(r"```sh\n(.*?)```", (ROOT / "docs/operating/outbound.md").read_text(), re.DOTALL)[1]
    subprocess.run(["sh", "-c", command.replace("HOST", host).replace(without, "")], cwd=folder, check=True)
    return folder


def test_keys_and_webhooks_use_the_proxy_and_the_systems_authorities(
    proxy, serve, issuer, receiver, tmp_path_factory, monkeypatch
):
    folder, keys = self_signed(tmp_path_factory.mktemp("tls"), "id.test"), [Key("ES256", kid) for kid in "abc"]
    monkeypatch.setenv("SSL_CERT_FILE", str(folder / "tls.pem"))
    node, hooks = serve({"log.level": "trace", "node.refuse_unsafe": "false"}), receiver()
    secure, plain, local = issuer(keys[:1], folder), issuer(keys[1:2]), issuer(keys[2:])
    proxy.ports = {
        "id.test:443": secure.server.server_port,
        "id.test:8080": plain.server.server_port,
        "hooks.test:80": hooks.port,
    }
    node.configure(url_table("https://id.test/keys") + url_table(local.url, name="local"))
    assert "needs allow_http" in configure(node, url_table("http://id.test:8080/keys", name="plain"))
    node.configure("allow_http = true\n")
    hooks.register(node, "allow_http = true\n")
    assert "reloaded" in replace(node, f"127.0.0.1:{hooks.port}", "hooks.test")
    assert [accepted(node, key.sign()) for key in keys] == ["ada"] * 3
    wait_until("it sends", lambda: node.metric("webhook_is_sender"))
    chat(node, keys[0].sign()).join("general").call("publish", room="general", body=1)
    hooks.wait_for("general", 1)
    password = base64.b64encode(b"edge:pass@word").decode()
    assert proxy.seen == {(name, f"Basic {password}") for name in proxy.ports}
    assert not re.search(f"pass(@|%40)word|{password}", node.log.read_text())


def test_a_certificate_that_is_its_own_authority_gets_a_remedy(serve, issuer, tmp_path):
    node, remedy = serve(), "-addext basicConstraints=CA:FALSE"
    server = issuer([], self_signed(tmp_path, "localhost", without=remedy))
    configure(node, url_table(server.url, f'ca_file = "{tmp_path}/tls.pem"'))
    wait_until("the remedy is logged", lambda: remedy in node.log.read_text())
