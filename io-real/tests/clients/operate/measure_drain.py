"""Measures what a drain and a rolling restart add to the p99 latency of a publish.

Usage, in io-real/tests/clients: TIGERCHAT=BINARY python -m operate.measure_drain [--runs N]

Clients publish on a fixed schedule over all three nodes. A latency counts from the time at which the message was due, so
it includes reconnects and the messages that queue behind them. A client that is sent away reconnects at once.
"""

import argparse
import gc
import statistics
import tempfile
import time
from pathlib import Path

from operate.operated import Site, Writer

# Messages that are due this long after an operation still count toward it.
AFTER = 0.25


def idle(site):
    time.sleep(3)


def drain(site):
    name = site.status()["primary"]
    site.ctl("drain", name)
    site.ctl("undrain", name)


def rolling_restart(site):
    for name in site.nodes:
        site.ctl("drain", name)
        site.stop(name)
        site.spawn(name)
        site.ctl("wait", name)


def measure(site, operation, clients, rate):
    """The p99 and the maximum in milliseconds, and the number of messages."""
    writers = [Writer(site, f"user{at}", at, clients / rate) for at in range(clients)]
    start = time.monotonic()
    for at, writer in enumerate(writers):
        writer.due = start + at / rate
        writer.start()
    time.sleep(1)
    began = time.monotonic()
    operation(site)
    time.sleep(AFTER)
    ended = time.monotonic()
    while any(writer.due < ended and writer.is_alive() for writer in writers):
        time.sleep(0.05)
    for writer in writers:
        writer.finish()
    took = sorted(1000 * took for writer in writers for due, took in writer.latencies if began <= due < ended)
    return took[len(took) * 99 // 100], took[-1], len(took)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--clients", type=int, default=12)
    parser.add_argument("--rate", type=int, default=600, help="messages per second, of all clients together")
    parser.add_argument("--size", choices=["dev", "standard"], default="standard")
    parser.add_argument("--dir", help="where the data files go [default: the temporary folder]")
    args = parser.parse_args()
    # A collection would stop all clients, and count as latency.
    gc.disable()
    with tempfile.TemporaryDirectory(dir=args.dir) as folder, Site(Path(folder) / "cluster", size=args.size) as site:
        site.start().chat("a").join("load").socket.close()
        results = {operation: [] for operation in (idle, drain, rolling_restart)}
        for _ in range(args.runs):
            for operation, runs in results.items():
                runs.append(measure(site, operation, args.clients, args.rate))
    base = statistics.median(p99 for p99, _, _ in results[idle])
    print(f"{args.rate} messages per second from {args.clients} clients; medians of {args.runs} runs")
    for operation, runs in results.items():
        p99, longest, count = map(statistics.median, zip(*runs, strict=True))
        print(
            f"{operation.__name__:<16} p99 {p99:6.1f} ms ({p99 - base:+.1f})  max {longest:6.1f} ms  {count:.0f} messages"
        )


if __name__ == "__main__":
    main()
