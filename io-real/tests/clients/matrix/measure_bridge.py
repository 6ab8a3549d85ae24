"""The bridge's latency and catch-up rate, each beside the homeserver's own. Prints one line of JSON for each of three rounds.

Usage, in the parent folder: PYTHONPATH=.:operate:apis python matrix/measure_bridge.py
"""

import json
import statistics
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bridges import Bridged
from clients import Chat
from homeservers import Synapse, User
from servers import wait_until

SAMPLES, ROOMS, MESSAGES = 30, 20, 2000
# Lets the receiver begin to wait, and Synapse finish its work for the last message.
PAUSE = 0.12


class Receiver:
    def __init__(self, user: User) -> None:
        self.user, self.since = user, user.ok("GET", "sync")["next_batch"]

    def receive(self, text: str) -> None:
        while True:
            page = self.user.ok("GET", "sync", since=self.since, timeout=10_000)
            self.since = page["next_batch"]
            if f'"{text}"' in json.dumps(page):
                return


def latency(name: str, send: Callable[[str], object], receive: Callable[[str], None]) -> float:
    def arrival(text: str) -> float:
        receive(text)
        return time.monotonic()

    samples = []
    with ThreadPoolExecutor() as pool:
        for number in range(SAMPLES):
            arrived = pool.submit(arrival, f"{name} {number}")
            time.sleep(PAUSE)
            began = time.monotonic()
            send(f"{name} {number}")
            samples.append(arrived.result() - began)
    return round(1000 * statistics.median(samples), 1)


def latencies(site: Bridged, room: str, bob: User, mia: User) -> dict[str, float]:
    site.ok("room_open", room=room)
    there = site.bridge.link(room)
    bob.join(there)
    mia.join(there)
    receiver, ada = Receiver(mia), Chat(site["a"].socket_url(), site["a"].mint("ada")).join(room)

    def receive_in_chat(text: str) -> None:
        while ada.push("event").get("body") != {"text": text}:
            pass

    with ada.socket:
        return {
            "native_ms": latency(f"{room} native", lambda text: bob.say(there, text), receiver.receive),
            "to_matrix_ms": latency(
                f"{room} out", lambda it: site.ok("publish", "ada", room=room, body=it), receiver.receive
            ),
            "from_matrix_ms": latency(f"{room} in", lambda text: bob.say(there, text), receive_in_chat),
        }


def rates(site: Bridged, rooms: dict[str, str], bob: User) -> dict[str, float]:
    def catch_up() -> float:
        began = time.monotonic()
        site.bridge.spawn()
        while site.bridge.metric("matrix_carried_total") < MESSAGES:
            assert time.monotonic() < began + 600
            time.sleep(0.05)
        return round(MESSAGES / (time.monotonic() - began), 1)

    # The bridge is down, so the homeserver has no transactions to send beside these messages.
    site.bridge.kill()
    began = time.monotonic()
    with ThreadPoolExecutor(ROOMS) as pool:
        list(pool.map(lambda there: [bob.say(there, "direct") for _ in range(MESSAGES // ROOMS)], rooms.values()))
    figures = {"direct_per_s": round(MESSAGES / (time.monotonic() - began), 1), "from_matrix_per_s": catch_up()}
    site.bridge.kill()
    for room in list(rooms) * (MESSAGES // ROOMS):
        site.ok("publish", "ada", room=room, body="backlog")
    figures["to_matrix_per_s"] = catch_up()
    status = Path(f"/proc/{site.bridge.process.pid}/status").read_text()
    return figures | {"peak_mib": round(int(status.split("VmHWM:")[1].split()[0]) / 1024, 1)}


def main(folder: Path) -> None:
    with Bridged(folder, Synapse(folder / "synapse"), names="abc") as site:
        site.begin()
        bob, mia, rooms = site.homeserver.user("bob"), site.homeserver.user("mia"), {}
        figures = [latencies(site, f"latency-{number}", bob, mia) for number in range(3)]
        for room in (f"room-{number}" for number in range(ROOMS)):
            site.ok("room_create", "ada", room=room, members=[bob.id])
            there = rooms[room] = site.bridge.link(room)
            wait_until("he can join", lambda there=there: bob.request("POST", ["join", there], {})[0] == 200)
        for earlier in figures:
            print(json.dumps(earlier | rates(site, rooms, bob)), flush=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        main(Path(scratch))
