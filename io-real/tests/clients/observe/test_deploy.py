"""The files of deploy/: validators, the notifications for systemd, and the pods' folders with real processes."""

import contextlib
import re
import select
import shutil
import signal
import socket
import subprocess

import kubernetes_validate
import pytest
import yaml

from monitoring import DEPLOY, Writer
from operate.operated import Site
from servers import BINARY, PATIENCE, Member, free_ports, init, wait_until

UNIT = DEPLOY / "systemd/tigerchat.service"
FILES = yaml.safe_load((DEPLOY / "kubernetes/kustomization.yaml").read_text())["resources"]
MANIFESTS = [one for name in FILES for one in yaml.safe_load_all((DEPLOY / "kubernetes" / name).read_text())]


def test_systemd_accepts_the_unit_and_finds_it_hardened(tmp_path):
    unit = tmp_path / UNIT.name
    unit.write_text(UNIT.read_text().replace("/usr/local/bin/tigerchat", BINARY))
    verified = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False)
    assert (verified.returncode, [line for line in verified.stderr.splitlines() if UNIT.name in line]) == (0, [])
    subprocess.run(["systemd-analyze", "security", "--offline=true", "--threshold=15", unit], check=True)


def test_systemd_is_told_of_readiness_only_with_a_quorum_and_the_watchdog_is_fed(tmp_path, monkeypatch):
    first = free_ports(8)
    init(tmp_path, a=first, b=first + 4)
    a, b = Member(tmp_path, "a", first, {}), Member(tmp_path, "b", first + 4, {})
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd, contextlib.ExitStack() as running:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(PATIENCE)

        def receive():
            return dict(line.split("=", 1) for line in systemd.recv(4096).decode().splitlines())

        with monkeypatch.context() as environment:
            environment.setenv("NOTIFY_SOCKET", systemd.getsockname())
            environment.setenv("WATCHDOG_USEC", "400000")
            a.spawn()
        running.enter_context(a)
        for message in (receive(), receive(), receive()):
            assert message.keys() == {"WATCHDOG", "STATUS", "EXTEND_TIMEOUT_USEC"} and message["STATUS"] != "ready"
        b.spawn()
        running.enter_context(b)
        wait_until("it is ready", lambda: "READY" in receive())
        assert receive().keys() == {"WATCHDOG", "STATUS"}
        b.process.send_signal(signal.SIGKILL)
        wait_until("the status names the problem", lambda: receive()["STATUS"] != "ready")


def test_the_manifests_match_the_kubernetes_schemas():
    for manifest in MANIFESTS:
        kubernetes_validate.validate(manifest, "1.34", strict=True)
    with pytest.raises(kubernetes_validate.ValidationError):
        kubernetes_validate.validate({**MANIFESTS[0], "spec": {"misspelled": 1}}, "1.34", strict=True)


def pod_of(kind):
    return next(manifest for manifest in MANIFESTS if manifest["kind"] == kind)["spec"]["template"]["spec"]


def test_no_replica_needs_another_to_be_ready_before_it_is_started_or_found():
    service, replicas = (
        it["spec"]
        for it in MANIFESTS
        if it["metadata"]["name"] == "tigerchat" and it["kind"] in ("Service", "StatefulSet")
    )
    assert service["publishNotReadyAddresses"] and replicas["podManagementPolicy"] == "Parallel"
    container = pod_of("StatefulSet")["containers"][0]
    assert {container[probe]["httpGet"]["path"] for probe in ("startupProbe", "livenessProbe")} == {"/livez"}


def test_systemd_is_told_that_each_node_is_ready_after_a_restart_of_all(tmp_path, monkeypatch):
    with Site(tmp_path, flags=("--shards", 2)) as site:
        for name in site.start().nodes:
            site.stop(name, signal.SIGKILL)
        managers = {name: site.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)) for name in site.nodes}
        for name, systemd in managers.items():
            systemd.bind(str(tmp_path / f"{name}.notify"))
            monkeypatch.setenv("NOTIFY_SOCKET", systemd.getsockname())
            site.spawn(name)
        ready = set()

        def all_are_ready():
            ready.update(it for it in select.select(managers.values(), [], [], 1)[0] if b"READY=1" in it.recv(4096))
            return len(ready) == len(managers)

        wait_until("all are ready", all_are_ready)


@pytest.mark.parametrize("shards", [[], ["--shards=2"]], ids=["one shard", "many shards"])
def test_a_cluster_runs_on_the_files_and_variables_that_the_pods_get(tmp_path, shards):
    first, secrets, replicas = free_ports(20), tmp_path / "secrets", pod_of("StatefulSet")
    ports = {f"tigerchat-{name}": first + 4 * at for at, name in enumerate([0, 1, 2, "edge"])}
    flags = [f"--{'edge' if 'edge' in name else 'node'}={name}=127.0.0.1:{port}" for name, port in ports.items()]
    subprocess.run([BINARY, "init", secrets, "--size", "dev", *shards, *flags], check=True, stdout=subprocess.DEVNULL)
    for name in ("operator", "tigerchat-edge"):
        shutil.copytree(secrets / name, tmp_path / name)
    projected = replicas["volumes"][0]["projected"]
    for secret in (source["secret"] for source in projected["sources"]):
        for item in secret["items"]:
            (tmp_path / item["path"]).parent.mkdir(exist_ok=True)
            shutil.copy(secrets / secret["name"] / item["key"], tmp_path / item["path"])
    for file in tmp_path.glob("tigerchat-*/*"):
        file.chmod(projected["defaultMode"])
    mounted = sorted(tmp_path.glob("tigerchat-*/*"))

    second = {"listen.clients": f"127.0.0.1:{first + 17}", "listen.admin": f"127.0.0.1:{first + 19}"}
    pods = [Member(tmp_path, name, port, {}) for name, port in ports.items()]
    pods.append(Member(tmp_path, "tigerchat-edge", first + 16, second))
    # The first start, and a restart of all pods.
    for _ in range(2):
        with contextlib.ExitStack() as running:
            for at, pod in enumerate(pods):
                with pytest.MonkeyPatch.context() as environment:
                    for variable in (replicas if at < 3 else pod_of("Deployment"))["containers"][0]["env"]:
                        value = re.sub("^/var/lib/tigerchat", f"{tmp_path}/volume-{at}", variable.get("value", ""))
                        environment.setenv(variable["name"], value)
                    pod.spawn()
                running.enter_context(pod)
            for pod in pods:
                pod.wait()
            for edge in pods[3:]:
                Writer(edge).publish()
        # Root can write these optional records anywhere. A pod must restart without them.
        for record in [*tmp_path.glob("tigerchat-*/*.begun"), *tmp_path.glob("tigerchat-*/*.directory")]:
            record.unlink()
        assert sorted(tmp_path.glob("tigerchat-*/*")) == mounted, "a pod cannot write beside its configuration"
