"""Measures a standby region and a split. It needs root, for network namespaces.

Usage, in io-real/tests/clients: TIGERCHAT=BINARY PYTHONPATH=.:operate python operate/regions/measure_regions.py PART
"""

import argparse
import json
import statistics
import subprocess
import tempfile
import time
from itertools import pairwise
from pathlib import Path

from two_regions import MAIN, WEST, LongLink, Regions

from operated import Writer
from servers import BINARY

WAIT = ["--timeout", "20m"]


def bench(site, *flags):
    (token := site.folder / "token").write_text(site["a"].mint("bench", "--server"))
    edge = site["a"].socket_url().split("/")[2]
    command = [BINARY, "bench", "--edge", edge, "--token-file", token, "--runs", "1", "--json", *map(str, flags)]
    return subprocess.Popen(command, stdout=subprocess.PIPE)


def result(process):
    """The rate and the median latency of each window."""
    lines = process.communicate()[0].splitlines()
    assert process.returncode == 0
    return [(round(it["acks_per_second"]), it["p50_ns"]) for it in map(json.loads, lines) if "acks" in it]


def timed(site, *arguments):
    began = time.monotonic()
    subprocess.run(site.command(*arguments, *WAIT), check=True, capture_output=True, stdin=subprocess.DEVNULL)
    return round(time.monotonic() - began, 1)


def pause(site, *arguments):
    """The longest time between two acknowledgements of one writer during a command, and the command's duration."""
    site.call("a", "room_open", room="team")
    writer = Writer(site, "ada", 0, 0.01, "team")
    writer.start()
    writer.advances()
    took = timed(site, *arguments)
    writer.advances()
    writer.finish()
    times = [sum(it) for it in writer.latencies]
    return round(max(later - earlier for earlier, later in pairwise(times)), 2), took


def standby(site):
    print("alone", result(bench(site, "--windows", "1,1024", "--seconds", 2)))
    timed(site, "region", "add", "west")
    print("with a standby", result(bench(site, "--windows", "1,1024", "--seconds", 2)))
    timed(site, "region", "add", "west")
    load, lags = bench(site, "--rate", 10_000, "--seconds", 6), []
    while load.poll() is None:
        lags.append(site.copies()["shards"][0]["lag_seconds"])
    print("lag, median and highest", statistics.median(lags), max(lags))
    print("switches", [pause(site, "region", "switch", name) for name in ("west", "main", "west")])


def seeding(site):
    result(bench(site, "--windows", 256, "--size", 4000, "--messages", 50_000))
    print("seconds for 200 MB", timed(site, "region", "add", "west"))


def disk_kib(site, name):
    return int(
        subprocess.run(["du", "-sk", site[name].folder / "data"], capture_output=True, check=False).stdout.split()[0]
    )


def promotion(site):
    result(bench(site, "--windows", 64, "--size", 4000, "--messages", 50_000))
    timed(site, "region", "add", "west")
    nodes = {"main": MAIN, "west": WEST}
    for old, new in [("main", "west"), ("west", "main"), ("main", "west")]:
        site.kill(nodes[old])
        before = most = {name: disk_kib(site, name) for name in nodes[new]}
        with subprocess.Popen(site.command("region", "promote", new, "--accept-loss", *WAIT)) as promote:
            while promote.poll() is None:
                most = {name: max(kib, disk_kib(site, name)) for name, kib in most.items()}
                time.sleep(0.05)
        assert promote.returncode == 0
        print("KiB of each data folder before", before, "and at most", most, flush=True)

        site.resume(nodes[old])
        timed(site, "region", "rejoin", old, "--out", site.folder / f"lost-{time.time_ns()}.jsonl")


def splits(site):
    result(bench(site, "--windows", 1024, "--rooms", 100, "--messages", 2_000_000))
    for flags in (["--shard", 1, "--all"], ["--shard", 2, "--all"], ["--shard", 3]):
        print(*flags, pause(site, "tenant", "split", "default", *flags), flush=True)


def main():
    parts = {it.__name__: it for it in (standby, seeding, promotion, splits)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", choices=parts)
    parser.add_argument("--round-trip", type=float, default=0.150, help="between the regions, in seconds")
    parser.add_argument("--size", default="dev", help="of the data files")
    args = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as folder,
        LongLink(args.round_trip) as link,
        Regions(Path(folder), link, shards=1, size=args.size) as site,
    ):
        site.start()
        if args.part != "splits":
            site.install_west()
        parts[args.part](site)


if __name__ == "__main__":
    main()
