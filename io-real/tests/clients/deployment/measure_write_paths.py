"""Latency with and without io_uring: .ci/containers BINARY -s -o python_files='measure_*.py'"""

import json
import statistics
from pathlib import Path

from engine import run

PATHS = {"io_uring": ["--security-opt=seccomp=unconfined"], "threads": []}


def test_write_paths(podman: None, tmp_path: Path) -> None:
    start = ["podman", "run", "--rm", "--user=0", "--network=none", f"--volume={tmp_path}:/tmp"]
    bench = ["tigerchat", "bench", "--dev", "--windows", "1", "--seconds", "2", "--runs", "1", "--json"]
    rounds = [{path: run(*start, *flags, *bench) for path, flags in PATHS.items()} for _ in range(7)]
    for path in PATHS:
        results = [json.loads(printed[path].splitlines()[0]) for printed in rounds]
        for key in ("p50_ns", "p99_ns"):
            times = [round(result[key] / 1e6, 2) for result in results]
            print(path, key[:3], statistics.median(times), "ms, of", times)
