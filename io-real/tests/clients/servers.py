"""The processes under test, on loopback: `tigerchat dev`, clusters of one and three nodes, and nginx."""

import contextlib
import os
import re
import resource
import signal
import socket
import ssl
import subprocess
import time
import urllib.request
from pathlib import Path

ROOT = Path(__file__).parents[3]
BINARY = os.environ.get("TIGERCHAT", str(ROOT / "target/release/tigerchat"))
# Generous: a loaded machine is slow, not wrong.
PATIENCE = 60
POLL_SECONDS = 0.02
NO_RATE_LIMITS = {
    "limits.user_commands_per_second": 0,
    "limits.address_commands_per_second": 0,
    "limits.address_connections_per_second": 0,
    "limits.address_unauthenticated": 0,
    "limits.unauthenticated": 0,
}
# A crowd's connections belong to one user.
FOR_CROWDS = NO_RATE_LIMITS | {"edge.fair_shares": "false"}

resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)


def wait_until(what, is_true):
    deadline = time.monotonic() + PATIENCE
    while not (result := is_true()):
        assert time.monotonic() < deadline, f"not yet: {what}"
        time.sleep(POLL_SECONDS)
    return result


def free_ports(count, offset=0):
    """The first of `count` consecutive free ports, below the range that the kernel gives to clients.

    With an `offset` from 5 to 9, or above 4,000 for clusters, the port is not one that a node will take before it is bound.
    """
    for first in range(21000 + offset + os.getpid() % 500 * 10, 32000, 10):
        with contextlib.ExitStack() as stack, contextlib.suppress(OSError):
            for port in range(first, first + count):
                stack.enter_context(socket.socket()).bind(("127.0.0.1", port))
            return first
    raise AssertionError("no free ports")


def get(url):
    """The body, or None unless the status is 200."""
    with contextlib.suppress(OSError):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        return opener.open(url, timeout=PATIENCE).read().decode()


class Process(contextlib.AbstractContextManager):
    def __exit__(self, *error):
        self.process.kill()
        self.process.wait()


class Dev(Process):
    def __init__(self, folder, *flags):
        command = [BINARY, "dev", "--dir", folder / "dev", "--port", "0", "--line-port", "0", *flags]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        for line in self.process.stdout:
            if found := re.search(r"open +http://127.0.0.1:(\d+)", line):
                self.port = int(found[1])
            if found := re.search(r"nc 127.0.0.1 (\d+)", line):
                self.line_port = int(found[1])
                break


def init(folder, *flags, **first_ports):
    nodes = [f"--node={name}=127.0.0.1:{port}" for name, port in first_ports.items()]
    subprocess.run([BINARY, "init", folder, "--size", "dev", *nodes, *flags], check=True, stdout=subprocess.DEVNULL)


class Node(Process):
    """A cluster of one node as `init` makes it, with tokens for ada and bob."""

    # A program to start in place of the one under test.
    binary = None
    host = "127.0.0.1"

    def __init__(self, folder, settings=()):
        first = free_ports(5)
        init(folder, a=first)
        self.locate(folder, "a", first)
        self.line_port, self.line_tls_port = first + 2, first + 4
        self.tokens = {user: self.add_token(user) for user in ("ada", "bob")}
        self.settings = {
            "listen.line": f"127.0.0.1:{self.line_port}",
            "listen.line_tls": f"127.0.0.1:{self.line_tls_port}",
            **dict(settings),
        }
        self.start()

    def locate(self, folder, name, first_port):
        self.port, self.admin_port = first_port + 1, first_port + 3
        self.folder, self.ca, self.log = folder / name, folder / "operator/ca.pem", folder / f"{name}.log"

    def mint(self, user, *flags):
        """A signed token."""
        command = [BINARY, "token", user, "--config", self.folder.parent / "operator/tigerchat.toml", *flags]
        return subprocess.check_output(command, text=True).strip()

    def configure(self, tables, **files):
        """Adds tables to the configuration, and private files beside it."""
        for name, text in files.items():
            (self.folder / name).write_text(text)
            (self.folder / name).chmod(0o600)
        with (self.folder / "tigerchat.toml").open("a") as config:
            config.write(tables)

    def metric(self, name):
        """The sum of its samples."""
        return sum(
            map(float, re.findall(rf"^tigerchat_{name}(?:{{.*}})? (.*)$", self.admin("/metrics") or "", re.MULTILINE))
        )

    def add_token(self, user):
        printed = subprocess.check_output([BINARY, "token", user, "--append-to", self.folder / "tokens"], text=True)
        return printed.split()[1]

    def start(self):
        self.spawn()
        self.wait()

    def spawn(self):
        flags = [f"--set={key}={value}" for key, value in self.settings.items()]
        with self.log.open("a") as log:
            command = [self.binary or BINARY, "serve", "--config", self.folder / "tigerchat.toml", *flags]
            self.process = subprocess.Popen(command, stderr=log)

    def wait(self):
        wait_until("the node is ready", lambda: self.process.poll() is not None or self.admin("/readyz"))
        assert self.process.poll() is None, self.log.read_text()

    def admin(self, path):
        return get(f"http://{self.host}:{self.admin_port}{path}")

    def reload(self):
        """Sends SIGHUP, and returns what the node logs about it."""
        before = len(self.log.read_text())
        self.process.send_signal(signal.SIGHUP)
        wait_until("it has reloaded", lambda: re.search("reloaded|reload failed", self.log.read_text()[before:]))
        return self.log.read_text()[before:]

    def tls(self):
        context = ssl.create_default_context(cafile=self.ca)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context


