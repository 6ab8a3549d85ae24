"""A cluster with a standby region: on loopback, or with each region in a network namespace of its own."""

import collections
import contextlib
import ctypes
import fcntl
import json
import os
import select
import struct
import subprocess
import sys
import time

from accidents import Fragile
from operated import tigerchat
from servers import PATIENCE, Member, free_ports, wait_until

MAIN, WEST = "abc", "xyz"
CLONE_NEWNET, TUNSETIFF, TUN_WITHOUT_HEADER = 0x40000000, 0x400454CA, 0x1001
LIBC = ctypes.CDLL(None, use_errno=True)


class Regions(Fragile):
    def __init__(self, folder, link=None, settings=(), **options):
        self.link, self.hosts = link, link.hosts if link else ["127.0.0.1"] * 2
        super().__init__(folder, host=self.hosts[0], settings={"tls.plaintext": "always", **dict(settings)}, **options)

    def spawn(self, name):
        with self.link.inside(name in WEST) if self.link else contextlib.nullcontext():
            super().spawn(name)

    def install_west(self):
        first = free_ports(4 * len(WEST), offset=4100)
        ports = {name: first + 4 * at for at, name in enumerate(WEST)}
        hosts = [f"--node={name}={self.hosts[1]}:{port}" for name, port in ports.items()]
        printed = tigerchat("init", self.folder, "--add", "--region", "west", *hosts, binary=self.binary)
        assert "region add west" in printed
        added = {name: Member(self.folder, name, port, self.settings, self.hosts[1]) for name, port in ports.items()}
        self.nodes = self.nodes | added
        for name in WEST:
            self[name].binary = self.binary
            self.spawn(name)

    def region(self, *arguments, **options):
        return self.ctl("region", *arguments, "--timeout", f"{PATIENCE}s", **options)

    def await_mirrors(self):
        wait_until("the mirrors are open", lambda: all(it["op"] for it in self.copies()["shards"][0]["mirrors"]))

    def copies(self):
        return json.loads(
            subprocess.run(self.command("region", "status", "--json"), stdout=subprocess.PIPE, check=False).stdout
        )


class LongLink(contextlib.ExitStack):
    """Two namespaces with a slow link between them. This thread moves to a third, which reaches both at once."""

    hosts = ("10.62.0.2", "10.62.1.2")

    def __init__(self, round_trip):
        super().__init__()
        self.callback(self.enter, self.current())
        self.hub, self.sides, ends = self.create(), [], []
        for at, host in enumerate(self.hosts):
            self.sides.append(self.create())
            ends.append(self.enter_context(open("/dev/net/tun", "r+b", buffering=0)).fileno())  # noqa: SIM115
            fcntl.ioctl(ends[-1], TUNSETIFF, struct.pack("16sH", b"far", TUN_WITHOUT_HEADER))
            ip(f"link add near type veth peer name side{at} netns /proc/{os.getpid()}/fd/{self.hub}")
            ip(f"address add {host}/24 dev near", "link set near up", "link set far mtu 60000 txqueuelen 20000 up")
            ip(f"route add {self.hosts[1 - at]} dev far src {host}")
            self.enter(self.hub)
            ip(f"address add 10.62.{at}.1/24 dev side{at}", f"link set side{at} up")
        command = [sys.executable, __file__, *map(str, [round_trip / 2, *ends])]
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
        self.relay = self.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=ends, env=environment)
        )

    def current(self):
        return self.enter_context(open("/proc/thread-self/ns/net")).fileno()

    def create(self):
        assert LIBC.unshare(CLONE_NEWNET) == 0, "network namespaces need root"
        ip("link set lo up")
        return self.current()

    @staticmethod
    def enter(namespace):
        assert LIBC.setns(namespace, CLONE_NEWNET) == 0

    @contextlib.contextmanager
    def inside(self, side):
        self.enter(self.sides[side])
        try:
            yield
        finally:
            self.enter(self.hub)

    def cut(self, is_cut):
        os.write(self.relay.stdin.fileno(), bytes([is_cut]))

    def hide(self, side, is_hidden):
        """Also cuts a region off from the clients and the operator."""
        ip(f"link set side{side} {'down' if is_hidden else 'up'}")


def ip(*commands):
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def relay(delay, ends):
    """Passes packets between two devices until standard input ends. A byte there says whether to drop them."""
    queue, is_cut = collections.deque(), False
    while True:
        wait = max(0, queue[0][0] - time.monotonic()) if queue else None
        for source in select.select([0, *ends], [], [], wait)[0]:
            if not (data := os.read(source, 1 << 16)):
                return
            if source == 0:
                is_cut = data[-1]
            elif not is_cut:
                queue.append((time.monotonic() + delay, sum(ends) - source, data))
        while queue and queue[0][0] <= time.monotonic():
            os.write(*queue.popleft()[1:])


if __name__ == "__main__":
    relay(float(sys.argv[1]), [int(end) for end in sys.argv[2:]])
