"""The bridge's alerts."""

import subprocess

import yaml

from servers import ROOT


def case(firing, up="1x9", blocked="0x9", lag="0x9", owed="0x9", gaps="0x9"):
    series = {"up{": up, 'link_blocked{room="team",': blocked, 'link_lag_seconds{room="team",': lag}
    series['owed{kind="redactions",'] = owed
    series['owed{kind="gaps",'] = gaps
    samples = [{"labels": f'{{alertname="TigerChatMatrix{name}"}}', "value": 1} for name in firing]
    test = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "9m", "exp_samples": samples}
    inputs = [{"series": f'tigerchat_matrix_{name}job="a",tenant="b"}}', "values": it} for name, it in series.items()]
    return {"interval": "1m", "input_series": inputs, "promql_expr_test": [test]}


def test_each_fault_has_one_alert(tmp_path):
    cases = [
        case([]),
        case(["Down"], up="1 0x8", blocked="0 1x8", lag="0+60x9"),
        case(["Down"], up="1 1 stale"),
        case(["Blocked"], blocked="0 1x8", lag="0+60x9"),
        case(["Owes"], owed="0 1x8"),
        case(["Owes"], gaps="0 1x8"),
        case(["Lags"], lag="0+60x9"),
    ]
    tests = {"rule_files": [str(ROOT / "deploy/prometheus/alerts.yml")], "tests": cases}
    (tmp_path / "tests.yml").write_text(yaml.dump(tests))
    subprocess.run(["promtool", "test", "rules", tmp_path / "tests.yml"], check=True)
