"""The units and the runbooks of the optional services."""

import os
import re
import subprocess

import pytest
import yaml

from servers import ROOT


def test_each_alert_links_to_a_section():
    for group in yaml.safe_load((ROOT / "deploy/prometheus/alerts.yml").read_text())["groups"][1:]:
        for alert in group["rules"]:
            page, section = alert["annotations"]["runbook_url"].split("#")
            assert re.search(
                f"^## {section.replace('-', ' ')}$", (ROOT / page).read_text(), re.MULTILINE | re.IGNORECASE
            )


@pytest.mark.parametrize(
    ("name", "program"),
    [("relay@", "TIGERCHAT_RELAY"), ("matrix@", "TIGERCHAT_MATRIX"), ("search", "TIGERCHAT_SEARCH")],
)
def test_systemd_accepts_the_unit_and_finds_it_hardened(tmp_path, name, program):
    service, unit = name.rstrip("@"), tmp_path / f"tigerchat-{name.replace('@', '@default')}.service"
    text = (ROOT / f"deploy/systemd/tigerchat-{name}.service").read_text()
    unit.write_text(text.replace(f"/usr/local/bin/tigerchat-{service}", os.environ[program]))
    verified = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False)
    assert verified.returncode == 0 and unit.name not in verified.stderr
    subprocess.run(["systemd-analyze", "security", "--offline=true", "--threshold=15", unit], check=True)
