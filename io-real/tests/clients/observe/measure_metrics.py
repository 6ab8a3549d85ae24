"""Measures what metrics cost in throughput, in pairs of `tigerchat bench` runs on fresh development clusters.

One run of a pair uses TIGERCHAT, and has its edge and all replicas scraped every second. The other is not scraped, and
uses --baseline if given: a binary from before a change to the metrics, which adds the cost of recording them.
"""

import argparse
import json
import re
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

PATHS = ["/metrics", "/dev/metrics/0", "/dev/metrics/1", "/dev/metrics/2"]
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def throughput(binary, paths, options):
    command = [binary, "dev", "--ephemeral", "--port", "0", "--line-port", "0"]
    with tempfile.TemporaryDirectory() as folder, subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as dev:
        try:
            address = next(found[1] for line in dev.stdout if (found := re.search(r"open +http://(.*)/", line)))
            token = Path(folder, "token")
            token.touch(0o600)
            token.write_text("demo:bench")
            flags = [f"--windows={options.window}", f"--seconds={options.seconds}", "--runs=1", "--json"]
            command = [binary, "bench", "--edge", address, "--token-file", token, *flags]
            with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as bench:
                while bench.poll() is None:
                    for path in paths:
                        OPENER.open(f"http://{address}{path}", timeout=10).read()
                    time.sleep(1)
                if bench.returncode:
                    sys.exit("the benchmark failed")
                return json.loads(bench.stdout.readline())["acks_per_second"]
        finally:
            dev.terminate()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", metavar="TIGERCHAT")
    parser.add_argument("--baseline")
    parser.add_argument("--pairs", type=int, default=10)
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--window", type=int, default=1024)
    options, costs = parser.parse_args(), []
    runs = [(options.baseline or options.binary, []), (options.binary, PATHS)]
    for pair in range(options.pairs):
        # Alternating the order cancels drift.
        order = -1 if pair % 2 else 1
        without, scraped = [throughput(*run, options) for run in runs[::order]][::order]
        costs.append(100 * (1 - scraped / without))
        print(f"{without:.0f} messages/s without, {scraped:.0f} with metrics: {costs[-1]:+.1f} %", flush=True)
    print(f"median cost {statistics.median(costs):+.1f} %, from {min(costs):+.1f} to {max(costs):+.1f}")


if __name__ == "__main__":
    main()
