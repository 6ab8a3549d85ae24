"""Measures global rooms between two regions, over TLS. It needs root, for network namespaces.

Usage, in io-real/tests/clients:
TIGERCHAT=BINARY TIGERCHAT_RELAY=BINARY PYTHONPATH=.:operate python relay/measure_relay.py [--only PART]
"""

import argparse
import json
import os
import random
import re
import tempfile
import time
from pathlib import Path
from statistics import median, quantiles

from mesh import Mesh

WINDOW = 500


def publish(chat, room):
    """Sends a body of 100 bytes, and returns the time."""
    frame, began = json.dumps({"id": 1, "publish": {"room": room, "body": os.urandom(49).hex()}}), time.perf_counter()
    chat.socket.send(frame)
    return began


def acknowledged(chat):
    while "id" not in (reply := chat.receive()):
        pass
    assert "publish" in reply, reply
    return time.perf_counter()


def summary(seconds):
    return f"p50 {median(seconds) * 1000:.3f} ms, p99 {quantiles(seconds, n=100, method='inclusive')[98] * 1000:.3f} ms"


def latency(mesh, chat, room, args):
    """Pairs in random order. Without the pause, the relay's work for one message would delay the other."""
    assert "room_create" in chat.call("room_create", room="ordinary", kind="open")
    times = {"ordinary": [], room: []}
    for _ in range(args.samples):
        for name in random.sample(list(times), 2):
            time.sleep(random.uniform(0.005, 0.015))
            began = publish(chat, name)
            times[name].append(acknowledged(chat) - began)
    ratio = median(shared / ordinary for ordinary, shared in zip(*times.values(), strict=True))
    return f"ordinary {summary(times['ordinary'])}; global {summary(times[room])}; median ratio of pairs {ratio:.3f}"


def delivery(mesh, chat, room, args):
    """From the send in one region to a subscriber in the other."""
    reader, times = mesh.regions["us"].chat("a").join(room), []
    with reader.socket:
        for _ in range(args.samples):
            time.sleep(random.uniform(0, 0.020))
            began = publish(chat, room)
            assert reader.push("event")["kind"] == 1
            times.append(time.perf_counter() - began)
            acknowledged(chat)
            reader.socket.send("{}")
    return f"{summary(times)}, of which the one-way delay is {args.round_trip * 500:g} ms"


def catch_up(mesh, chat, room, args):
    """From the start of a relay, with its logins, until the peer has the last entry."""
    mesh.relays["eu"].process.kill()
    for at in range(args.entries + WINDOW):
        if at >= WINDOW:
            acknowledged(chat)
        if at < args.entries:
            publish(chat, room)
    head, began = chat.call("room_info", room=room)["room_info"]["head"], time.perf_counter()
    relay = mesh.relays["eu"] = mesh.add_relay("eu")
    while mesh.regions["us"].ok("room_info", room=room)["head"] != head:
        assert time.perf_counter() - began < 600, relay.log.read_text()
        time.sleep(0.1)
    took = time.perf_counter() - began
    peak = int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{relay.process.pid}/status").read_text())[1])
    return f"{args.entries} entries in {took:.1f} s; the relay's peak memory is {peak / 1024:.1f} MiB"


def main():
    parts = {it.__name__: it for it in (latency, delivery, catch_up)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=parts, action="append")
    parser.add_argument("--round-trip", type=float, default=0.150, help="between the regions, in seconds")
    parser.add_argument("--samples", type=int, default=500, help="of each latency")
    parser.add_argument("--entries", type=int, default=100_000, help="to catch up")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=3, help="in each region")
    parser.add_argument("--size", default="dev", help="of the data files")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, Mesh(Path(folder)) as mesh:
        eu, _ = mesh.start(args.round_trip, args.size, eu="abc"[: args.nodes], us="abc"[: args.nodes])
        for name in args.only or parts:
            mesh.create_room(eu, name, kind="open")
            mesh.converged(name)
            chat = eu.chat("a", token=eu.token)
            with chat.socket:
                print(f"{name}: {parts[name](mesh, chat, name, args)}", flush=True)


if __name__ == "__main__":
    main()
