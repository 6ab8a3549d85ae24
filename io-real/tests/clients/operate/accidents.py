"""What can happen to a node's data, and what an application sees of it."""

import shutil
import signal

from clients import Chat
from operated import Site
from servers import wait_until


class Fragile(Site):
    """With `shards`, a cluster that has a directory."""

    def __init__(self, folder, shards=0, flags=(), **options):
        super().__init__(folder, flags=["--shards", shards, *flags] if shards else flags, **options)
        self.is_sharded = shards > 0

    def begin(self):
        """Starts the nodes, and publishes twice to a room on each shard."""
        self.start()
        self.rooms = self.rooms_by_shard() if self.is_sharded else {1: "room"}
        if self.is_sharded:
            self.ctl("rebalance", "--step-pause", "500ms")
        self.publish_everywhere("one", 1)
        self.publish_everywhere("two", 2)
        return self

    def call(self, node, method, token=None, **parameters):
        """The first reply that is not a temporary error."""
        replies = []

        def is_answered():
            chat = Chat(self[node].socket_url())
            with chat.socket:
                first = parameters if method == "connect" else {}
                replies.append(chat.call("connect", token=token or self[node].mint("ada"), **first))
                if method != "connect" and "connect" in replies[-1]:
                    replies.append(chat.call(method, **parameters))
            return not replies[-1].get("error", {}).get("temporary")

        wait_until(f"{method} is answered", is_answered)
        return replies[-1]

    def publish(self, room, body, node="a"):
        self.call(node, "room_open", room=room)
        return int(self.call(node, "publish", room=room, body=body, idempotency_key=room + body)["publish"]["seq"])

    def publish_everywhere(self, body, seq, node="a"):
        assert {self.publish(room, body, node) for room in self.rooms.values()} == {seq}

    def fill(self, node, ops):
        """Publishes one message at a time to a room of its own."""
        self.call(node, "room_open", room="filler")
        chat = self.chat(node)
        with chat.socket:
            for _ in range(ops):
                wait_until("it is published", lambda: "publish" in chat.call("publish", room="filler", body="x"))

    def expect(self, *bodies):
        for room in self.rooms.values():
            assert self.history(room) == list(enumerate(bodies, 1))

    def kill(self, names):
        for name in names:
            self.stop(name, signal.SIGKILL)

    def resume(self, names):
        for name in names:
            self.spawn(name)
        for name in names:
            wait_until("the node answers", lambda name=name: self.answers(name))

    def answers(self, name):
        return any(node["name"] == name and node["status"] for node in self.status()["nodes"])

    def unmount(self, names):
        for name in names:
            (self[name].folder / "data").rename(self[name].folder / "volume")

    def mount(self, names):
        for name in names:
            (self[name].folder / "data").rename(self[name].folder / "hidden")
            (self[name].folder / "volume").rename(self[name].folder / "data")

    def wipe(self, names):
        for name in names:
            shutil.rmtree(self[name].folder / "data")

    def files(self, name, pattern="*.tigerchat"):
        return sorted((self[name].folder / "data").glob(pattern))

    def shard_files(self, name, shard):
        first = self.files(name, "replica-*.tigerchat") if shard == 1 else []
        return first + self.files(name, f"shard-{shard}-*.tigerchat")

    def lose_shard(self, shard, names):
        """Restarts these nodes without their files of one shard."""
        self.kill(names)
        for name in names:
            for path in self.shard_files(name, shard):
                path.unlink()
        self.resume(names)

    def reports(self, text):
        """Waits until `status` has this text, and returns the state."""
        seen = []
        wait_until(f"status says {text!r}", lambda: seen.append(self.status()) or text in str(seen[-1]))
        return seen[-1]["state"]

    def heals(self):
        self.ctl("wait", "--timeout", "100s")
