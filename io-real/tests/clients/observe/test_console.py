"""The web console, in Chromium."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from clients import curl
from monitoring import Writer
from operate.operated import Site
from servers import NO_RATE_LIMITS, wait_until


@pytest.fixture
def page():
    command = ["node", Path(__file__).parent / "console.js"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as browser:

        def look(**steps):
            print(json.dumps(steps), file=browser.stdin, flush=True)
            shown = json.loads(browser.stdout.readline())
            assert shown["errors"] == []
            return shown

        yield look


@pytest.mark.slow
def test_it_follows_a_cluster_through_load_and_failures(cluster, page):
    # Long timeouts keep the primary in place while Chromium takes the CPU.
    nodes = cluster({**NO_RATE_LIMITS, "timeouts.preset": "wan"})
    primary = nodes.the_one("replica_is_primary")
    url, writer = f"http://127.0.0.1:{primary.admin_port}", Writer(primary)
    page(open=url)

    def all_plots_have_lines():
        writer.publish(5)
        plots = page()["plots"]
        return len(plots) == 4 and all("L" in path for paths in plots.values() for path in paths)

    wait_until("all plots have lines", all_plots_have_lines)
    shown = page(picture="healthy")
    assert shown["state"] == "ready" and shown["requests"] == [f"GET {url}"]
    assert shown["shards"][0][:2] == ["1", primary.folder.name]
    roles = ["primary, edge" if node is primary else "backup, edge" for node in nodes.nodes]
    assert [row[:4] for row in shown["nodes"]] == [["abc"[id], str(id), roles[id], "up"] for id in range(3)]
    assert ["rooms", "1", "4,096", "0 %", ""] in shown["capacity"]
    assert not page(width=375, picture="phone")["overflows"]

    lost, other = (node for node in nodes.nodes if node is not primary)
    lost.process.kill()
    writer.publish(20)
    at = nodes.nodes.index(lost)
    wait_until("a node is missed", lambda: page()["nodes"][at][3] == "unreachable")
    assert int(page(width=1280)["nodes"][at][4].removesuffix(" ops")) >= 20
    other.process.kill()
    wait_until("the quorum is missed", lambda: page()["shards"][0][3] == "1 reached, 2 needed")
    wait_until("it is not ready", lambda: page(picture="no-quorum")["state"].startswith("not ready: the "))
    primary.process.kill()
    wait_until("the node is missed", lambda: "does not answer" in page()["state"])


def test_dev_has_it_and_it_computes_rates_and_quantiles_and_shows_labels_as_text(dev, page):
    page(open=f"http://127.0.0.1:{dev().port}/dev/console")
    wait_until("it shows the replicas", lambda: len(page(picture="dev")["nodes"]) == 3)
    wait_until("it has the verdict", lambda: page()["verdict"] == "healthy")

    def scrape(second):
        buckets = {"0.01": 50, "0.02": 100, "+Inf": 100}
        lines = [f'edge_request_duration_seconds_bucket{{le="{le}"}} {second * n}' for le, n in buckets.items()]
        lines += [f"edge_request_duration_seconds_count {second * 100}", f"edge_commands_total {second * 1500}"]
        lines += [f"uptime_seconds {second}", r'node_linked{peer="<img src=\"x\">",replica="",edge="true"} 1']
        return "".join(f"tigerchat_{line}\n" for line in lines)

    page(metrics=[scrape(2 * second) for second in range(60)])
    wait_until("it has a rate", lambda: "commands 1.5k/s" in page()["legends"])
    shown = page()
    assert {"p50 10 ms", "p99 19.8 ms"} <= set(shown["legends"])
    assert (shown["nodes"][0][0], shown["images"]) == ('<img src="x">', 0)


def test_it_shows_where_many_shards_are_and_which_node_is_down(dev, page):
    url = f"http://127.0.0.1:{dev('--shards', '6').port}"
    page(open=f"{url}/dev/console")
    wait_until("leaders are even", lambda: [row[2:5] for row in page()["nodes"]] == [["up", "6", "2"]] * 3)
    wait_until("the balancer rests", lambda: page()["balancer"] == "Balancer: nothing to do")
    shown = page(picture="shards")
    assert [row[0] for row in shown["shards"]] == ["directory", *"123456"]
    names = [row[0] for row in shown["nodes"]]
    assert all(sorted(row[2].split(", ")) == names and "default" in row[4] for row in shown["shards"][1:])
    assert any(re.fullmatch(r"rooms, shard \d", row[0]) and row[2] == "4,096" for row in shown["capacity"])

    curl("--request", "POST", f"{url}/dev/replicas/2/kill")
    wait_until("the node is missed", lambda: page()["nodes"][2][2] == "down")
    assert all(f"{names[2]} (down)" in row[2] for row in page()["shards"])

    remedy = f"start it, with an empty data folder if its disk is lost, or run tigerctl node remove {names[2]}"
    line = f"node {names[2]} is down: {remedy}. Meanwhile, stop no other node of its shards"
    wait_until("one line stands for all shards", lambda: page()["problems"] == [line])
    wait_until("nothing is promised", lambda: page()["balancer"].endswith("no spare node can take all of its replicas"))


def test_a_node_without_the_directory_leads_with_the_outage(tmp_path, page):
    with Site(tmp_path, "abce", flags=("--shards", 2)) as site:
        site.start().add_node("d")
        page(open=f"http://127.0.0.1:{site['d'].admin_port}")
        wait_until("it is healthy", lambda: page()["verdict"] == "healthy")
        for name in "abc":
            site[name].process.kill()
        wait_until("no shard has a leader", lambda: [row[1] for row in page()["shards"]] == ["none"] * 3)
        shown = page(picture="outage")
        assert shown["verdict"] == "unavailable" and shown["red"][0].startswith("shard 1 has no leader. Start ")
        assert [(row[0], row[2] == "down") for row in shown["nodes"]] == [(name, name in "abc") for name in "abcde"]


def test_the_admin_port_only_reads(serve):
    url = f"http://127.0.0.1:{serve().admin_port}"
    assert curl("--data", "x", f"{url}/console") == "expected GET or HEAD\n"
    assert curl(f"{url}/console.map").startswith("expected /livez")
    assert "content-security-policy: default-src 'none'" in curl("--head", f"{url}/console")
