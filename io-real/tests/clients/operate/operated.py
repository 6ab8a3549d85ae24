"""A cluster with its operator, and clients that follow the rules for retries."""

import contextlib
import hashlib
import json
import os
import re
import signal
import subprocess
import threading
import time

from websockets.exceptions import WebSocketException

from clients import Chat
from servers import BINARY, NO_RATE_LIMITS, PATIENCE, Member, free_ports, wait_until


def tigerchat(*arguments, binary=None):
    return subprocess.check_output([binary or BINARY, *map(str, arguments)], text=True, timeout=PATIENCE)


def make_key(path):
    return re.search(r"public key (\w+)", tigerchat("key", "make-signing", path))[1]


class Site(contextlib.ExitStack):
    """Nodes as `init` makes them. Those whose names start with `e` are edges only."""

    binary = None

    def __init__(self, folder, names="abc", settings=(), size="dev", flags=(), host="127.0.0.1", binary=None):
        super().__init__()
        first = free_ports(4 * len(names))
        ports = {name: first + 4 * at for at, name in enumerate(names)}
        hosts = [f"--{'edge' if name[0] == 'e' else 'node'}={name}={host}:{port}" for name, port in ports.items()]
        flags = ["--size", size, *flags] if size else flags
        self.id = re.search(r"cluster (\w+)", tigerchat("init", folder, *flags, *hosts, binary=binary))[1]
        settings = {**NO_RATE_LIMITS, **dict(settings)}
        self.folder, self.settings = folder, settings
        self.nodes = {name: Member(folder, name, port, settings, host) for name, port in ports.items()}
        self.program = folder / "tigerctl"
        self.use_tools(binary)
        for node in self.nodes.values():
            node.binary = binary

    def use_tools(self, binary):
        """Chooses the operator's program. `None` is the one under test."""
        self.binary = binary
        self.program.unlink(missing_ok=True)
        self.program.symlink_to(os.path.abspath(binary or BINARY))

    def __getitem__(self, name):
        return self.nodes[name]

    def spawn(self, name):
        self[name].spawn()
        self.callback(self[name].process.wait)
        self.callback(self[name].process.kill)

    def start(self):
        for name in self.nodes:
            self.spawn(name)
        self.ctl("wait", "--timeout", f"{PATIENCE}s")
        return self

    def create_nodes(self, names):
        first = free_ports(4 * len(names), offset=4100)
        ports = {name: first + 4 * at for at, name in enumerate(names)}
        tigerchat("init", self.folder, "--add", *(f"--node={name}=127.0.0.1:{port}" for name, port in ports.items()))
        added = {name: Member(self.folder, name, port, self.settings) for name, port in ports.items()}
        self.nodes = {**self.nodes, **added}

    def add_node(self, name):
        """Creates and starts a node. The others are not reloaded, so they can only learn of it from the directory."""
        self.create_nodes([name])
        self.spawn(name)
        self.ctl("node", "add", name, "--timeout", f"{PATIENCE}s")

    def stop(self, name, how=signal.SIGTERM):
        self[name].process.send_signal(how)
        self[name].process.wait(PATIENCE)

    def command(self, *arguments, operator="operator"):
        return [self.program, "--config", self.folder / operator / "tigerchat.toml", *map(str, arguments)]

    def ctl(self, *arguments, code=0, operator="operator"):
        """Standard output or, if a failure is expected, all output."""
        command = self.command(*arguments, operator=operator)
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=2 * PATIENCE, check=False
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr * (code != 0)

    def rows(self, *arguments, **options):
        return [json.loads(line) for line in self.ctl(*arguments, "--json", **options).splitlines()]

    def status(self):
        return json.loads(subprocess.run(self.command("status", "--json"), stdout=subprocess.PIPE, check=False).stdout)

    def serving_status(self):
        """The first status in which every shard has a leader. The balancer may be moving one at any time."""

        def serving():
            status = self.status()
            return status["primary"] and all(status["leaders"].values()) and status

        return wait_until("every shard has a leader", serving)

    def shards(self):
        return self.rows("shards")[0]

    def rooms_by_shard(self, tenant="default"):
        """For each of a tenant's shards, a room that the documented hash sends there."""
        (ranges,) = [row["shards"] for row in self.rows("tenant", "list") if row["tenant"] == tenant]
        buckets = {f"room-{n}": int(hashlib.sha256(f"room-{n}".encode()).hexdigest()[:3], 16) for n in range(5000)}
        return {
            it["shard"]: next(room for room, at in buckets.items() if it["first_bucket"] <= at <= it["last_bucket"])
            for it in ranges
        }

    def history(self, room, *flags):
        entries = self.rows("tail", room, "--last", 10**9, "--no-follow", *flags)
        return [(int(entry["seq"]), json.loads(entry["body"])) for entry in entries]

    def edit_all(self, change):
        """Changes every configuration, and reloads the running nodes."""
        for path in self.folder.glob("*/tigerchat.toml"):
            path.write_text(change(path.read_text()))
        for node in self.nodes.values():
            if hasattr(node, "process") and node.process.poll() is None:
                assert "configuration reloaded" in node.reload()

    def add_operator(self, name, role, tables=""):
        (self.folder / name).mkdir()
        key = make_key(self.folder / name / "node.key")
        text = (self.folder / "operator/tigerchat.toml").read_text()
        (self.folder / name / "tigerchat.toml").write_text(text.replace('name = "operator"', f'name = "{name}"'))
        table = f'\n[nodes.{name}]\nroles = ["operator"]\noperator_role = "{role}"\nkeys = ["{key}"]\n'
        self.edit_all(lambda text: text + table + tables)

    def chat(self, name, user="ada", token=None):
        node = self[name]
        return Chat(node.socket_url(), token or node.mint(user))

    def audit(self, name):
        """The complete lines of a node's audit log."""
        text = "".join(path.read_text() for path in sorted((self[name].folder / "data/audit").glob("*.jsonl")))
        return [json.loads(line) for line in text.split("\n")[:-1]]

    def actions(self, name, event="operator"):
        return [line["data"]["statement"]["action"] for line in self.audit(name) if line["event"] == event]


