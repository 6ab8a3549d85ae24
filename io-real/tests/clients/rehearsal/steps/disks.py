"""A lost disk (docs/operating/recovery.md) and a full disk (docs/operating/troubleshooting.md)."""

import shutil
import time
from random import Random

from rehearsal.record import Outage, Record
from rehearsal.stage import Stage
from rehearsal.steps.nodes import TIMEOUT, verify_audit_logs
from servers import wait_until

# The times until the operator acts, in which an alert must fire.
LOST_SECONDS = 22
FULL_SECONDS = 15
BULK_ROOM = "bulk"
BULK_BYTES = 6000


def lose_disk(stage: Stage, record: Record, random: Random) -> None:
    site = stage.site
    name = random.choice(sorted(set(site.serving_status()["leaders"].values())))

    began = time.time()
    site.kill(name)
    try:
        # The folder itself may be a mount point.
        for path in (site[name].folder / "data").iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()

        time.sleep(LOST_SECONDS)
        assert site.reports(f"node {name} is down") != "healthy"
        alerts = ["TigerChatNodeDown"]
        record.add(Outage(name=f"the lost disk of node {name}", began=began, alerts=alerts, instances=[name]))
    finally:
        site.spawn(name)

    site.ctl("wait", name, TIMEOUT)
    site.heals()
    site.ctl("audit", "verify", "--lost", name)
    verify_audit_logs(site)


def fill_disk(stage: Stage, record: Record, random: Random) -> None:
    disk = stage.small_disk
    tenant = random.choice(stage.tenants)
    stage.call(tenant, "room_open", room=BULK_ROOM)

    def is_write_refused() -> bool:
        """The log's space is allocated already, and the users alone would need minutes to make a file grow."""
        # Replicas return free blocks to the file system, most of all after a split.
        disk.shrink()

        for _ in range(10):
            stage.call(tenant, "publish", room=BULK_ROOM, body={"data": random.randbytes(BULK_BYTES).hex()})
        return stage.site[disk.node].metric("replica_disk_full") > 0

    began = time.time()
    with disk.without_space():
        wait_until("the disk refuses a write", is_write_refused)
        stage.site.reports(f"the disk of node {disk.node} is full")
        time.sleep(FULL_SECONDS)
        alerts = ["TigerChatDiskFull"]
        record.add(Outage(name=f"the full disk of node {disk.node}", began=began, alerts=alerts, instances=[disk.node]))

    stage.site.ctl("wait", disk.node, TIMEOUT)
    stage.site.heals()
    verify_audit_logs(stage.site)
