"""The Matrix bridge in the chart and in the image."""

import os
import shutil
from pathlib import Path

from engine import CONFINED, USER, attempt, build, inspect, log, run, unpack
from servers import wait_until
from test_chart import render

BRIDGE = os.environ["TIGERCHAT_MATRIX"]


def test_the_charts_container_runs_in_the_image_and_takes_commands(podman: None, tmp_path: Path) -> None:
    archive, secret, data = unpack(tmp_path / "archive"), tmp_path / "secret", tmp_path / "data"
    shutil.copy(BRIDGE, archive / "bin/tigerchat-matrix")
    build(archive, "archive", "with-bridge")
    run(
        BRIDGE,
        "init",
        secret,
        "--homeserver=http://127.0.0.1:1",
        "--server-name=example.org",
        "--edge=ws://127.0.0.1:2",
    )
    data.mkdir()
    run("chown", "--recursive", USER, secret, data)
    objects = render("--set=matrix.secrets={bridge}")
    template = objects["StatefulSet/bridge"]["spec"]["template"]
    assert objects["Service/bridge"]["spec"]["selector"] == template["metadata"]["labels"]
    for file in secret.iterdir():
        file.chmod(template["spec"]["volumes"][0]["secret"]["defaultMode"])
    (container,) = template["spec"]["containers"]
    (program, *arguments), mounts = container["command"], [it["mountPath"] for it in container["volumeMounts"]]
    options = [f"--volume={secret}:{mounts[0]}:ro", f"--volume={data}:{mounts[1]}", f"--entrypoint={program}"]
    options += [f"--env={it['name']}={it['value']}" for it in container["env"]]
    run("podman", "run", *CONFINED, "--network=none", "--detach", "--name=bridge", *options, "with-bridge", *arguments)
    status = ["podman", "exec", "bridge", "tigerchat-matrix", "status"]
    wait_until("the status has the cause", lambda: "homeserver: 21001" in attempt(*status).stdout)
    assert all(f':{port["port"]}"' in log("bridge") for port in objects["Service/bridge"]["spec"]["ports"])
    run("podman", "stop", "bridge")
    assert inspect("bridge")["State"]["ExitCode"] == 0
