"""A real cluster on loopback, and direct access to it: the reference that the SDKs are compared with."""

import contextlib
import http.client
import itertools
import json
import os
import random
import secrets
import socket
import subprocess
import time
from pathlib import Path

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from websockets.sync.client import connect

ROOT = Path(__file__).resolve().parents[2]
BINARY = os.environ.get("TIGERCHAT", str(ROOT / "target/release/tigerchat"))
# Generous: a loaded machine is slow, not wrong.
DEADLINE = int(os.environ.get("TIGERCHAT_TEST_DEADLINE", "60"))
REPLICAS = ("a", "b", "c")
# A user holds an eighth of a `dev` shard's key table.
KEYS_PER_USER = 4096
SETTINGS = {
    "edge.ping_interval": "1s",
    "limits.user_commands_per_second": 0,
    "limits.address_commands_per_second": 0,
}
PEM = Ed25519PrivateKey.generate().private_bytes(
    serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
)
KEYS = {"HS256": secrets.token_hex(32), "EdDSA": PEM.decode()}


def wait_until(what, condition):
    deadline = time.monotonic() + DEADLINE
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.01)
    return value


def token(user, ttl=3600, **claims):
    now = time.time()
    return jwt.encode({"sub": user, "iat": now, "exp": now + ttl, **claims}, jwt.Key.load(KEYS["HS256"], "HS256"))


def new_key():
    return f"{time.time_ns() // 1_000_000:012x}{secrets.token_hex(10)}"


