"""A real Prometheus with the files of deploy/, and traffic for it to see."""

import json
import re
import subprocess
import urllib.parse

import yaml

from servers import ROOT, Process, free_ports, get, wait_until
from transports import Rest

DEPLOY = ROOT / "deploy"
ALERTS = yaml.safe_load((DEPLOY / "prometheus/alerts.yml").read_text())["groups"][0]["rules"]


def samples(text):
    """Values by series, as in `replica_op{shard="1"}`."""
    return {name: float(value) for name, value in re.findall(r"^tigerchat_(\S+) (\S+)$", text, re.MULTILINE)}


class Writer:
    def __init__(self, node):
        self.rest = Rest(node, node.mint("ada"))
        self.rest("PUT", "/rooms/general")

    def publish(self, count=1):
        for _ in range(count):
            self.rest("POST", "/rooms/general/messages", {"body": "hi"})


class Prometheus(Process):
    def __init__(self, folder, nodes):
        config = yaml.safe_load((DEPLOY / "prometheus/prometheus.yml").read_text())
        targets = [f"127.0.0.1:{node.admin_port}" for node in nodes]
        config["scrape_configs"][0].update(scrape_interval="1s", static_configs=[{"targets": targets}])
        config["rule_files"] = [str(DEPLOY / "prometheus" / name) for name in config["rule_files"]]
        self.spawn(folder, config)

    def spawn(self, folder, config):
        (folder / "prometheus.yml").write_text(yaml.dump({**config, "global": {"evaluation_interval": "1s"}}))
        self.address = f"127.0.0.1:{free_ports(1, offset=4005)}"
        flags = [f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/tsdb", "--log.level=warn"]
        self.process = subprocess.Popen(["prometheus", *flags, f"--web.listen-address={self.address}"])

    def wait(self):
        wait_until("Prometheus is ready", lambda: get(f"http://{self.address}/-/ready"))

    def api(self, path, **parameters):
        answer = get(f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}")
        assert answer, f"Prometheus refuses {path} {parameters}"
        return json.loads(answer)["data"]

    def query(self, expression):
        return [float(series["value"][1]) for series in self.api("query", query=expression)["result"]]

    def alerts(self):
        """Those that are pending or firing."""
        return {alert["labels"]["alertname"] for alert in self.api("alerts")["alerts"]}