class Client(threading.Thread):
    """Works on one edge after another. A temporary error or a lost connection leads to the next."""

    def __init__(self, site, user, first, room):
        super().__init__(daemon=True)
        self.room = room
        self.site, self.token, self.at = site, site["a"].mint(user), first
        self.stopping, self.error, self.connects = False, None, 0

    def run(self):
        try:
            while not self.is_done():
                names = list(self.site.nodes)
                self.at += 1
                with contextlib.suppress(OSError, WebSocketException):
                    chat = Chat(self.site[names[self.at % len(names)]].socket_url())
                    with chat.socket:
                        self.call(chat, "connect", token=self.token)
                        self.connects += 1
                        self.work(chat)
        except BaseException as error:
            self.error = error

    @staticmethod
    def call(chat, method, **parameters):
        reply = chat.call(method, **parameters)
        if "error" in reply:
            assert reply["error"]["temporary"], reply
            raise ConnectionError(reply)
        return reply[method]

    def is_done(self):
        return self.stopping

    def finish(self):
        self.stopping = True
        self.join(PATIENCE)
        assert not self.is_alive()
        if self.error:
            raise self.error


class Writer(Client):
    """Publishes 0, 1, 2 and so on, each until it is acknowledged. A latency counts from when the message was due."""

    def __init__(self, site, user, first, interval=0.005, room="load"):
        super().__init__(site, user, first, room)
        self.user, self.interval, self.seqs, self.latencies = user, interval, [], []
        self.key, self.due = None, time.monotonic()

    def is_done(self):
        return self.stopping and self.key is None

    def work(self, chat):
        while not self.is_done():
            time.sleep(max(0, self.due - time.monotonic()))
            self.key = self.key or f"{time.time_ns() // 10**6:012x}{os.urandom(10).hex()}"
            done = self.call(chat, "publish", room=self.room, key=self.key, body=[self.user, len(self.seqs)])
            self.latencies.append((self.due, time.monotonic() - self.due))
            self.seqs.append(int(done["seq"]))
            self.key, self.due = None, self.due + self.interval

    def advances(self, since=None):
        count = len(self.seqs) if since is None else since
        wait_until("the writer is served", lambda: self.error or len(self.seqs) > count + 3)


class Reader(Client):
    """Keeps every event that it is sent, so that a repeated one would show."""

    def __init__(self, site, user, first, room="load"):
        super().__init__(site, user, first, room)
        self.events, self.epoch = [], None

    def work(self, chat):
        self.epoch = self.call(chat, "room_open", room=self.room)["epoch"]
        since = {"epoch": self.epoch, "seq": self.events[-1]["seq"] if self.events else "0"}
        chat.socket.send(json.dumps({"id": 99, "subscribe": {"room": self.room, "since": since}}))
        while not self.stopping:
            with contextlib.suppress(TimeoutError):
                frame = json.loads(chat.socket.recv(0.1))
                if "error" in frame:
                    assert frame["error"]["temporary"], frame
                    return
                if event := frame.get("push", {}).get("event"):
                    self.events.append(event)


class Load:
    """A writer and a reader in each room."""

    def __init__(self, site, rooms, interval=0.03):
        self.site, self.pairs = site, []
        for at, room in enumerate(rooms):
            site.chat("a").join(room).socket.close()
            writer = Writer(site, f"writer{at}", at, interval, room)
            self.pairs.append((writer, Reader(site, f"reader{at}", at + 1, room)))
            for client in self.pairs[-1]:
                client.start()

    def advances(self):
        counts = {writer: len(writer.seqs) for writer, _ in self.pairs}
        for writer, count in counts.items():
            writer.advances(count)

    def finish(self):
        """Checks that each acknowledged message was stored once and delivered once, in order."""
        self.advances()
        for writer, _ in self.pairs:
            writer.finish()
        for writer, reader in self.pairs:
            sent = [(seq, [writer.user, count]) for count, seq in enumerate(writer.seqs)]
            assert writer.seqs == list(range(1, len(sent) + 1))
            wait_until("the reader has everything", lambda it=reader, n=sent: it.error or len(it.events) >= len(n))
            reader.finish()
            received = [(int(event["seq"]), event["body"]) for event in reader.events]
            assert received == sent == self.site.history(writer.room)
