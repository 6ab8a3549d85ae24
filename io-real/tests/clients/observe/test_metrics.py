"""Metrics and readiness, with Prometheus and promtool."""

import http.client
import json
import re
import shutil
import subprocess

from clients import curl
from issuers import Key
from monitoring import ALERTS, DEPLOY, Prometheus, Writer, samples
from servers import BINARY, NO_RATE_LIMITS, PATIENCE, ROOT, free_ports, get, wait_until

RELEASED = """edge_connections edge_subscriptions edge_requests_in_flight edge_commands_total edge_requests_total
edge_request_nanoseconds_total edge_deliveries_total edge_lagged_total edge_ignored_total shard_view shard_primary
peer_frames_lost_total{why="unroutable"} peer_frames_lost_total{why="dropped"} peer_frames_lost_total{why="refused"}"""


def dashboard_queries():
    panels = json.loads((DEPLOY / "grafana/tigerchat.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    return [query.replace("$job", "tigerchat").replace("$__rate_interval", "1m") for query in queries]


def alert_conditions():
    """As queries that give 0 or 1, so that one whose labels never match shows by giving nothing."""
    return [re.sub(r"(==|<|>) ([\d.]+)($| and)", r"\1 bool \2\3", alert["expr"]) for alert in ALERTS]


def check_with_promtool(text):
    checked = subprocess.run(["promtool", "check", "metrics"], input=text, text=True, capture_output=True, check=False)
    released = 'tigerchat_edge_request_nanoseconds_total use base unit "seconds" instead of "nanoseconds"'
    assert (checked.stdout + checked.stderr).splitlines() == [released]


def test_prometheus_scrapes_a_cluster_and_the_dashboard_and_alerts_work(
    cluster, receiver, issuer, redis, seaweed, tmp_path
):
    hooks, keys, bus = receiver(), issuer([Key("EdDSA", "a")]), redis(free_ports(1, 4_008), "--requirepass", "")
    bucket = seaweed.bucket()

    def prepare(node):
        hooks.register(node)
        bucket.configure(node)
        node.configure(f'[tenants.default.keys.idp]\njwks_url = "{keys.url}"\n')

    nodes = cluster(NO_RATE_LIMITS | {"redis.address": f"127.0.0.1:{bus.port}"}, prepare)
    first, queries = nodes.nodes[0], dashboard_queries() + alert_conditions()
    with Prometheus(tmp_path, nodes.nodes) as prometheus:
        check_with_promtool(first.admin("/metrics"))
        documented = set(re.findall(r"`(\w+)[`{]", (ROOT / "docs/operating/metrics.md").read_text()))
        assert set(re.findall(r"# TYPE tigerchat_(\w+)", first.admin("/metrics"))) - documented == set()
        prometheus.wait()
        wait_until("all are scraped", lambda: prometheus.query("sum(tigerchat_ready)") == [3])
        errors = set(prometheus.api("label/error/values"))
        assert set(re.search(r'error=~"(.*?)"', str(ALERTS))[1].split("|")) <= errors

        writer = Writer(first)

        def every_query_has_data():
            writer.publish()
            writer.rest.request("GET", "/rooms/unknown")
            return all(any(value >= 0 for value in prometheus.query(query)) for query in queries)

        wait_until("every query has data", every_query_has_data)
        named = set(re.findall(r"tigerchat_\w+", " ".join(queries)))
        assert named - set(prometheus.api("label/__name__/values")) == set()
        # The disk is the one thing that the test does not control.
        wait_until("nothing alerts", lambda: prometheus.alerts() <= {"TigerChatDiskAlmostFull"})
        for node in nodes.nodes[1:]:
            node.process.kill()
        expected = {"TigerChatNodeDown", "TigerChatNodeNotReady", "TigerChatNoQuorum", "TigerChatUnavailable"}
        wait_until("the lost quorum alerts", lambda: expected <= prometheus.alerts())
        first.process.kill()
        wait_until("the total outage alerts", lambda: "TigerChatClusterSilent" in prometheus.alerts())
        assert {rule["health"] for rule in prometheus.api("rules")["groups"][0]["rules"]} == {"ok"}


def test_promtool_accepts_the_rules_and_each_links_to_a_section():
    subprocess.run(["promtool", "check", "config", DEPLOY / "prometheus/prometheus.yml"], check=True)
    for alert in ALERTS:
        page, section = alert["annotations"]["runbook_url"].split("#")
        titles = re.findall(r"^## (.*)", (ROOT / page).read_text(), re.MULTILINE)
        assert section in [title.lower().replace(" ", "-") for title in titles], alert["alert"]


def test_the_first_answer_has_every_series(serve):
    node = serve()
    Writer(node).publish()
    expected = samples(node.admin("/metrics")).keys()
    node.process.kill()
    node.process.wait()
    node.spawn()
    admin = http.client.HTTPConnection("127.0.0.1", node.admin_port, timeout=PATIENCE)
    while node.process.poll() is None and admin.sock is None:
        try:
            admin.connect()
        except ConnectionRefusedError:
            pass
    admin.request("GET", "/metrics")
    assert samples(admin.getresponse().read().decode()).keys() == expected


def test_commits_latencies_tables_and_refusals_are_counted(serve):
    node = serve(NO_RATE_LIMITS)
    writer = Writer(node)
    writer.publish(20)
    assert writer.rest.request("GET", "/rooms/unknown")[0] == 404
    curl("--cacert", node.ca, f"https://localhost:{node.port}/nowhere")
    wait_until("it is reported", lambda: node.metric("edge_refusals_total") == 2)
    now = samples(node.admin("/metrics"))
    assert now['edge_refusals_total{error="room_unknown"}'] == now['edge_refusals_total{error="route_unknown"}'] == 1
    assert now['table_rows{shard="1",table="rooms"}'] == 1
    assert now['table_rows_limit{shard="1",table="rooms"}'] == 4096
    assert now['idempotency_horizon_seconds{shard="1"}'] == 86400
    assert now['edge_request_duration_seconds_count{shard="1"}'] == now["edge_requests_total"] >= 21
    assert 21 <= now['replica_commits_total{shard="1"}'] <= now['replica_commit{shard="1"}']
    quorum = now['replica_stage_duration_seconds_sum{shard="1",stage="quorum"}']
    assert quorum > 0 and now['edge_request_duration_seconds_sum{shard="1"}'] > 0
    assert 0 < now['data_file_bytes{shard="1"}'] < now['disk_size_bytes{shard="1"}']


def test_a_stopped_replica_lags_and_is_ready_only_when_it_has_caught_up(cluster):
    nodes = cluster(NO_RATE_LIMITS)
    stopped = nodes.the_one("replica_is_primary")
    member = f'{{shard="1",replica="{nodes.nodes.index(stopped)}"}}'
    stopped.process.terminate()
    stopped.process.wait()
    primary = nodes.the_one("replica_is_primary")
    Writer(primary).publish(60)
    wait_until("it lags", lambda: samples(primary.admin("/metrics"))[f"member_lag_ops{member}"] >= 60)
    wait_until("it is missed", lambda: samples(primary.admin("/metrics"))[f"member_up{member}"] == 0)
    assert primary.metric("replica_view_changes_total") >= 1
    committed = primary.metric("replica_commit")
    stopped.start()
    assert stopped.metric("replica_commit") >= committed
    assert stopped.metric("replica_repairs_total") > 0
    wait_until("the lag is gone", lambda: samples(primary.admin("/metrics"))[f"member_lag_ops{member}"] == 0)


def test_a_replaced_node_is_listed_under_its_new_replica_id(cluster, tmp_path):
    first, _, lost = cluster().nodes
    lost.process.kill()
    lost.process.wait()
    shutil.rmtree(lost.folder / "data")
    config = tmp_path / "operator/tigerchat.toml"
    subprocess.run([BINARY, "ctl", "replace", "c", "--yes", "--no-wait", "--config", config], check=True)
    series = 'node_linked{peer="c",replica="3",edge="true"}'
    wait_until("it has the new id", lambda: series in samples(first.admin("/metrics")))


def test_dev_has_the_released_series_and_those_of_its_replicas(dev):
    url = f"http://127.0.0.1:{dev().port}"
    assert set(RELEASED.split()) <= samples(get(f"{url}/metrics")).keys()
    assert [samples(get(f"{url}/dev/metrics/{id}"))['replica_id{shard="1"}'] for id in range(3)] == [0, 1, 2]
    check_with_promtool(get(f"{url}/dev/metrics"))
    assert curl(f"{url}/dev/metrics/3").startswith("10009")
    curl("--request", "POST", f"{url}/dev/replicas/2/kill")
    assert curl(f"{url}/dev/metrics/2") == "the replica is not running\n"
