"""nginx with the manual's configuration, and a certificate from an authority that stands for a public one."""

import contextlib
import http.client
import re
import signal
import ssl
import subprocess
from collections.abc import Sequence
from pathlib import Path

from servers import PATIENCE, ROOT, Member, configure_nginx, wait_until

HOST = "127.0.0.1"
NEW_CERTIFICATE = [
    "openssl",
    "req",
    "-x509",
    "-newkey",
    "ec",
    "-pkeyopt",
    "ec_paramgen_curve:P-256",
    "-nodes",
    "-days",
    "90",
]


class Proxy(contextlib.AbstractContextManager):
    port = 443
    prefix = "/chat"
    url = f"https://{HOST}{prefix}"

    def __init__(self, folder: Path, nodes: Sequence[Member]) -> None:
        folder.mkdir()
        self.folder = folder
        self.ca = folder / "ca.pem"
        self.log = folder / "nginx.log"

        self.openssl("-subj /CN=authority -keyout ca.key -out ca.pem -addext keyUsage=critical,keyCertSign")
        self.issue_certificate()
        self.configure(nodes)
        self.spawn()

    def __exit__(self, *error: object) -> None:
        self.stop()

    def openssl(self, flags: str) -> None:
        subprocess.run([*NEW_CERTIFICATE, *flags.split()], cwd=self.folder, check=True, capture_output=True)

    def issue_certificate(self) -> None:
        self.openssl(
            "-subj /CN=chat -CA ca.pem -CAkey ca.key -keyout privkey.pem -out fullchain.pem "
            f"-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{HOST}"
        )

    def configure(self, nodes: Sequence[Member]) -> None:
        manual = (ROOT / "docs/operating/proxies.md").read_text()
        example = re.search(r"```nginx\n(.*?)```", manual, re.DOTALL)[1]

        def upstreams(found: re.Match) -> str:
            return "".join(f"    server {node.host}:{node.port}{found[1]}\n" for node in nodes)

        config = re.sub(r"(?: +server 10\.0\.0\.\d:7878(.*)\n)+", upstreams, example)
        config = config.replace("/etc/ssl/chat", str(self.folder))
        assert "10.0.0." not in config
        # The workers must be able to enter the rehearsal's folder.
        self.command = configure_nginx(self.folder, config, f"user root; error_log {self.log} notice;")

    def spawn(self) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command, stderr=log)

    def wait(self) -> None:
        wait_until("nginx answers", self.answers)

    def answers(self) -> bool:
        assert self.process.poll() is None, self.log.read_text()[-3000:]
        connection = http.client.HTTPSConnection(HOST, timeout=PATIENCE, context=self.tls())
        with contextlib.suppress(OSError), contextlib.closing(connection):
            connection.connect()
            return True
        return False

    def tls(self) -> ssl.SSLContext:
        return ssl.create_default_context(cafile=self.ca)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(PATIENCE)

    def restart(self) -> None:
        """Closes all connections, which a reload does not."""
        self.stop()
        self.spawn()
        self.wait()

    def reload(self) -> None:
        before = len(self.log.read_text())
        self.process.send_signal(signal.SIGHUP)
        wait_until("nginx has reloaded", lambda: "gracefully shutting down" in self.log.read_text()[before:])

    def route(self, nodes: Sequence[Member]) -> None:
        """Sends new connections to these edges."""
        self.configure(nodes)
        self.reload()

    def renew_certificate(self) -> None:
        self.issue_certificate()
        self.reload()
