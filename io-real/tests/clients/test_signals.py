"""Signals between two edges, through the replica and through a real Redis."""

import contextlib
import json
import signal
import subprocess
import time

import pytest

from clients import Chat
from servers import BINARY, PATIENCE, Node, Redis, free_ports, wait_until

PASSWORD = Redis.PASSWORD


class Edge(Node):
    """A second edge in the cluster of `node`."""

    def __init__(self, node, settings=()):
        first, cluster = free_ports(5), node.folder.parent
        self.port, self.admin_port, self.settings = first + 1, first + 3, dict(settings)
        self.folder, self.log = cluster / "e", cluster / "edge.log"
        add = [BINARY, "init", cluster, "--add", "--edge", f"e=127.0.0.1:{first}"]
        subprocess.run(add, check=True, stdout=subprocess.DEVNULL)
        node.reload()
        self.start()


def join(node, user):
    token = subprocess.check_output([BINARY, "token", user, "--config", node.folder / "tigerchat.toml"], text=True)
    chat = Chat(f"ws://127.0.0.1:{node.port}/v1/ws", token.strip()).join("general")
    chat.push("live")
    return chat


def assert_signal_crosses(sender, receiver):
    body = {"typing": time.time()}
    assert "signal" in sender.call("signal", room="general", body=body)
    assert receiver.push("signal") == {"user": "ada", "body": body}


def wait_for_log(nodes, text, count):
    wait_until(f"{count} times {text}", lambda: all(node.log.read_text().count(text) >= count for node in nodes))


@contextlib.contextmanager
def subscribed(port, pattern, *flags):
    """Yields the lines that `redis-cli` prints for the messages on these channels."""
    command = ["timeout", str(PATIENCE), "redis-cli", "-p", str(port), "--no-auth-warning", "-a", PASSWORD]
    with subprocess.Popen([*command, *flags, "psubscribe", pattern], stdout=subprocess.PIPE) as process:
        try:
            assert [process.stdout.readline() for _ in range(3)][-1] == b"1\n"
            yield process.stdout
        finally:
            process.terminate()


@pytest.fixture
def settings(tmp_path):
    password = tmp_path / "password"
    password.write_text(PASSWORD + "\n")
    password.chmod(0o600)
    return {"redis.address": f"127.0.0.1:{free_ports(1, 9)}", "redis.password_file": password, "redis.events": "true"}


def port_of(settings):
    return int(settings["redis.address"].split(":")[1])


def test_signals_cross_edges_without_redis(serve):
    node = serve()
    with Edge(node) as edge:
        assert_signal_crosses(join(node, "ada"), join(edge, "bob"))


def test_redis_carries_signals_and_one_copy_of_each_event(serve, settings, tmp_path):
    port = port_of(settings)
    with Redis(tmp_path, port), Edge(node := serve(settings), settings) as edge:
        wait_for_log([node, edge], "connected to Redis", 2)
        wait_until("an edge publishes", lambda: "now publishes events" in node.log.read_text() + edge.log.read_text())
        ada, bob = join(node, "ada"), join(edge, "bob")
        with subscribed(port, "tigerchat:signals:*") as lines:
            assert_signal_crosses(ada, bob)
            assert any(b"typing" in line for line in lines)
        with subscribed(port, "tigerchat:events:1:general") as lines:
            events = (json.loads(line)["event"] for line in lines if line.startswith(b"{"))
            for number in range(20):
                ada.call("publish", room="general", body=number)
            assert [next(events)["body"] for _ in range(20)] == list(range(20))
            node_logs = [log.read_text() for log in (node.log, edge.log)]
            assert sum("now publishes events" in text for text in node_logs) == 1
            assert not any(PASSWORD in text for text in node_logs)


@pytest.mark.slow
def test_messages_and_signals_continue_while_redis_is_absent_or_hangs(serve, settings, tmp_path):
    def assert_message_crosses():
        seq = ada.call("publish", room="general", body=1)["publish"]["seq"]
        assert bob.push("event")["seq"] == seq

    with Edge(node := serve(settings), settings) as edge:
        ada, bob = join(node, "ada"), join(edge, "bob")
        assert_message_crosses()
        assert_signal_crosses(ada, bob)
        with Redis(tmp_path, port_of(settings)) as redis:
            wait_for_log([node, edge], "connected to Redis", 2)
            redis.process.send_signal(signal.SIGSTOP)
            for _ in range(50):
                assert_message_crosses()
            wait_for_log([node, edge], "Redis is unavailable", 4)
            assert_signal_crosses(ada, bob)
            redis.process.send_signal(signal.SIGCONT)
            wait_for_log([node, edge], "connected to Redis", 4)
            assert_signal_crosses(ada, bob)
        assert_message_crosses()


