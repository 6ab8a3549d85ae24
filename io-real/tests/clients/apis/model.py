"""Drives a cluster with the reference model's workload. docs/internals/testing/model.md describes it."""

import contextlib
import json
import os
import queue
import random
import subprocess
import time

import relaying
from envelopes import METHODS, Binary, Grpc, Json, Rest
from issuers import Key
from servers import NO_RATE_LIMITS, PATIENCE, ROOT
from transports import LOST

MODEL = os.environ.get("MODEL", str(ROOT / "target/debug/examples/stdio"))
TICK = 0.005
# The model derives the other limits from the size.
FILE_SIZE = 1_000
LIMITS = f"""
[tenants.default]
attachment_size = {FILE_SIZE}
attachment_types = ["image/*", "application/octet-stream"]
attachment_bytes = {20 * FILE_SIZE}
attachment_user_bytes = {8 * FILE_SIZE}
"""


def judge(start_cluster, seed, calls, shards=0, bucket=None):
    """Makes calls on a new cluster, which loses a primary halfway. Returns what was judged."""
    key = Key("HS256")
    table = '[tenants.default.keys.model]\nalgorithm = "HS256"\nkey_file = "model"\nserver_tokens = true\n'
    settings = NO_RATE_LIMITS | {"edge.joins_per_minute": 0, "edge.global_rooms": "user"}
    settings |= relaying.settings("eu", "us", "ap", "sa", "af")
    flags = [f"--shards={shards}"] if shards else []

    def prepare(node):
        node.configure(table, model=key.public)
        if bucket:
            bucket.configure(node, LIMITS)

    with Driver(start_cluster(settings, prepare, flags), key, seed, calls, bucket and FILE_SIZE) as driver:
        return driver.run()


class Driver(contextlib.ExitStack):
    def __init__(self, cluster, key, seed, calls, file_size):
        super().__init__()
        self.cluster, self.key, self.random, self.until_crash = cluster, key, random.Random(seed), calls // 2
        # The last client connects as a user, which takes a connection.
        kinds = [Json, Rest, Binary, Grpc]
        self.kinds = [*kinds[seed % 4 :], *kinds[: seed % 4], [Json, Binary][seed // 4 % 2]]
        self.events, self.connections, self.callers = queue.SimpleQueue(), {}, set()
        self.model = subprocess.Popen([MODEL], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.enter_context(self.model)
        self.callback(lambda: [self.close_client(client) for client in list(self.connections)])
        stateless = [client for client, kind in enumerate(self.kinds) if kind.is_stateless]
        typed = [client for client, kind in enumerate(self.kinds) if kind.is_typed]
        methods = list(METHODS.items())
        rules = {"restricts_immutable": True, "restricts_device_removal": True, "attachments": file_size}
        self.tell(seed=seed, calls=calls, methods=methods, stateless=stateless, typed=typed, **rules)

    def tell(self, **line):
        print(json.dumps(line), file=self.model.stdin, flush=True)

    def run(self):
        self.last_send, answer = time.monotonic(), {}
        while not answer.get("done") or answer["unsettled"]:
            assert time.monotonic() < self.last_send + PATIENCE, answer.get("unsettled", "a call has no answer")
            self.tell(**self.next_event(), now=time.time_ns())
            answer = json.loads(self.model.stdout.readline())
            assert not answer["violation"], answer["violation"]
            for step in answer["steps"]:
                self.take(step["client"], step)
        assert self.until_crash < 0, "the workload has given up"
        assert self.callers == set(range(len(self.kinds))), "a client could not connect"
        return set(answer["covered"])

    def next_event(self):
        try:
            client, token, event = self.events.get(timeout=TICK)
        except queue.Empty:
            return {}
        if isinstance(event.get("received"), Exception):
            raise event["received"]
        if self.connections.get(client, [None])[0] is not token:
            return {}
        if "closed" in event:
            self.close_client(client)
        return event | {"client": client}

    def take(self, client, step):
        if "open" in step:
            self.open_client(client)
        elif "close" in step:
            self.close_client(client)
        else:
            self.send(client, step["send"])

    def open_client(self, client):
        # It tells this connection's events from those of an earlier one.
        token = object()

        def deliver(frame):
            self.events.put((client, token, {"closed": True} if frame is None else {"received": frame}))

        self.connections[client] = [token, None]
        try:
            self.connections[client][1] = self.kinds[client](self.random.choice(self.cluster.running()), deliver)
            self.events.put((client, token, {"opened": True}))
        except LOST:
            deliver(None)

    def close_client(self, client):
        if connection := self.connections.pop(client, [None, None])[1]:
            connection.close()

    def send(self, client, command):
        if members := command.get("connect") or command.get("refresh"):
            claims = json.loads(members["token"])
            members["token"] = self.key.sign(**{name: value for name, value in claims.items() if value is not None})
        if "connect" not in command:
            self.last_send, self.until_crash = time.monotonic(), self.until_crash - 1
            self.callers.add(client)
        self.connections[client][1].send(command)
        if self.until_crash == 0 and "connect" not in command:
            max(self.cluster.running(), key=lambda node: node.metric("replica_is_primary")).__exit__()
