"""Measures what idle connections cost a node, and how long they take to reconnect.

Usage: measure.py [CONNECTIONS...]
       measure.py --nodes NODES...    what idle clusters cost, with two shards and one connected user for each node
"""

import os
import re
import statistics
import sys
import tempfile
import time
from pathlib import Path

from clients import Chat
from crowd import Crowd
from servers import FOR_CROWDS, Cluster, Node

RUNS = 3
# One ping interval, so that every connection is pinged once. The clients do not answer, which they may for 55 s.
IDLE_SECONDS = 25
ROOMS = 100
# A multiple of the 2 s in which idle nodes repeat their work.
CLUSTER_SECONDS = 10
WORK = ("signature", "verification", "link_write", "turn", "flush")


def resident_kib(node):
    return int(re.search(r"VmRSS:\s+(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1])


def cpu_seconds(node):
    fields = Path(f"/proc/{node.process.pid}/stat").read_text().split()
    return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def connect(node, count, tls):
    crowd = Crowd(node.port, [node.tokens["ada"]] * count, tls)
    crowd.send(lambda number: {"id": 2, "subscribe": {"room": f"r{number % ROOMS}"}})
    crowd.wait_for(b'"live"')
    return crowd


def run(count, uses_tls):
    with tempfile.TemporaryDirectory() as folder, Node(Path(folder), FOR_CROWDS) as node:
        tls = node.tls() if uses_tls else None
        if tls:
            # The client chooses the key exchange, and OpenSSL's default differs between systems.
            tls.set_ecdh_curve("X25519")
        opener = Chat(f"ws://localhost:{node.port}/v1/ws", node.tokens["ada"])
        for room in range(ROOMS):
            opener.call("room_open", room=f"r{room}")
        before = resident_kib(node)
        with connect(node, count, tls) as crowd:
            # A large frame from each, whose buffers must not stay.
            crowd.send(lambda _: {"id": 3, "ping": {"padding": "x" * 60_000}})
            crowd.wait_for(b'"id":3')
            cpu = cpu_seconds(node)
            time.sleep(IDLE_SECONDS)
            idle, memory = (cpu_seconds(node) - cpu) / IDLE_SECONDS, (resident_kib(node) - before) / max(count, 1)
            node.process.kill()
            node.process.wait()
        node.start()
        began, cpu = time.monotonic(), cpu_seconds(node)
        with connect(node, count, tls):
            return memory, 100 * idle, time.monotonic() - began, cpu_seconds(node) - cpu


def total_work(nodes):
    metrics = "".join(node.admin("/metrics") for node in nodes)
    return {kind: sum(map(float, re.findall(rf'_work_total{{kind="{kind}"}} (.*)', metrics))) for kind in WORK}


def idle_period(nodes):
    """The CPU time of all nodes in cores, and the work of one node in a second."""
    work = total_work(nodes)
    cpu = sum(map(cpu_seconds, nodes))
    time.sleep(CLUSTER_SECONDS)

    cores = (sum(map(cpu_seconds, nodes)) - cpu) / CLUSTER_SECONDS
    rates = {kind: (total - work[kind]) / CLUSTER_SECONDS / len(nodes) for kind, total in total_work(nodes).items()}
    return {"cores": cores, **rates}


def run_cluster(count):
    names = [f"n{number}" for number in range(count)]
    flags = ["--shards", str(2 * count)]
    with tempfile.TemporaryDirectory() as folder, Cluster(Path(folder), flags=flags, names=names) as cluster:
        # Moves of replicas and leaders write to the disks.
        assert any(idle_period(cluster.nodes)["flush"] == 0 for _ in range(30)), "the cluster does not become idle"

        # Reading the inbox opens a session with every shard.
        users = [Chat(node.socket_url(), node.mint(node.folder.name)) for node in cluster.nodes]
        for user in users:
            assert "rooms" in user.call("rooms")
        idle_period(cluster.nodes)

        periods = [idle_period(cluster.nodes) for _ in range(RUNS)]
        return sorted(periods, key=lambda period: period["cores"])[RUNS // 2]


def measure_clusters(counts):
    print(f"median of {RUNS} periods: nodes, the cores that all take, and the work of one node in a second")
    for count in counts:
        print(count, *(f"{name} {value:.3g}" for name, value in run_cluster(count).items()), sep=", ", flush=True)


def measure_connections(counts):
    print(
        f"medians of {RUNS} runs: connections, KiB each, idle CPU %, seconds to reconnect, the node's CPU seconds in it"
    )
    for count in counts:
        for uses_tls in (False, True):
            figures = zip(*(run(count, uses_tls) for _ in range(RUNS)), strict=True)
            print(
                count, "TLS" if uses_tls else "plain", *(f"{statistics.median(one):.2f}" for one in figures), flush=True
            )


if __name__ == "__main__":
    if sys.argv[1:2] == ["--nodes"]:
        measure_clusters(map(int, sys.argv[2:] or ["3", "12"]))
    else:
        measure_connections(map(int, sys.argv[1:] or ["5000", "19000"]))
