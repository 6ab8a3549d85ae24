"""Measures the inbox of a user in 1,000 rooms, publishing to a private room of 10,000, and memory per member."""

import json
import statistics
import tempfile
import time
from pathlib import Path

from clients import Chat
from measure import cpu_seconds, resident_kib
from servers import NO_RATE_LIMITS, Node, wait_until

RUNS = 5
WINDOW = 500
MEMBERS = 10_000


def pipeline(chat, method, commands):
    """Sends commands in windows, and returns when all have succeeded."""
    for first in range(0, len(commands), WINDOW):
        window = commands[first : first + WINDOW]
        for parameters in window:
            chat.socket.send(json.dumps({"id": 1, method: parameters}))
        replies = 0
        while replies < len(window):
            frame = chat.socket.recv()
            assert '"error"' not in frame, frame
            replies += frame.startswith('{"id"')


def inbox_p99_ms(chat):
    times = []
    for _ in range(1_000):
        began = time.perf_counter()
        assert len(chat.call("rooms")["rooms"]["rooms"]) == 20
        times.append(1_000 * (time.perf_counter() - began))
    return statistics.quantiles(times, n=100)[98]


def publishing(node, chat, room):
    """Messages per second, and the node's CPU microseconds for each."""
    count, began, cpu = 50_000, time.perf_counter(), cpu_seconds(node)
    pipeline(chat, "publish", [{"room": room, "body": "x" * 98}] * count)
    return count / (time.perf_counter() - began), 1e6 * (cpu_seconds(node) - cpu) / count


def main():
    with tempfile.TemporaryDirectory() as folder, Node(Path(folder), NO_RATE_LIMITS) as node:
        config = node.folder / "tigerchat.toml"
        config.write_text(config.read_text() + "\n[tenants.default]\nuser_quota_percent = 100\n")
        assert "reloaded" in node.reload()
        ada = Chat(f"ws://localhost:{node.port}/v1/ws", node.tokens["ada"])
        wait_until("the shard runs release 2", lambda: "rooms" in ada.call("rooms"))
        sizes = []
        for run in range(RUNS):
            before = resident_kib(node)
            ada.call("room_create", room=f"large{run}")
            pipeline(ada, "member_set", [{"room": f"large{run}", "user": f"user{number}"} for number in range(MEMBERS)])
            sizes.append(1024 * (resident_kib(node) - before) / MEMBERS)
        print(f"resident bytes per membership, with its entry: {statistics.median(sizes):.0f}")

        ada.call("room_open", room="open")
        pairs = [(publishing(node, ada, "open"), publishing(node, ada, "large0")) for _ in range(RUNS)]
        for index, what in enumerate(["messages a second", "CPU microseconds per message"]):
            medians = [statistics.median(pair[side][index] for pair in pairs) for side in (0, 1)]
            ratio = statistics.median(private[index] / plain[index] for plain, private in pairs)
            print(f"{what}: open {medians[0]:.1f}, private {medians[1]:.1f}, paired ratio {ratio:.3f}")

        pipeline(ada, "room_create", [{"room": f"r{number}", "title": f"Room {number}"} for number in range(1_000)])
        pipeline(ada, "publish", [{"room": f"r{number}", "body": "x" * 98} for number in range(1_000)])
        print(f"rooms, p99: {statistics.median(inbox_p99_ms(ada) for _ in range(RUNS)):.2f} ms")


if __name__ == "__main__":
    main()
