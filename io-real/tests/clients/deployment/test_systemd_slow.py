"""The unit, installed as the manual says, on a minimal Debian that systemd boots."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from engine import attempt, examples, run, spawn, unpack
from servers import BINARY, PATIENCE, wait_until

CONFIG = "/etc/tigerchat/tigerchat.toml"


class Host:
    def __init__(self, init: str) -> None:
        self.shell = ["nsenter", "--all", f"--target={init}", "env", "--ignore-environment", "/bin/sh", "-ec"]

    def __call__(self, script: str, code: int = 0) -> str:
        return run(*self.shell, script, code=code).strip()

    def __getitem__(self, name: str) -> str:
        return self(f"systemctl show --value --property {name} tigerchat")

    def logs(self, text: str) -> None:
        wait_until(f"the journal has {text!r}", lambda: text in self("journalctl --unit tigerchat"))


@pytest.fixture(scope="module")
def booted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    root = tmp_path_factory.mktemp("systemd") / "debian"
    run("cp", "--archive", os.environ["DEBIAN_ROOT"], root)
    assert not (root / "bin/kill").exists()
    run(BINARY, "init", root / "srv/files", "--size=dev", "--node=a=127.0.0.1")
    unpack(root / "srv/files/archive")
    flags = ["--boot", "--private-network", "--register=no", "--keep-unit", "--link-journal=no", "--console=passive"]
    with contextlib.ExitStack() as stack:
        nspawn = spawn(stack, "systemd-nspawn", *flags, f"--directory={root}", stdin=subprocess.DEVNULL)
        stack.callback(nspawn.wait, PATIENCE)
        stack.callback(nspawn.terminate)
        init = wait_until("it boots", lambda: attempt("pgrep", "--parent", nspawn.pid, "-x", "systemd").stdout.strip())
        wait_until("systemd listens", Path(f"/proc/{init}/root/run/systemd/private").exists)
        host = Host(init)
        host("cd /srv/files/archive\n" + examples("systemd.md", "Run under systemd")[0])
        yield host


@pytest.fixture
def host(booted: Host) -> Iterator[Host]:
    booted("install -m 0440 -g tigerchat /srv/files/a/* /etc/tigerchat/; systemctl start tigerchat")
    yield booted
    print(booted("journalctl --unit tigerchat --lines 30"))


def test_a_start_returns_when_the_node_is_ready_and_a_stop_is_orderly(host: Host) -> None:
    assert host("systemctl restart tigerchat; tigerchat probe") == host["StatusText"] == "ready"
    assert "BOOTSTRAP=false" in host("cat /etc/tigerchat/begun.env")
    host("cd /srv/files/operator; tigerctl backup --name monday; systemctl stop tigerchat")
    assert (host["Result"], host["ExecMainStatus"]) == ("success", "0")


def test_a_reload_reaches_the_node_only_with_a_valid_configuration(host: Host) -> None:
    process = host["MainPID"]
    host("systemctl reload tigerchat")
    host.logs("configuration reloaded")
    host(f"echo nonsense >>{CONFIG}; systemctl reload tigerchat", code=1)
    assert (host["MainPID"], host("tigerchat probe")) == (process, "ready")


@pytest.mark.parametrize("file", ["tigerchat.toml", "node.key", "master.key", "tls.pem", "token.key", "tokens"])
def test_a_wrong_file_fails_the_unit_without_a_restart(host: Host, file: str) -> None:
    host(f"echo nonsense >/etc/tigerchat/{file}; systemctl restart tigerchat", code=1)
    assert (host["ActiveState"], host["ExecMainStatus"]) == ("failed", "78")
    assert file in host(f"tigerchat serve --config {CONFIG}", code=1)


def test_the_watchdog_replaces_a_stuck_node(host: Host) -> None:
    process = host["MainPID"]
    host(f"kill -STOP {process}")
    host.logs("Watchdog timeout")
    wait_until("another one is ready", lambda: host["MainPID"] != process and host["ActiveState"] == "active")
    assert host("tigerchat probe") == "ready"
