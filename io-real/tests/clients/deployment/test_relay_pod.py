"""The relay in the chart and in the image."""

import os
import shutil
from pathlib import Path

from engine import CONFINED, USER, attempt, build, inspect, log, run, unpack
from servers import wait_until
from test_chart import render

RELAY = os.environ["TIGERCHAT_RELAY"]


def test_each_secret_gets_its_own_relays_and_all_are_scraped() -> None:
    objects = render("--set=relay.secrets={one,two},serviceMonitor.enabled=true")
    one, two = (objects[f"Deployment/{name}"]["spec"]["template"] for name in ("one", "two"))
    assert objects["Service/one"]["spec"]["selector"] == one["metadata"]["labels"] != two["metadata"]["labels"]
    assert two["spec"]["volumes"][0]["secret"]["secretName"] == "two"
    selector = objects["ServiceMonitor/chat"]["spec"]["selector"]["matchLabels"]
    assert objects["Service/one"]["metadata"]["labels"] == selector


def test_the_charts_container_runs_in_the_image(podman: None, tmp_path: Path) -> None:
    archive, secret = unpack(tmp_path / "archive"), tmp_path / "secret"
    shutil.copy(RELAY, archive / "bin/tigerchat-relay")
    build(archive, "archive", "with-relay")
    run(RELAY, "init", secret, "--region=eu", "--url=eu=wss://127.0.0.1:1", "--url=us=wss://127.0.0.1:2")
    run("chown", "--recursive", USER, secret)
    pod = render("--set=relay.secrets={one}")["Deployment/one"]["spec"]["template"]["spec"]
    for file in secret.iterdir():
        file.chmod(pod["volumes"][0]["secret"]["defaultMode"])
    (container,) = pod["containers"]
    program, *arguments = container["command"]
    options = [f"--volume={secret}:{container['volumeMounts'][0]['mountPath']}:ro", f"--entrypoint={program}"]
    options += [f"--env={it['name']}={it['value']}" for it in container["env"]]
    run("podman", "run", *CONFINED, "--network=none", "--detach", "--name=relay", *options, "with-relay", *arguments)
    probe = ["podman", "exec", "relay", "tigerchat", "probe"]
    wait_until("the image's probe has the cause", lambda: "eu to us: 19011" in attempt(*probe).stderr)
    assert f':{container["ports"][0]["containerPort"]}"' in log("relay")
    run("podman", "stop", "relay")
    assert inspect("relay")["State"]["ExitCode"] == 0
