"""Backup and restore in containers that have no shell. Needs root, Podman and runc."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import tarfile
import tempfile

import pytest

from clients import Chat
from servers import BINARY, PATIENCE, free_ports, wait_until

USER = 65532
ROOMS = [f"room-{number}" for number in range(6)]
# The restrictions of deploy/docker/compose.yaml. The nodes listen on loopback only.
CONFINED = [
    *(f"--user={USER}:{USER}", "--read-only", "--read-only-tmpfs=false", "--cap-drop=ALL"),
    *("--security-opt=no-new-privileges", "--network=host", "--pull=never"),
    *("--ulimit=nofile=20000:20000", "--ulimit=nproc=4096:4096"),
]


class Engine(contextlib.ExitStack):
    """Podman with a store of its own, and an image of the binary under test and the libraries that it links."""

    def __init__(self, folder):
        super().__init__()
        # Podman limits the length of this path.
        state = self.enter_context(tempfile.TemporaryDirectory())
        self.command = ["podman", f"--root={state}/store", f"--runroot={state}/run", f"--tmpdir={state}/tmp"]
        self.command += ["--storage-driver=vfs", "--runtime=runc", "--cgroup-manager=cgroupfs", "--events-backend=none"]
        self.files = folder / "files"
        self.files.mkdir()
        os.chown(self.files, USER, USER)
        linked = subprocess.run(["ldd", BINARY], capture_output=True, text=True).stdout
        subprocess.run(["strip", "-o", folder / "tigerchat", BINARY], check=True)
        with tarfile.open(folder / "image.tar", "w", dereference=True) as image:
            image.add(folder / "tigerchat", "tigerchat")
            for library in re.findall(r"/\S+", linked):
                image.add(library)
        self.podman("import", folder / "image.tar", "localhost/tigerchat")
        # Podman cleans up after a container in the background, and writes to its store meanwhile.
        users = ["pgrep", "--full", state]
        self.callback(wait_until, "Podman is idle", lambda: not subprocess.run(users, capture_output=True).stdout)
        self.callback(self.remove_nodes)

    def podman(self, *arguments):
        return subprocess.check_output([*self.command, *arguments], text=True, timeout=3 * PATIENCE)

    def run(self, options, command):
        return self.podman("run", *CONFINED, *options, "localhost/tigerchat", "/tigerchat", *command.split())

    def cli(self, command):
        return self.run(["--rm", f"--volume={self.files}:/files", "--workdir=/files"], command)

    def start_nodes(self, cluster):
        for name in "abc":
            volume = f"--volume={self.files / cluster / name}:/etc/tigerchat"
            self.run(["--detach", "--log-driver=k8s-file", volume], "serve --config /etc/tigerchat/tigerchat.toml")
        self.cli(f"ctl wait --timeout {PATIENCE}s --config {cluster}/operator/tigerchat.toml")

    def remove_nodes(self):
        for container in self.podman("ps", "--all", "--quiet").split():
            self.podman("logs", container)
        self.podman("rm", "--all", "--force", "--time=0")


def publish(port, token):
    chat = Chat(f"ws://127.0.0.1:{port + 1}/v1/ws", token)
    with chat.socket:
        assert all("room_open" in chat.call("room_open", room=room) for room in ROOMS)
        return {chat.call("publish", room=room, body="text")["publish"]["seq"] for room in ROOMS}


@pytest.mark.parametrize("shards", ["", "--shards 2"])
def test_a_backup_leaves_its_containers_and_returns(tmp_path, shards):
    port = free_ports(12)
    nodes = " ".join(f"--node {name}=127.0.0.1:{port + 4 * at}" for at, name in enumerate("abc"))
    with Engine(tmp_path) as engine:
        engine.cli(f"init old --size dev {shards} {nodes}")
        engine.start_nodes("old")
        token = engine.cli("token ada --config old/operator/tigerchat.toml").strip()
        assert publish(port, token) == {"1"}

        # As in a pod: the operator's folder is a read-only secret, and the target is the mount point of a volume.
        backup = engine.files / "monday"
        backup.mkdir()
        os.chown(backup, USER, USER)
        volumes = [f"--volume={engine.files}/old/operator:/operator:ro", f"--volume={backup}:/backup"]
        done = json.loads(
            engine.run(["--rm", *volumes], "ctl backup --to /backup --json --config /operator/tigerchat.toml")
        )
        engine.remove_nodes()
        for name in "abc":
            shutil.rmtree(engine.files / "old" / name)

        engine.cli(f"init new {nodes} --restore monday --old-operator old/operator")
        engine.start_nodes("new")
        assert publish(port, token) == {"2"}
        engine.remove_nodes()

        engine.cli(f"init each --size dev {nodes}")
        source = f"--from /backup --backup-key /operator/backup.key --signed-by {done['signed_by']}"
        for name in "abc":
            own = f"--volume={engine.files}/each/{name}:/etc/tigerchat"
            options = ["--rm", own, volumes[0], f"{volumes[1]}:ro"]
            engine.run(options, f"restore {source} --config /etc/tigerchat/tigerchat.toml")
        engine.start_nodes("each")
        assert publish(port, engine.cli("token ada --config each/operator/tigerchat.toml").strip()) == {"2"}