def tigerchat(*arguments):
    done = subprocess.run([BINARY, *arguments], capture_output=True, text=True, timeout=DEADLINE, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def free_ports(count):
    """The first of `count` consecutive free ports, below those of clients and in a range of this worker's own."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0")[2:]) % 8
    for first in random.sample(range(12000 + worker * 1000, 13000 + worker * 1000, 25), 40):
        with contextlib.ExitStack() as stack, contextlib.suppress(OSError):
            for port in range(first, first + count):
                stack.enter_context(socket.socket()).bind(("127.0.0.1", port))
            return first
    raise AssertionError("no free ports")


class Node:
    def __init__(self, folder, peer_port):
        self.folder, self.port, self.admin_port = folder, peer_port + 1, peer_port + 3
        self.process = None

    def start(self):
        flags = [f"--set={name}={value}" for name, value in SETTINGS.items()]
        with (self.folder / "log").open("a") as log:
            command = [BINARY, "serve", "--config", self.folder / "tigerchat.toml", *flags]
            self.process = subprocess.Popen(command, stderr=log)

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def is_ready(self):
        assert self.is_running(), (self.folder / "log").read_text()
        with contextlib.suppress(OSError):
            return request(self.admin_port, "GET", "/readyz")[0] == 200

    def features(self):
        with connect(f"ws://127.0.0.1:{self.port}/v1/ws", proxy=None) as edge:
            edge.send(json.dumps({"id": 1, "connect": {"token": token("probe")}}))
            return json.loads(edge.recv(DEADLINE)).get("connect", {}).get("features", [])

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()


def request(port, method, path, body=None, headers=()):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE)) as connection:
        connection.request(method, path, body, dict(headers))
        response = connection.getresponse()
        return response.status, response.read()


class Access:
    """Calls without an SDK. A subclass has `rpc_port` and `backend_token`."""

    def reply(self, method, bearer=None, **params):
        """The first reply that is not a temporary error."""
        headers = {"Authorization": f"Bearer {bearer or self.backend_token()}"}
        # In the proxy's form, so that an entry which it sends again still matches its chain value.
        body = json.dumps({"id": 1, method: params}, separators=(",", ":"), ensure_ascii=False).encode()

        def attempt():
            reply = json.loads(request(self.rpc_port(), "POST", "/v1/rpc", body, headers)[1])
            return not reply.get("error", {}).get("temporary") and reply

        return wait_until(f"{method} is answered", attempt)

    def call(self, method, **params):
        reply = self.reply(method, **params)
        assert method in reply, reply
        return reply[method]

    def publish(self, room, *bodies):
        for body in bodies:
            self.call("publish", room=room, key=new_key(), body=body)


class Cluster(Access, contextlib.AbstractContextManager):
    """Three nodes with a replica and an edge each, and further nodes with only an edge."""

    def __init__(self, folder, edges=("d", "e"), shards=None):
        self.folder, self.operator = folder, folder / "operator/tigerchat.toml"
        names = [*REPLICAS, *edges]
        ports = dict(zip(names, itertools.count(free_ports(5 * len(names)), 5)))
        flags = [f"--{'node' if name in REPLICAS else 'edge'}={name}=127.0.0.1:{ports[name]}" for name in names]
        flags += [f"--shards={shards}"] if shards else []
        self.id = tigerchat("init", folder, "--size", "dev", *flags).split()[2].rstrip(".")
        self.nodes = [Node(folder / name, ports[name]) for name in names]
        self.replicas, self.edges = self.nodes[:3], self.nodes[3:]
        for node, (algorithm, key) in itertools.product(self.nodes, KEYS.items()):
            (node.folder / algorithm).touch(0o600)
            (node.folder / algorithm).write_text(key)
            with (node.folder / "tigerchat.toml").open("a") as config:
                config.write(f"\n[tenants.default.keys.{algorithm.lower()}]\n")
                config.write(f'algorithm = "{algorithm}"\nkey_file = "{algorithm}"\nserver_tokens = true\n')

    def __exit__(self, *error):
        for node in self.nodes:
            node.kill()

    def start(self):
        """Starts the nodes that do not run, and waits for all."""
        for node in self.nodes:
            if not node.is_running():
                node.start()
        wait_until("the cluster is ready", lambda: all(node.is_ready() for node in self.nodes))

    def primary(self):
        # After a write, the edge that answers knows the current primary.
        self.call("room_open", room="probe")
        return self.replicas[self.call("status")["primary"]]

    def settle(self):
        """Waits until every edge has seen what is committed now, so that no local read is older."""
        op = int(self.call("room_open", room="probe")["op"])
        headers, body = {"Authorization": f"Bearer {token('backend')}"}, '{"id":1,"status":{}}'

        def commit(node):
            return int(json.loads(request(node.port, "POST", "/v1/rpc", body, headers)[1])["status"]["commit"])

        wait_until("the edges have caught up", lambda: all(commit(node) >= op for node in self.edges))

    def backup(self, folder):
        node = self.primary()
        (data,) = (node.folder / "data").glob("*.tigerchat")
        tigerchat("backup", "--file", data, "--key", node.folder / "master.key", "--out", folder)
        return folder, node.folder / "master.key"

    def restore(self, backup, backup_key):
        for number, node in enumerate(self.replicas):
            (node.folder / "data").mkdir()
            source = ["--from", backup, "--backup-key", backup_key, "--unverified"]
            target = ["--key", node.folder / "master.key", "--out", node.folder / f"data/replica-{number}.tigerchat"]
            tigerchat("restore", *source, "--cluster", self.id, "--replica", str(number), *target)

    def ctl(self, *arguments):
        return tigerchat("ctl", "--config", self.operator, *arguments)

    def retain(self, room, messages):
        """Removes old entries of a room, and returns the first that is left."""
        tigerchat("retention", "set", "--config", self.operator, "--room", room, "--messages", str(messages))
        self.settle()
        return int(self.call("history", room=room, limit=1, consistency="linearizable")["first"])

    def rpc_port(self):
        return next(node.port for node in self.replicas if node.is_running())

    def backend_token(self):
        return token("backend", server=True)

    def flood(self, room, texts, user="backend"):
        """Publishes many bodies quickly. They are JSON texts, and are stored exactly so."""
        texts = list(texts)
        with connect(f"ws://127.0.0.1:{self.replicas[0].port}/v1/ws", proxy=None, max_queue=None) as edge:
            replies = (frame for frame in map(json.loads, edge) if "id" in frame)
            edge.send(json.dumps({"id": 1, "connect": {"token": token(user, server=True)}}))
            assert "connect" in next(replies)
            for start in range(0, len(texts), 200):
                batch = texts[start : start + 200]
                for text in batch:
                    edge.send(f'{{"id":2,"publish":{{"room":"{room}","body":{text}}}}}')
                for reply in itertools.islice(replies, len(batch)):
                    assert "publish" in reply, reply

    def forget_keys(self, user):
        """Moves the user's key horizon past every key that exists now."""
        self.call("room_open", room="filler")
        self.flood("filler", ["0"] * (KEYS_PER_USER + 200), user)

    def history(self, room, first=1):
        entries = []
        while True:
            query = {"from": first + len(entries), "limit": 200, "consistency": "linearizable"}
            page = self.call("history", room=room, **query)
            entries += page["messages"]
            if not page["newer"]:
                return entries