class Member(Node):
    """A node of a `Cluster`."""

    def __init__(self, folder, name, first_port, settings, host="127.0.0.1"):
        self.locate(folder, name, first_port)
        self.settings, self.host = settings, host

    def socket_url(self):
        return f"ws://{self.host}:{self.port}/v1/ws"


class Cluster(contextlib.ExitStack):
    """By default three nodes, each with a replica and an edge. `prepare` is called with each before it starts."""

    def __init__(self, folder, settings=(), prepare=lambda node: None, flags=(), names="abc"):
        super().__init__()
        first = free_ports(4 * len(names))
        ports = {name: first + 4 * at for at, name in enumerate(names)}
        init(folder, *flags, **ports)
        self.nodes = [Member(folder, name, port, dict(settings)) for name, port in ports.items()]
        with contextlib.ExitStack() as started:
            for node in self.nodes:
                prepare(node)
                node.spawn()
                started.enter_context(node)
            for node in self.nodes:
                node.wait()
            self.push(started.pop_all())

    def running(self):
        return [node for node in self.nodes if node.process.poll() is None]

    def the_one(self, metric):
        """The node on which a gauge is 1, once there is exactly one."""
        found = []

        def is_decided():
            found[:] = [node for node in self.running() if node.metric(metric) == 1]
            return len(found) == 1

        wait_until(f"one node has {metric}", is_decided)
        return found[0]


def configure_nginx(folder, http, main):
    """Returns the command that starts it."""
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    temporary = "".join(f"{kind}_temp_path {folder}/nginx-{kind};" for kind in kinds)
    (folder / "nginx.conf").write_text(
        f"daemon off; {main} pid {folder}/nginx.pid; events {{}} http {{ access_log off; {temporary} {http} }}"
    )
    return ["nginx", "-e", "stderr", "-c", folder / "nginx.conf"]


def start_nginx(folder, http):
    return subprocess.Popen(configure_nginx(folder, http, "master_process off;"))


class Redis(Process):
    PASSWORD = "not for the log"

    def __init__(self, folder, port, *flags):
        # A Sentinel needs a file to write to.
        self.port, config = port, folder / f"redis-{port}.conf"
        config.write_text("" if "--sentinel" in flags else 'save ""')
        command = ["redis-server", config, "--bind", "127.0.0.1", "--port", str(port), "--dir", folder]
        self.process = subprocess.Popen([*command, "--requirepass", self.PASSWORD, *flags], stdout=subprocess.DEVNULL)

    def call(self, *words):
        command = ["redis-cli", "-p", str(self.port), "--no-auth-warning", "-a", self.PASSWORD, *map(str, words)]
        return subprocess.run(command, text=True, capture_output=True, timeout=PATIENCE, check=False).stdout.strip()


class Nginx(Process):
    """nginx with the `location` block of the manual, in front of `port`."""

    def __init__(self, folder, port, strips_prefix=True):
        manual = (ROOT / "docs/operating/gateway.md").read_text()
        location = re.search(r"```nginx\n(.*?)```", manual, re.DOTALL)[1]
        location = location.replace("127.0.0.1:7878/", f"127.0.0.1:{port}" + "/" * strips_prefix)
        self.port = free_ports(1)
        self.process = start_nginx(folder, f"server {{ listen 127.0.0.1:{self.port}; {location} }}")
        wait_until("nginx forwards", lambda: get(f"http://127.0.0.1:{self.port}/chat/livez"))
