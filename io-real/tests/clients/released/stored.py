"""Clusters whose folders are golden files, on free ports and at a chosen date."""

import contextlib
import json
import os
import re
import tarfile
import threading
import time
import tomllib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Self

import jwt
from two_regions import Regions

from features import Backend, Json
from operated import tigerchat
from servers import BINARY, NO_RATE_LIMITS, ROOT, Member, free_ports, wait_until

GOLDEN = ROOT / "io-real/tests/golden"
# The date at which the clusters were written, in Unix seconds: 2025-01-01.
WRITTEN = 1_735_689_600
HOUR = 3600


def unpack(name: str, folder: Path, version: str = "0.1.2") -> Json:
    """Returns what that version answered when it wrote the archive."""
    with tarfile.open(GOLDEN / version / f"{name}.tar.xz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(folder)
    for file in folder.rglob("*.tigerchat"):
        tigerchat("moved", "--stopped-before-copying", file)
    return json.loads((folder / "recorded.json").read_text())


class Stored(Regions):
    """The nodes in an existing folder. With a `date`, their time begins there, whatever the system's clock shows."""

    def __init__(self, folder: Path, date: int | None = None) -> None:
        contextlib.ExitStack.__init__(self)
        self.folder = folder
        self.link = None
        self.settings = dict(NO_RATE_LIMITS)
        self.offset = date - time.time() if date else 0
        self.program = folder / "tigerctl"
        self.program.unlink(missing_ok=True)
        self.program.symlink_to(os.path.abspath(BINARY))
        self.nodes = {}
        self.move_to_free_ports()

    def move_to_free_ports(self) -> None:
        """The directory has the first addresses, but those in a configuration take precedence."""
        config = tomllib.loads((self.folder / "operator/tigerchat.toml").read_text())
        old = {name: int(it["address"].split(":")[1]) for name, it in config["nodes"].items() if "address" in it}
        first = free_ports(4 * len(old))
        new = {name: first + 4 * index for index, name in enumerate(old)}
        ports = {str(old[name] + step): str(new[name] + step) for name in old for step in range(4)}

        self.edit_all(lambda text: re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda it: ports.get(it[0], it[0]), text))
        self.nodes = {name: Member(self.folder, name, port, self.settings) for name, port in new.items()}

    def spawn(self, name: str) -> None:
        # A node continues with the time in this file. Unlike libfaketime, that also works with a static binary.
        if self.offset:
            boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
            origin = time.time() + self.offset - time.clock_gettime(time.CLOCK_BOOTTIME)
            data = self[name].folder / "data"
            data.mkdir(mode=0o700, exist_ok=True)
            (data / "clock").write_text(f"{boot} {int(origin * 1e9)}\n")
        super().spawn(name)

    def start(self) -> Self:
        """A cluster at another date serves, but is never reported as healthy."""
        for name in self.nodes:
            self.spawn(name)
        for node in self.nodes.values():
            node.wait()
        return self

    def await_newest_release(self, *shards: int) -> None:
        newest = int(re.search(r"release (\d+)", tigerchat("version"))[1])
        wait_until(
            "the shards run the newest release",
            lambda: all(self.rows("members", "--shard", shard)[0]["release"] == newest for shard in shards),
        )

    def token(self, user: str, tenant: str = "default", **claims: Any) -> str:
        now = int(time.time() + self.offset)
        secret = (self.folder / f"operator/{tenant}.secret").read_text()
        return jwt.encode({"sub": user, "iat": now, "exp": now + 12 * HOUR, **claims}, jwt.Key.load(secret, "HS256"))

    def backend(self, name: str = "a", tenant: str = "default") -> Backend:
        return Backend(self[name], self.token("backend", tenant, server=True, relay=True))


class Outside(contextlib.AbstractContextManager):
    """An object store that has every attachment, and a receiver of webhooks. It answers all writes with one status."""

    def __init__(self, status: int) -> None:
        self.removed: set[str] = set()
        self.events: list[Json] = []
        self.markers: dict[str, bytes] = {}
        outside = self

        class Handler(BaseHTTPRequestHandler):
            def do_PUT(self) -> None:
                outside.markers[self.path.split("?")[0]] = self.rfile.read(int(self.headers["Content-Length"]))
                self.answer()

            def do_GET(self) -> None:
                content = outside.markers.get(self.path.split("?")[0]) if "/tigerchat/" in self.path else b"file"
                self.send_response(200 if content else 404)
                self.end_headers()
                self.wfile.write(content or b"<Code>NoSuchKey</Code>")

            def do_DELETE(self) -> None:
                outside.removed.add(self.path.split("?")[0])
                self.answer()

            def do_POST(self) -> None:
                outside.events.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
                self.answer()

            def answer(self) -> None:
                self.send_response(status)
                self.end_headers()

            def log_message(self, *_: Any) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, args=[0.02], daemon=True).start()

    def __exit__(self, *error: object) -> None:
        self.server.shutdown()
        self.server.server_close()

    def hand_over(self, attachment: str) -> None:
        """Makes the cluster that uses this store the owner of all that an attachment's cluster has uploaded."""
        (cluster,) = [content for name, content in self.markers.items() if "/clusters/" in name]
        self.markers[f"/chat/files/tigerchat/owners/{attachment[6:8]}{attachment[4:6]}"] = cluster

    def serve(self, site: Stored) -> None:
        """Configures the cluster's node, which must not have started, to use this store and receiver."""
        url = f"http://127.0.0.1:{self.server.server_port}"
        site["a"].configure(
            f'\n[attachments]\nlocation = "s3://chat/files"\nendpoint = "{url}"\ncredentials_file = "s3"\n'
            'sweep_every = "200ms"\n'
            f'[tenants.default.webhooks.edits]\nurl = "{url}/"\nsecret_file = "hook"\nevents = ["message.edited"]\n',
            s3="[default]\naws_access_key_id = golden\naws_secret_access_key = golden\n",
            hook="whsec_" + "A" * 32,
        )
