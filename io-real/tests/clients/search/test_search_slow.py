"""Longer random runs on three nodes with two shards, and a rebuild under a rate limit."""

import shutil

import pytest

from searches import Searched
from workload import Workload


@pytest.mark.parametrize("seed", [2, 3])
def test_results_equal_a_scan_of_history_after_kills_of_nodes_and_rebuilds(tmp_path, seed):
    with Searched(tmp_path, names="abc", flags=["--shards", 2]) as site:
        site.service.edit('purge = "1h"', 'purge = "2s"')
        # The workload's own connection is to `a`, so the service starts at another edge.
        edge = f'"wss://127.0.0.1:{site["a"].port}"'
        site.service.edit(f"[{edge},", "[")
        site.service.edit('"]\n', f'",{edge}]\n')
        workload, hits = Workload(site.begin(), seed), 0
        for node in "bcbc":
            for step in range(200):
                workload.step()
                if step == 100:
                    site.kill(node)
            hits += workload.compare()
            site.resume(node)
            site.heals()
        site.service.kill()
        shutil.rmtree(site.service.folder / "data")
        site.service.spawn()
        assert hits + workload.compare() > 300


def test_a_rebuild_waits_out_the_rate_limit(tmp_path):
    limits = {"limits.address_commands_per_second": 100, "limits.address_commands_burst": 10}
    with Searched(tmp_path, settings=limits) as site:
        site.start()
        for number in range(60):
            site.ok("room_open", room=f"room-{number}")
            site.ok("edit", "ada", room=f"room-{number}", seq=site.say("ada", f"room-{number}", "old"), body="new")
        site.enter_context(site.service.spawn()).wait()
        assert site.service.metric("search_messages") == 60
        assert "cannot update" not in site.service.log.read_text()
