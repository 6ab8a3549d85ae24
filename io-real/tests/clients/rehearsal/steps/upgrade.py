"""The rolling upgrade of both clusters and all services (docs/operating/upgrade.md)."""

import json
import re
import subprocess
from pathlib import Path
from random import Random

from accidents import Fragile
from configured import config
from operated import tigerchat
from rehearsal.record import Record
from rehearsal.stage import Stage
from rehearsal.stage.services import add_admin_token
from rehearsal.steps.nodes import reload, restart, verify_audit_logs
from servers import PATIENCE, wait_until


def upgrade(stage: Stage, record: Record, random: Random) -> None:
    server = stage.installed.server
    for cluster in random.sample([stage.site, stage.peer], 2):
        upgrade_cluster(cluster, server, random)

    for name in random.sample(list(stage.services), len(stage.services)):
        service = stage.services[name]
        service.process.terminate()
        service.process.wait(PATIENCE)

        if service is stage.bridge:
            add_admin_token(stage.bridge, stage.homeserver)
        service.binary = server.with_name(service.binary.name)
        service.spawn()
        service.wait()

    for cluster in (stage.site, stage.peer):
        add_recommended_settings(cluster)
        cluster.heals()
        verify_audit_logs(cluster)


def upgrade_cluster(cluster: Fragile, server: Path, random: Random) -> None:
    cluster.use_tools(server)
    release = int(re.search(r"release (\d+)", tigerchat("version"))[1])
    assert max(releases(cluster)) < release, "the cluster has begun on the new release"

    for name in random.sample(list(cluster.nodes), len(cluster.nodes)):
        cluster[name].binary = server
        restart(cluster, name)

    wait_until("every shard runs the new release", lambda: releases(cluster) == {release})


def releases(cluster: Fragile) -> set[int]:
    shards = cluster.serving_status()["leaders"] if cluster.is_sharded else [1]
    return {release_of(cluster, shard) for shard in shards}


def release_of(cluster: Fragile, shard: int) -> int:
    """`members` waits only briefly for the replicas, so it is repeated."""
    command = cluster.command("members", "--shard", shard, "--json")

    def printed() -> bytes:
        done = subprocess.run(command, capture_output=True, timeout=PATIENCE, check=False)
        return done.stdout if done.returncode == 0 else b""

    return json.loads(wait_until(f"shard {shard} shows its members", printed).splitlines()[0])["release"]


def add_recommended_settings(cluster: Fragile) -> None:
    """Follows the advice of `check-config`. A setting that no reload applies waits for the node's next start."""
    for name, node in cluster.nodes.items():
        path = config(cluster, name)
        text = path.read_text()
        advice = re.findall(r"advice +set (.*?) under (\[.*?\])", tigerchat("check-config", "--config", path))
        assert advice, f"check-config recommends nothing for node {name}"

        for setting, table in advice:
            header = f"\n{table}\n"
            if header not in text:
                text += header
            text = text.replace(header, f"{header}{setting}\n")

        path.write_text(text)
        reload(node)

    refuse_unsafe_as_operator(cluster)


def refuse_unsafe_as_operator(cluster: Fragile) -> None:
    """A restored copy takes the setting from this file, and then holds its webhooks (docs/operating/backup.md)."""
    path = config(cluster, "operator")
    text = path.read_text()
    header = "\n[node]\n"
    assert header in text, f"{path} has no table for the operator's own settings"
    path.write_text(text.replace(header, f"{header}refuse_unsafe = true\n"))
