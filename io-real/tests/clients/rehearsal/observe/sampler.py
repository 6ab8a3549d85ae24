"""The observations that are made throughout a rehearsal: alerts, resources and the change stream."""

import contextlib
import functools
import os
import re
import threading
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Self

from rehearsal.record import AlertSample, Problem, Record, ResourceSample, Streamed, StreamRestart
from rehearsal.stage import Stage

ALERT_SECONDS = 1
RESOURCE_SECONDS = 3
STREAM_SECONDS = 1
JOIN_SECONDS = 5


def memory_of(pid: int) -> int:
    """The bytes that the kernel cannot drop. A process that has exited has none."""
    status = Path(f"/proc/{pid}/status").read_text()
    return 1024 * sum(map(int, re.findall(r"^(?:RssAnon|VmSwap):\s+(\d+) kB", status, re.MULTILINE)))


def space_of(folder: Path) -> int:
    return sum(512 * path.stat().st_blocks for path in folder.rglob("*"))


class Sampler(contextlib.AbstractContextManager):
    def __init__(self, stage: Stage, record: Record) -> None:
        self.stage = stage
        self.record = record
        self.cursors = dict.fromkeys(stage.tenants, "start")
        self.stopping = threading.Event()
        self.threads: list[threading.Thread] = []

    def __enter__(self) -> Self:
        self.repeat("the sampling of alerts", ALERT_SECONDS, self.sample_alerts)
        self.repeat("the sampling of resources", RESOURCE_SECONDS, self.sample_resources)
        for tenant in self.stage.tenants:
            self.repeat(f"the change stream of {tenant}", STREAM_SECONDS, functools.partial(self.follow, tenant))
        return self

    def __exit__(self, *error: object) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join(JOIN_SECONDS)

    def repeat(self, name: str, seconds: float, sample: Callable[[], None]) -> None:
        def run() -> None:
            has_failed = False
            while not self.stopping.wait(seconds):
                try:
                    sample()
                except Exception:
                    if not has_failed and not self.stopping.is_set():
                        self.record.add(Problem(source=name, error=traceback.format_exc(limit=-3)))
                    has_failed = True

        thread = threading.Thread(target=run, name=name, daemon=True)
        self.threads.append(thread)
        thread.start()

    def sample_alerts(self) -> None:
        alerts = self.stage.prometheus.api("alerts")["alerts"]
        firing = [alert["labels"] for alert in alerts if alert["state"] == "firing"]
        names = {labels["alertname"] for labels in firing}

        instances: dict[str, list[str]] = {}
        for labels in firing:
            if "instance" in labels:
                instances.setdefault(labels["alertname"], []).append(labels["instance"])
        self.record.add(AlertSample(firing=sorted(names), instances=instances))

    def sample_resources(self) -> None:
        """A process can exit, and a file can be deleted, at any moment. That sample is left out."""
        for name, pid in self.stage.processes().items():
            with contextlib.suppress(OSError):
                descriptors = len(os.listdir(f"/proc/{pid}/fd"))
                if memory := memory_of(pid):
                    self.record.add(ResourceSample(name=name, resource="memory", value=memory, pid=pid))
                    self.record.add(ResourceSample(name=name, resource="descriptors", value=descriptors, pid=pid))

        for name, folder in self.stage.data_folders().items():
            with contextlib.suppress(FileNotFoundError):
                self.record.add(ResourceSample(name=name, resource="disk", value=space_of(folder)))

    def follow(self, tenant: str) -> None:
        """Reads the next page, as a backend does that keeps a copy."""
        reply = self.stage.ask(tenant, "changes", after=self.cursors[tenant], limit=1000)
        if error := reply.get("error"):
            assert error["name"] in ("cluster_replaced", "cursor_expired"), error
            self.record.add(StreamRestart(tenant=tenant, error=error["name"]))
            self.cursors[tenant] = "start"
            return

        for item in reply["changes"]["items"]:
            if event := item.get("event"):
                self.record.add(Streamed(tenant=tenant, room=item["room"], seq=int(event["seq"]), chain=event["chain"]))
        self.cursors[tenant] = reply["changes"]["cursor"]
