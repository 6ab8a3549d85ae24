"""Regions in network namespaces, with a slow link between each two. It needs root."""

import contextlib
import fcntl
import functools
import itertools
import os
import struct
import subprocess
import sys

from relays import Region, Relay, init

from operate.regions import two_regions
from operate.regions.two_regions import TUN_WITHOUT_HEADER, TUNSETIFF, LongLink, ip
from servers import wait_until


class Mesh(LongLink):
    """This thread moves to a further namespace, which reaches all regions without delay."""

    def __init__(self, folder):
        contextlib.ExitStack.__init__(self)
        self.folder, self.hosts, self.sides, self.wires, self.regions, self.relays = folder, {}, {}, {}, {}, {}

    def start(self, round_trip, size="dev", **nodes):
        """Takes the names of each region's nodes, and returns the regions. Each has one relay."""
        self.callback(self.enter, self.current())
        self.hub = self.create()
        for at, name in enumerate(nodes):
            self.hosts[name], self.sides[name] = f"10.62.{at}.2", self.create()
            ip(f"link add near type veth peer name side{name} netns /proc/{os.getpid()}/fd/{self.hub}")
            ip(f"address add {self.hosts[name]}/24 dev near", "link set near up")
            self.enter(self.hub)
            ip(f"address add 10.62.{at}.1/24 dev side{name}", f"link set side{name} up")
        for pair in itertools.combinations(nodes, 2):
            ends = [self.device(*pair), self.device(*reversed(pair))]
            command = [sys.executable, two_regions.__file__, *map(str, [round_trip / 2, *ends])]
            environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
            wire = subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=ends, env=environment)
            self.wires[pair] = self.enter_context(wire)
        regions = [self.install(name, name, names=names, size=size) for name, names in nodes.items()]
        self.configs = {it.name: init(self.folder / f"relay-{it.name}", it, regions) for it in regions}
        for region in regions:
            region.start()
        self.relays = {name: self.add_relay(name) for name in nodes}
        return regions

    def device(self, name, peer):
        with self.inside(name):
            end = self.enter_context(open("/dev/net/tun", "r+b", buffering=0)).fileno()  # noqa: SIM115
            fcntl.ioctl(end, TUNSETIFF, struct.pack("16sH", f"to{peer}".encode(), TUN_WITHOUT_HEADER))
            ip(f"link set to{peer} mtu 60000 txqueuelen 20000 up")
            ip(f"route add {self.hosts[peer]} dev to{peer} src {self.hosts[name]}")
        return end

    def install(self, name, folder, **options):
        peers, inside = [it for it in self.hosts if it != name], functools.partial(self.inside, name)
        self.regions[name] = Region(self.folder / folder, name, peers, inside, host=self.hosts[name], **options)
        return self.enter_context(self.regions[name])

    def add_relay(self, name):
        with self.inside(name):
            return self.enter_context(Relay(self.configs[name], self.hosts[name]))

    def cut(self, *names):
        """Drops the packets on the links that have all these regions. Without a name, it restores all links."""
        for pair, wire in self.wires.items():
            os.write(wire.stdin.fileno(), bytes([bool(names) and set(names) <= set(pair)]))

    def create_room(self, home, room, **options):
        home.ok("room_create", room=room, regions=list(self.regions), idempotency_key=room, **options)
        for region in self.regions.values():
            region.await_room(room)

    def converged(self, room):
        """Waits until the relays have nothing left to do, compares all copies, and returns their messages."""
        regions = self.regions.values()
        wait_until("the heads are equal", lambda: len({it.ok("room_info", room=room)["head"] for it in regions}) == 1)
        wait_until("no region lags", lambda: not any(it.lag(room) for it in regions))
        first, *others = (shared_state(region, room) for region in regions)
        assert others == [first] * len(others)
        return first["messages"]


def shared_state(region, room):
    entries = region.merged(room)
    ids = {entry["seq"]: entry["origin"]["id"] for entry in entries}
    assert list(ids.values()) == sorted(set(ids.values()))
    assert sorted(map(int, ids)) == list(range(1, len(entries) + 1))
    fields = ("author", "body", "erased", "reactions")
    return {
        "entries": [(ids[it["seq"]], it["kind"], it["author"], it.get("erased")) for it in entries],
        "messages": [
            {name: it.get(name) for name in fields} | {"parent": ids.get(it.get("parent"))}
            for it in region.merged(room, current=True)
        ],
        "members": [(it["user"], it["role"]) for it in region.ok("members", room=room)["members"]],
    }
