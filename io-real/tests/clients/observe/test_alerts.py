"""The critical alerts for outages, on series that promtool replays."""

import subprocess
from pathlib import Path

import yaml

from monitoring import DEPLOY

# One sample a minute: always, and for the first three minutes.
STAYS, ENDS = "1x9", "1 1 1 stale"


def case(series, critical):
    """`critical` has the names of the alerts that fire in the end. None fires at first."""
    query = 'count by (alertname) (ALERTS{alertstate="firing",severity="critical"})'
    firing = [{"labels": f'{{alertname="TigerChat{name}"}}', "value": 1} for name in critical]
    return {
        "interval": "1m",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "promql_expr_test": [
            {"expr": query, "eval_time": "2m", "exp_samples": []},
            {"expr": query, "eval_time": "8m", "exp_samples": firing},
        ],
    }


def test_an_outage_is_critical_also_if_nothing_reports_it(tmp_path):
    a, b = 'job="tigerchat",instance="a"', 'job="tigerchat",instance="b"'
    shard = {f'tigerchat_shard_exists{{{a},shard="2"}}': STAYS, f'tigerchat_replica_id{{{b},shard="2"}}': ENDS}
    seen_by_a, seen_by_b = (f'tigerchat_cluster_state{{{node},state="unavailable"}}' for node in (a, b))
    cases = [
        case({f"up{{{a}}}": "1 1 1 0x6", f"tigerchat_info{{{a}}}": ENDS}, ["ClusterSilent"]),
        case({'tigerchat_info{job="kubernetes-pods"}': ENDS}, ["ClusterSilent"]),
        case({f"tigerchat_info{{{a}}}": ENDS, f"tigerchat_info{{{b}}}": STAYS}, []),
        case(shard, ["ShardSilent"]),
        case({**shard, f'tigerchat_replica_id{{{a},shard="2"}}': "0x9"}, []),
        case({seen_by_a: "0 0 0 1x6", seen_by_b: "0 0 0 1x6"}, ["Unavailable"]),
        case({seen_by_a: "0 0 0 1x6", seen_by_b: "0x9"}, []),
    ]
    replay(tmp_path, cases)


def test_a_certificate_alerts_near_its_end_whatever_its_lifetime(tmp_path):
    def expiry(days_left, lifetime, severities):
        days = {"expiry_timestamp": days_left, "lifetime": lifetime}
        series = [{"series": f"tigerchat_certificate_{it}_seconds", "values": f"{days[it] * 86400}x9"} for it in days]
        query = 'count by (severity) (ALERTS{alertstate="firing",alertname=~".*Certificate.*"})'
        firing = [{"labels": f'{{severity="{it}"}}', "value": 1} for it in severities]
        test = {"expr": query, "eval_time": "8m", "exp_samples": firing}
        return {"interval": "1m", "input_series": series, "promql_expr_test": [test]}

    quiet = [expiry(40, 820, []), expiry(29, 90, []), expiry(2, 6, [])]
    loud = [expiry(29, 820, ["warning"]), expiry(1, 6, ["warning"]), expiry(0, 90, ["warning", "critical"])]
    replay(tmp_path, quiet + loud)


def test_a_missed_row_alerts_even_if_it_precedes_the_first_scrape(tmp_path: Path) -> None:
    def misses(values: str, fires: bool) -> dict[str, object]:
        series = [
            {"series": f'tigerchat_missed_rows_total{{instance="{it}",shard="1"}}', "values": values} for it in "ab"
        ]
        query = 'count(ALERTS{alertstate="firing",alertname="TigerChatRowsMissed"})'
        test = {"expr": query, "eval_time": "8m", "exp_samples": [{"labels": "{}", "value": 1}] if fires else []}
        return {"interval": "1m", "input_series": series, "promql_expr_test": [test]}

    replay(tmp_path, [misses("0x9", False), misses("0 0 0 1x6", True), misses("1x9", True)])


def warning(name, series, fires, after="8m"):
    query = f'count(ALERTS{{alertstate="firing",alertname="TigerChat{name}"}})'
    test = {"expr": query, "eval_time": after, "exp_samples": [{"labels": "{}", "value": 1}] if fires else []}
    inputs = [{"series": f"tigerchat_{it}", "values": values} for it, values in series.items()]
    return {"interval": "1m", "input_series": inputs, "promql_expr_test": [test]}


def test_a_webhook_without_a_sender_alerts_unless_it_was_removed(tmp_path):
    on_a, on_b = (f'webhook_is_sender{{instance="{it}",webhook="push"}}' for it in "ab")
    a_runs = 'info{instance="a"}'
    cases = [
        ({on_a: "1 1 1 0x6", a_runs: STAYS}, True),
        ({on_a: ENDS, a_runs: ENDS}, True),
        ({on_a: ENDS, a_runs: ENDS, on_b: "0 0 0 1x6"}, False),
        ({on_a: ENDS, a_runs: STAYS}, False),
    ]
    replay(tmp_path, [warning("WebhookUnsent", *it) for it in cases])


def test_differences_and_abandoned_files_alert_only_if_they_last(tmp_path):
    alerts = {"SettingsDiffer": {"settings_differ": "1x70"}, "FilesAbandoned": {"abandoned_files": "2x70"}}
    replay(tmp_path, [warning(*it, *end) for it in alerts.items() for end in [(False, "50m"), (True, "65m")]])


def test_clients_of_a_later_history_alert_only_if_they_keep_waiting(tmp_path):
    cases = [({"edge_later_history_total": "0+5x30"}, True), ({"edge_later_history_total": "0x10 5x20"}, False)]
    replay(tmp_path, [warning("ClientsKnowLaterHistory", *it, "15m") for it in cases])


def replay(tmp_path, cases):
    tests = tmp_path / "tests.yml"
    tests.write_text(yaml.dump({"rule_files": [str(DEPLOY / "prometheus/alerts.yml")], "tests": cases}))
    subprocess.run(["promtool", "test", "rules", tests], check=True)


def test_the_job_for_kubernetes_selects_the_admin_port_of_every_pod(tmp_path):
    (job,) = yaml.safe_load((DEPLOY / "prometheus/kubernetes.yml").read_text())["scrape_configs"]
    # Debian builds promtool without discovery for Kubernetes, so it gets the rest of the job.
    label, value = job.pop("kubernetes_sd_configs")[0]["selectors"][0]["label"].split("=")
    (tmp_path / "job.yml").write_text(yaml.dump({"scrape_configs": [job]}))
    subprocess.run(["promtool", "check", "config", tmp_path / "job.yml"], check=True)
    for name in ("replicas", "edges"):
        manifests = yaml.safe_load_all((DEPLOY / f"kubernetes/{name}.yaml").read_text())
        (pod,) = [it["spec"]["template"] for it in manifests if "template" in it["spec"]]
        assert pod["metadata"]["labels"][label] == value
        assert job["relabel_configs"][0]["regex"] in [port["name"] for port in pod["spec"]["containers"][0]["ports"]]
