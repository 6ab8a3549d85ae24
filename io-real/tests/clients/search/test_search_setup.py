"""The search service's configuration and alerts."""

import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml

from manual import Example
from searches import Service, command
from servers import ROOT, Dev


@pytest.mark.parametrize(
    ("old", "new", "cause"),
    [
        ('"1h"', '"0s"', "search.purge: expected a time from 1s"),
        ("purge", "purg", "unknown setting `purg`"),
        ("ws://127.0.0.1:1", "ws://chat.example.com", "allow_http"),
        ("[tenants.default]", '[tenants."../x"]', "the name of a tenant"),
        ('[tenants.default]\nkey_file = "default.key"', "[tenants]", "at least one table"),
        ("default.key", "none.key", "tenants.default"),
    ],
)
def test_a_wrong_setting_is_named(tmp_path, old, new, cause):
    service = Service(tmp_path)
    service.init("--edge=ws://127.0.0.1:1")
    assert "is valid" in command("check", "--offline", "--config", service.config)
    service.edit(old, new)
    assert cause in command("check", "--offline", "--config", service.config, code=1)


def test_init_never_overwrites(tmp_path):
    command("init", tmp_path, "--dev")
    before = {it: it.read_bytes() for it in tmp_path.iterdir()}
    assert "18007" in command("init", tmp_path, "--edge=wss://chat.example.com", code=1)
    assert {it: it.read_bytes() for it in tmp_path.iterdir()} == before


def case(firing, up="1x9", lag="0x9", failures="0x9", partial="0x9"):
    series = {"up": up, "lag_seconds": lag, "failures_total": failures, "partial_results_total": partial}
    series["duration_seconds_count"] = "0+100x9"
    samples = [{"labels": f'{{alertname="TigerChatSearch{name}"}}', "value": 1} for name in firing]
    test = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "9m", "exp_samples": samples}
    inputs = [{"series": f'tigerchat_search_{name}{{job="a",tenant="b"}}', "values": it} for name, it in series.items()]
    return {"interval": "1m", "input_series": inputs, "promql_expr_test": [test]}


def test_each_fault_has_one_alert(tmp_path):
    cases = [case([]), case(["Down"], "1 0x8", "0+60x9"), case(["Down"], "1 1 stale"), case(["Lags"], lag="0+60x9")]
    cases += [case(["Fails"], failures="0+20x9"), case(["Fails"], partial="0+20x9"), case([], failures="0+1x9")]
    cases += [case(["Down"], "0x9", failures="0+100x9")]
    tests = {"rule_files": [str(ROOT / "deploy/prometheus/alerts.yml")], "tests": cases}
    (tmp_path / "tests.yml").write_text(yaml.dump(tests))
    subprocess.run(["promtool", "test", "rules", tmp_path / "tests.yml"], check=True)


def test_the_example_of_the_manual(dev: Callable[..., Dev], project: Path) -> None:
    service = Service(project / "search")
    node = dev("--search", f"http://127.0.0.1:{service.port}")
    service.init("--dev", f"--edge=ws://127.0.0.1:{node.port}")

    with service.spawn():
        service.wait()
        Example.of("search.md", {"7878": node.port}).check(project)
