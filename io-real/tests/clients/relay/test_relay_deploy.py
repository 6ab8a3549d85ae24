"""The relay's alerts."""

import subprocess

import yaml

from servers import ROOT

ALERTS = ROOT / "deploy/prometheus/alerts.yml"


def case(firing, minute=9, **relays):
    """Each relay has a sample a minute for each of its metrics."""
    labels = 'job="tigerchat",tenant="default",source="eu",destination="us"'
    series = [
        {"series": f'tigerchat_relay_{name}{{{labels},instance="{relay}"}}', "values": values}
        for relay, metrics in relays.items()
        for name, values in metrics.items()
    ]
    samples = [{"labels": f'{{alertname="TigerChatRelay{name}"}}', "value": 1} for name in firing]
    test = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": f"{minute}m"}
    return {"interval": "1m", "input_series": series, "promql_expr_test": [test | {"exp_samples": samples}]}


def test_a_direction_alerts_only_if_none_of_its_relays_works(tmp_path):
    good = {"up": "1x9", "lag_seconds": "0x9", "rooms_blocked": "0x9", "gaps_total": "0x9"}
    down, gone, slow = good | {"up": "1 0x8"}, {"up": "1 1 stale"}, good | {"lag_seconds": "0+60x9"}
    cases = [
        case([], a=good, b=down, c=gone, d=slow),
        case(["Down"], a=down),
        case(["Down"], a=gone),
        case(["Lags"], a=slow, b=down),
        case(["Blocked"], a=good | {"rooms_blocked": "0 1x8"}, b=down),
        case(["Gap"], a=good | {"gaps_total": "1x9"}, b=good),
        case([], 70, a={"gaps_total": "0 1x70"}),
    ]
    (tmp_path / "tests.yml").write_text(yaml.dump({"rule_files": [str(ALERTS)], "tests": cases}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "tests.yml"], check=True)
