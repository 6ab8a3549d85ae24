"""Raising a shard's limit on edges, on real processes."""

import json
import subprocess

from clients import Chat
from servers import BINARY, PATIENCE, Node, free_ports, wait_until


class WaitingEdge(Node):
    """A second edge in the cluster of `node`, which need not become ready."""

    def __init__(self, node):
        first = free_ports(5)
        add = [BINARY, "init", node.folder.parent, "--add", "--edge", f"e=127.0.0.1:{first}"]
        subprocess.run(add, check=True, stdout=subprocess.DEVNULL)
        node.reload()

        self.locate(node.folder.parent, "e", first)
        self.settings = {}
        self.spawn()


def capacity(node, *flags):
    command = [BINARY, "capacity", "--json", "--config", node.folder.parent / "operator/tigerchat.toml", *flags]
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)


def edges(node, *flags):
    result = capacity(node, *flags)
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout).get("edges")


def test_a_shard_without_a_free_session_takes_another_edge_after_its_limit_is_raised(serve):
    node = serve({"shard.edges": 1})
    wait_until("the only session is in use", lambda: edges(node) == {"used": 1, "size": 1})
    ada = Chat(f"ws://127.0.0.1:{node.port}/v1/ws", node.mint("ada")).join("general")

    with WaitingEdge(node) as edge:
        wait_until("the edge is refused", lambda: "12005" in edge.log.read_text())
        refused = capacity(node, "--edges", "257")
        assert refused.returncode != 0 and "16014" in refused.stderr and "256" in refused.stderr

        assert edges(node, "--edges", "200")["size"] == 200
        edge.wait()
        bob = Chat(f"ws://127.0.0.1:{edge.port}/v1/ws", node.mint("bob")).join("general")
        assert "publish" in bob.call("publish", room="general", body="hello")
        assert ada.push("event")["body"] == "hello"

        node.process.kill()
        node.process.wait()
        node.start()
        assert edges(node)["size"] == 200
