"""Podman with the image of the binary under test, and the Compose cluster in it."""

import contextlib
import json
import os
import re
import shutil
import subprocess
from pathlib import Path

from clients import rpc
from servers import BINARY, PATIENCE, ROOT, wait_until

DEPLOY = ROOT / "deploy"
USER = 65532
# The restrictions of the Compose file and the pods.
CONFINED = ["--read-only", "--read-only-tmpfs=false", "--cap-drop=ALL", "--security-opt=no-new-privileges"]
SETTINGS = """
[containers]
default_ulimits = ["nofile=20000:20000", "nproc=4096:4096"]
http_proxy = false
log_driver = "k8s-file"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
pull_policy = "never"
runtime = "runc"
[network]
network_backend = "netavark"
network_config_dir = "/run/networks"
"""
STORAGE = '[storage]\ndriver = "vfs"\ngraphroot = "/var/lib/containers/storage"\nrunroot = "/run/containers/storage"\n'


def attempt(*command: object, **options) -> subprocess.CompletedProcess:
    options = {"input": "", "timeout": 3 * PATIENCE, **options}
    return subprocess.run(list(map(str, command)), capture_output=True, text=True, **options, check=False)


def run(*command: object, code: int = 0, **options) -> str:
    """Standard output or, if a failure is expected, all output."""
    done = attempt(*command, **options)
    assert done.returncode == code, f"{command}\n{done.stdout}{done.stderr}"
    return done.stdout + done.stderr * (code != 0)


def spawn(stack: contextlib.ExitStack, *command: object, **options) -> subprocess.Popen:
    process = stack.enter_context(subprocess.Popen(list(map(str, command)), **options))
    stack.callback(process.kill)
    return process


def examples(page: str, heading: str) -> list[str]:
    """The shell blocks of the manual from this heading on."""
    text = (ROOT / "docs/operating" / page).read_text().split(f"# {heading}\n")[1]
    return re.findall(r"```sh\n(.*?)```", text, re.DOTALL)


def unpack(folder: Path) -> Path:
    """The parts of a release archive that deployments use."""
    shutil.copytree(DEPLOY, folder / "deploy", ignore=shutil.ignore_patterns("cluster", ".env"))
    (folder / "bin").mkdir()
    shutil.copy(BINARY, folder / "bin/tigerchat")
    (folder / "bin/tigerctl").symlink_to("tigerchat")
    run(BINARY, "ctl", "man", folder / "share/man/man1")
    return folder


def build(context: Path, target: str, tag: str) -> None:
    file = context / "deploy/docker/Dockerfile"
    flags = ["--format=docker", "--layers=false", f"--file={file}", f"--ignorefile={file}.dockerignore"]
    run("podman", "build", *flags, f"--target={target}", f"--tag={tag}", context)


def inspect(name: str) -> dict:
    return json.loads(run("podman", "inspect", name))[0]


def log(container: str) -> str:
    return attempt("podman", "logs", container).stderr


def is_healthy(container: str) -> bool:
    """Podman leaves the timer of a health check to systemd, which does not run here."""
    return attempt("podman", "healthcheck", "run", container).returncode == 0


def publish(url: str, token: str, body: str, *flags: object) -> int:
    """Returns the sequence number. Temporary errors are retried."""

    def call(**command: dict) -> dict | None:
        reply = rpc(url, token, command, *flags)[2]
        assert reply.get("error", {}).get("temporary", True), reply
        return reply.get(*command)

    wait_until("the room is open", lambda: call(room_open={"room": "general"}))
    message = {"room": "general", "body": body, "idempotency_key": body}
    return int(wait_until("it is acknowledged", lambda: call(publish=message))["seq"])


class Compose:
    """The manual's cluster, with small data files."""

    def __init__(self, folder: Path) -> None:
        self.folder = unpack(folder) / "deploy/docker"
        os.chown(self.folder, USER, USER)

    def __call__(self, command: str, code: int = 0) -> str:
        return self.follow(f"docker compose {command}", code)

    def follow(self, example: str, code: int = 0) -> str:
        """Runs a block of the manual as its reader would, who is not root."""
        script = example.replace("cd deploy/docker\n", "").replace("docker compose", "docker-compose")
        # With --rm, Podman 4.3 reports success to Compose whatever the exit code was.
        script = script.replace("run --rm", "run")
        return run("bash", "-ec", f"id() {{ echo {USER}; }}\n{script}", code=code, cwd=self.folder)

    def begin(self, flags: str = "") -> str:
        return self.follow(examples("containers.md", "Compose")[0].replace(" init ", f" init --size dev {flags} "))

    def cli(self, command: str, code: int = 0) -> str:
        return self(f"run --rm -T cli {command}", code)

    def heals(self) -> None:
        wait_until("all are healthy", lambda: all(is_healthy(f"tigerchat-{name}-1") for name in "abc"))

    def publish(self, body: str) -> int:
        operator = self.folder / "cluster/operator"
        token = run(BINARY, "token", "ada", "--config", operator / "tigerchat.toml").strip()
        return publish("https://a:7878", token, body, "--cacert", operator / "ca.pem", "--resolve", "a:7878:127.0.0.1")
