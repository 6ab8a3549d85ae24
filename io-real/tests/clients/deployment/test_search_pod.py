"""The search service in the chart and in the image."""

import os
import shutil
from pathlib import Path

from engine import CONFINED, USER, build, inspect, log, run, unpack
from servers import wait_until
from test_chart import render

SEARCH = os.environ["TIGERCHAT_SEARCH"]


def test_the_edges_of_the_chart_forward_to_the_service() -> None:
    objects = render("--set=search.secret=finder")
    assert (
        objects["Service/finder"]["spec"]["selector"]
        == objects["StatefulSet/finder"]["spec"]["selector"]["matchLabels"]
    )
    for name in ("StatefulSet/chat", "Deployment/chat-edge"):
        variables = {
            it["name"]: it.get("value") for it in objects[name]["spec"]["template"]["spec"]["containers"][0]["env"]
        }
        assert (
            variables["TIGERCHAT_SEARCH_URL"]
            == f"http://finder:{objects['Service/finder']['spec']['ports'][0]['port']}"
        )
        assert variables["TIGERCHAT_SEARCH_ALLOW_HTTP"] == "true"


def test_the_charts_container_runs_in_the_image(podman: None, tmp_path: Path) -> None:
    archive, secret, data = unpack(tmp_path / "archive"), tmp_path / "secret", tmp_path / "data"
    shutil.copy(SEARCH, archive / "bin/tigerchat-search")
    build(archive, "archive", "with-search")
    run(SEARCH, "init", secret, "--edge=ws://127.0.0.1:2")
    data.mkdir()
    run("chown", "--recursive", USER, secret, data)
    objects = render("--set=search.secret=finder")
    pod = objects["StatefulSet/finder"]["spec"]["template"]["spec"]
    for file in secret.iterdir():
        file.chmod(pod["volumes"][0]["secret"]["defaultMode"])
    (container,) = pod["containers"]
    (program, *arguments), mounts = container["command"], [it["mountPath"] for it in container["volumeMounts"]]
    options = [f"--volume={secret}:{mounts[0]}:ro", f"--volume={data}:{mounts[1]}", f"--entrypoint={program}"]
    options += [f"--env={it['name']}={it['value']}" for it in container["env"]]
    run("podman", "run", *CONFINED, "--network=none", "--detach", "--name=finder", *options, "with-search", *arguments)
    wait_until("it has made its index", (data / "default.index/meta.json").exists)
    wait_until("it has tried the cluster", lambda: "no connection" in log("finder"))
    assert all(f':{port["port"]}"' in log("finder") for port in objects["Service/finder"]["spec"]["ports"])
    run("podman", "stop", "finder")
    assert inspect("finder")["State"]["ExitCode"] == 0
