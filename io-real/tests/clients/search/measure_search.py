"""The search service's rebuild rate, query times, and time until a message is found. Prints lines of JSON.

Usage, in the parent folder: PYTHONPATH=.:operate:apis python search/measure_search.py [MESSAGES]
"""

import itertools
import json
import random
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from searches import Searched, post
from servers import wait_until

ROOMS, OPEN_ROOMS, USERS, MEMBERS = 1000, 100, 500, 25
VOCABULARY, BATCH, QUERIES, PROBES = 50_000, 500, 300, 100
LIFETIME = 4 * 3600


class Corpus:
    """Messages of 3 to 20 words by Zipf's law. The most frequent word is in about 60% of them."""

    def __init__(self) -> None:
        self.random = random.Random(1)
        letters = "abcdefghijklmnopqrstuvwxyz"
        self.words = ["".join(self.random.choices(letters, k=self.random.randint(3, 9))) for _ in range(VOCABULARY)]
        self.weights = list(itertools.accumulate(1 / rank for rank in range(1, VOCABULARY + 1)))

    def text(self, count: int = 0) -> str:
        return " ".join(
            self.random.choices(self.words, cum_weights=self.weights, k=count or self.random.randint(3, 20))
        )

    def queries(self) -> dict[str, Callable[[], dict]]:
        """Their words are as frequent as in the messages, so many match a large part of them."""
        return {
            "word": lambda: {"query": self.text(1)},
            "word, newest": lambda: {"query": self.text(1), "order": "newest"},
            "two words": lambda: {"query": self.text(2)},
            "phrase": lambda: {"query": f'"{self.text(2)}"'},
            "prefix": lambda: {"query": self.text(1)[:3] + "*"},
            "word without another": lambda: {"query": self.text(1), "exclude": self.text(1)},
            "author": lambda: {"users": [f"user-{self.random.randrange(USERS)}"]},
            "word in a room": lambda: {"query": self.text(1), "rooms": [f"room-{self.random.randrange(OPEN_ROOMS)}"]},
        }


def fill(site: Searched, corpus: Corpus, count: int) -> None:
    members = [corpus.random.sample([f"user-{n}" for n in range(USERS)], MEMBERS) for _ in range(ROOMS)]
    for number in range(ROOMS):
        kind = "open" if number < OPEN_ROOMS else "private"
        site.ok("room_create", room=f"room-{number}", kind=kind, members=members[number])
    token = site.token("backend", server=True, exp=time.time() + LIFETIME)
    for _ in range(count // BATCH):
        # Half of the messages are in the open rooms.
        rooms = [
            corpus.random.randrange(*corpus.random.choice([(OPEN_ROOMS,), (OPEN_ROOMS, ROOMS)])) for _ in range(BATCH)
        ]
        batch = [
            {"room": f"room-{it}", "as": corpus.random.choice(members[it]), "body": {"text": corpus.text()}}
            for it in rooms
        ]
        while batch:
            results = post(site["a"].port, token, {"messages": batch}, path="/v1/messages")[1]["results"]
            assert all(it["status"] in (201, 429, 503) for it in results), results
            batch = [message for message, it in zip(batch, results, strict=True) if it["status"] != 201]


def rebuild(site: Searched) -> dict:
    service = site.service
    service.kill()
    shutil.rmtree(service.folder / "data", ignore_errors=True)
    began = time.monotonic()
    service.spawn()
    while not service.admin("/readyz"):
        assert service.process.poll() is None and time.monotonic() < began + 1800
        time.sleep(0.05)
    seconds, messages = time.monotonic() - began, int(service.metric("search_messages"))
    status = Path(f"/proc/{service.process.pid}/status").read_text()
    peak = int(status.split("VmHWM:")[1].split()[0]) >> 10
    return {"messages": messages, "rebuild_per_s": round(messages / seconds), "peak_mib": peak}


def percentiles(seconds: list[float]) -> dict:
    cuts = statistics.quantiles(seconds, n=100, method="inclusive")
    return {"p50_ms": round(1000 * cuts[49], 1), "p99_ms": round(1000 * cuts[98], 1)}


def search(site: Searched, user: str, body: dict) -> tuple[float, list]:
    """Through the edge, as clients do it."""
    token = site.token(user)
    began = time.monotonic()
    status, reply, _ = post(site["a"].port, token, body)
    assert status == 200, reply
    return time.monotonic() - began, reply["hits"]


def time_until_found(site: Searched, number: int) -> float:
    began = time.monotonic()
    site.say("user-0", "room-0", f"probe{number}")
    while not search(site, "user-1", {"query": f"probe{number}"})[1]:
        assert time.monotonic() < began + 60
        time.sleep(0.005)
    return time.monotonic() - began


def main(folder: Path, count: int) -> None:
    corpus = Corpus()
    with Searched(folder, size="standard") as site:
        fill(site.start(), corpus, count)
        site.enter_context(site.service.spawn())
        for _ in range(3):
            print(json.dumps(rebuild(site)), flush=True)
        everything = []
        for kind, query in corpus.queries().items():
            users = (f"user-{corpus.random.randrange(USERS)}" for _ in range(QUERIES))
            seconds = [search(site, user, query())[0] for user in users]
            everything += seconds
            print(json.dumps({"query": kind} | percentiles(seconds)), flush=True)
        print(json.dumps({"query": "all"} | percentiles(everything)))
        # The backend's connection has been silent for too long.
        site.backends.clear()
        print(json.dumps({"until_found": percentiles([time_until_found(site, it) for it in range(PROBES)])}))
        print(json.dumps({"index_mib": round(len(wait_until("the files are read", site.service.files)) / 2**20, 1)}))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        main(Path(scratch), int(sys.argv[1]) if len(sys.argv) > 1 else 2_000_000)
