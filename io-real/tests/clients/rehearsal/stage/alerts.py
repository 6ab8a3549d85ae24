"""Prometheus with the archive's alerts, on a faster schedule."""

import re
from pathlib import Path

import yaml

from monitoring import Prometheus

# The divisor of the scrape interval, and of each alert's waiting time, windows and offsets. Thresholds are as shipped.
SPEEDUP = 10
UNIT_SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 86400}


def shortened(duration: str) -> str:
    seconds = int(duration[:-1]) * UNIT_SECONDS[duration[-1]]
    return f"{1000 * seconds // SPEEDUP}ms"


def shortened_rules(text: str) -> dict:
    rules = yaml.safe_load(text)
    for group in rules["groups"]:
        for rule in group["rules"]:
            rule["expr"] = re.sub(r"(\[|offset )(\w+)", lambda found: found[1] + shortened(found[2]), rule["expr"])
            if "for" in rule:
                rule["for"] = shortened(rule["for"])
    return rules


class Monitor(Prometheus):
    """`jobs` has each cluster's admin addresses by the name of the process, which becomes the label `instance`."""

    def __init__(self, folder: Path, deploy: Path, jobs: dict[str, dict[str, str]]) -> None:
        folder.mkdir()
        config = yaml.safe_load((deploy / "prometheus/prometheus.yml").read_text())
        for name in config["rule_files"]:
            rules = shortened_rules((deploy / "prometheus" / name).read_text())
            (folder / name).write_text(yaml.dump(rules))

        (shipped,) = config["scrape_configs"]
        shipped["scrape_interval"] = shortened(shipped["scrape_interval"])
        config["scrape_configs"] = []
        for job, addresses in jobs.items():
            targets = [{"targets": [address], "labels": {"instance": name}} for name, address in addresses.items()]
            config["scrape_configs"].append(shipped | {"job_name": job, "static_configs": targets})

        self.spawn(folder, config)