def test_redis_is_reached_with_tls_and_an_acl_user(serve, settings, tmp_path):
    node = serve()
    tls = ["--tls-port", str(port_of(settings)), "--tls-auth-clients", "no"]
    tls += ["--tls-cert-file", node.folder / "tls.pem", "--tls-key-file", node.folder / "tls.key"]
    rights = ["~tigerchat:*", "&tigerchat:*", "+publish", "+subscribe", "+set", "+get", "+pexpire"]
    settings |= {"redis.tls": "true", "redis.ca_file": node.ca, "redis.user": "chat"}
    with Redis(tmp_path, 0, *tls, "--user", "chat", "on", f">{PASSWORD}", *rights), Edge(node, settings) as edge:
        wait_for_log([edge], "connected to Redis", 2)
        wait_for_log([edge], "now publishes events", 1)
        with subscribed(port_of(settings), "tigerchat:events:*", "--tls", "--cacert", node.ca) as lines:
            join(node, "ada").call("publish", room="general", body="over TLS")
            assert any(b"over TLS" in line for line in lines)


def test_another_edge_takes_over_publishing_events(serve, settings, tmp_path):
    node = serve()
    with Redis(tmp_path, port_of(settings)):
        with Edge(node, settings) as edge:
            wait_for_log([edge], "now publishes events", 1)
            node.process.terminate()
            node.process.wait()
            node.settings |= settings
            node.start()
        wait_for_log([node], "now publishes events", 1)
        with subscribed(port_of(settings), "tigerchat:events:*") as lines:
            join(node, "ada").call("publish", room="general", body="taken over")
            assert any(b"taken over" in line for line in lines)


def test_signals_fall_back_while_redis_is_a_replica(serve, redis, settings):
    rights = ["&tigerchat:*", "+publish", "+subscribe"]
    acl = ["--user", "chat", "on", f">{PASSWORD}", *rights]
    old, new = redis(port_of(settings), *acl), redis(free_ports(1, 8), *acl)
    settings |= {"redis.events": "false", "redis.user": "chat"}
    with Edge(node := serve(settings), settings | {"redis.address": f"127.0.0.1:{new.port}"}) as edge:
        wait_until("both use Redis", lambda: node.metric("redis_up") and edge.metric("redis_up"))
        assert old.call("replicaof", "127.0.0.1", new.port) == "OK"
        wait_for_log([node], "the server is a replica", 1)
        assert_signal_crosses(join(node, "ada"), join(edge, "bob"))
        wait_until("the metric shows it", lambda: "tigerchat_redis_up 0" in node.admin("/metrics"))
        old.call("replicaof", "no", "one")
        wait_until("it uses Redis again", lambda: node.metric("redis_up"))


def test_a_sentinel_is_named_as_unsupported(serve, redis, settings):
    redis(port_of(settings), "--sentinel")
    node = serve(settings)
    wait_for_log([node], "publishes no events: the server is a Sentinel", 1)
    wait_until("the status shows it", lambda: "is a Sentinel" in node.admin("/health"))
    assert "tigerchat_redis_up 0" in node.admin("/metrics")


def test_a_cluster_carries_signals_and_is_named_as_unsupported_for_events(serve, redis, settings):
    redis(port_of(settings), "--cluster-enabled", "yes", "--cluster-port", str(free_ports(1, 8)))
    with Edge(node := serve(settings), settings | {"redis.events": "false"}) as edge:
        wait_for_log([node], "Redis Cluster is not supported", 1)
        wait_until("only one uses Redis", lambda: [it.metric("redis_up") for it in (node, edge)] == [0, 1])


def test_a_client_certificate_the_systems_authorities_and_usual_names_work(
    serve, redis, settings, tmp_path, monkeypatch
):
    node, pem, key = serve(), tmp_path / "client.pem", tmp_path / "client.key"
    make = ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=edge"]
    subprocess.run([*make, "-out", pem, "-keyout", key], check=True)
    tls = ["--tls-port", str(port_of(settings)), "--tls-ca-cert-file", pem]
    tls += ["--tls-cert-file", node.folder / "tls.pem", "--tls-key-file", node.folder / "tls.key"]
    redis(0, *tls, "--user", "Chat.Prod", "on", f">{PASSWORD}", "~prod:chat:*", "&prod:chat:*", "+@all")
    monkeypatch.setenv("SSL_CERT_FILE", str(node.ca))
    settings |= {"redis.tls": "true", "redis.user": "Chat.Prod", "redis.prefix": "prod:chat"}
    with Edge(node, settings | {"redis.certificate_file": pem, "redis.key_file": key}) as edge:
        wait_until("it publishes", lambda: edge.metric("redis_is_publisher"))
    edge.settings["redis.key_file"] = node.folder / "tls.key"
    edge.spawn()
    with edge:
        assert edge.process.wait(PATIENCE) != 0 and "expected the key of" in edge.log.read_text()


def test_a_corrected_password_is_read_without_a_restart(serve, redis, settings):
    redis(port_of(settings))
    settings["redis.password_file"].write_text("outdated")
    wait_for_log([node := serve(settings)], "Redis is unavailable", 1)
    settings["redis.password_file"].write_text(PASSWORD)
    wait_until("it connects", lambda: node.metric("redis_up"))
