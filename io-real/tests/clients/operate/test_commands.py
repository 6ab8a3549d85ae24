"""The commands of `tigerctl`, and operator roles."""

import json
import os
import pty
import shutil
import signal
import subprocess

import pytest
from websockets.exceptions import ConnectionClosed

from operated import Site, tigerchat
from servers import BINARY, PATIENCE, Member, free_ports, wait_until


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with Site(tmp_path_factory.mktemp("commands") / "cluster", "abce") as site:
        yield site.start()


def close_code(chat):
    with pytest.raises(ConnectionClosed) as closed:
        while True:
            chat.receive()
    return closed.value.rcvd.code


def test_a_drain_moves_leader_and_clients_and_undrain_reverses_it(site):
    name = site.status()["primary"]
    other, replica = next(it for it in "abc" if it != name), "abc".index(name)
    chat = site.chat(name)
    site.ctl("drain", name)
    assert close_code(chat) == 3000 and site[name].admin("/readyz") is None
    status = site.serving_status()
    assert status["primary"] != name and f"`tigerctl undrain {name}`" in " ".join(status["problems"])
    assert "16018" in site.ctl("drain", other, code=1) and site[other].admin("/readyz")
    assert site.actions(other, "operator_refused")[-1]["command"] == "drain"

    site.ctl("undrain", name)
    site[name].wait()
    site.chat(name).join("general").socket.close()
    site.ctl("transfer-leader", "--to", replica)
    site.ctl("wait")
    assert site.status()["primary"] == name


def test_of_two_simultaneous_drains_at_most_one_is_accepted(site):
    drains = [subprocess.Popen(site.command("drain", name)) for name in "ab"]
    assert sorted(drain.wait(PATIENCE) for drain in drains) in ([0, 1], [1, 1])
    for name in "ab":
        site.ctl("undrain", name)
    site.ctl("wait")


def test_connections_disconnect_and_revoke_reach_an_edge_only_node(site):
    token = site["e"].mint("bob")
    on_edge, on_replica, bystander = site.chat("e", token=token), site.chat("a", token=token), site.chat("e", "cy")
    listed = site.rows("connections", "--user", "bob")
    assert [(it["node"], it["address"]) for it in listed] == [("a", "127.0.0.1"), ("e", "127.0.0.1")]
    assert site.ctl("disconnect", "bob", "--node", "e", "--yes") == "node e: closed 1 connection\n"
    assert on_edge.receive()["error"]["code"] == 16016 and close_code(on_edge) == 3000

    again = site.chat("e", token=token)
    site.ctl("revoke", "bob", "--yes")
    assert close_code(again) == close_code(on_replica) == 3502
    assert [it["user"] for it in site.rows("connections", "--node", "e")] == ["cy"]
    site.ctl("drain", "e")
    assert close_code(bystander) == 3000 and site["e"].admin("/readyz") is None
    site.ctl("undrain", "e")
    site["e"].wait()


def test_rooms_and_tail_show_text_as_text(site):
    chat = site.chat("b").join("news")
    for body in ("one", "two \u202e\x9b"):
        chat.call("publish", room="news", body=body)
    assert [(room["kind"], room["head"]) for room in site.rows("rooms") if room["room"] == "news"] == [("open", "2")]
    with subprocess.Popen(site.command("tail", "news", "-n", 1, "--json"), stdout=subprocess.PIPE, text=True) as tail:
        line = tail.stdout.readline()
        tail.kill()
        assert line.isascii() and "two" in line
    with subprocess.Popen(site.command("tail", "news", "-n", 1), stdout=subprocess.PIPE, text=True) as tail:
        try:
            line = tail.stdout.readline()
            assert line.startswith("#2 ") and line.isascii()
            site.ctl("transfer-leader")
            chat.call("publish", room="news", body="three")
            assert tail.stdout.readline().endswith('ada: "three"\n')
        finally:
            tail.kill()
    assert "has no room" in site.ctl("tail", "absent", code=1)
    assert "expected one of the nodes (a, b, c, e)" in site.ctl("drain", "operator", code=1)


def test_the_nodes_enforce_roles_whatever_the_operators_own_file_says(site):
    site.chat("a").join("roles").call("publish", room="roles", body="secret")
    site.add_operator("cy", "keeper", '[operator_roles.keeper]\ncommands = ["retention"]\n')
    own = site.folder / "cy/tigerchat.toml"
    own.write_text(own.read_text().replace('operator_role = "keeper"\n', ""))
    primary, members = site.status()["primary"], site.rows("members")[0]["config"]
    for command in (
        "drain e",
        "connections",
        "disconnect ada",
        "rooms",
        "tail roles",
        "revoke --all",
        "erase --room roles --seq 1",
        "capacity --rooms 5000",
        "remove --replica 2",
        "transfer-leader",
        "backup a",
        f"audit fetch {site.folder / 'denied'}",
    ):
        assert "16017 command_forbidden" in site.ctl(*command.split(), "--yes", operator="cy", code=1), command
    assert "16017" in site.ctl("drain", "e", operator="a", code=1), "a node's key is no operator's"
    assert (site.status()["primary"], site.rows("members", operator="cy")[0]["config"]) == (primary, members)
    assert {"command": "remove", "replica": 2} in site.actions(primary, "operator_refused")

    # The command of `tigerchat` is recorded too, and asks nothing.
    tigerchat("retention", "set", "--config", own, "--room", "roles", "--messages", 7)
    action = {"command": "retention", "tenant": 1, "room": "roles", "messages": 7, "age_s": None}
    assert site.actions(primary)[-1] == action


@pytest.mark.parametrize("answer", ["n", "y"])
def test_a_destructive_command_asks_first(site, answer):
    site.chat("a").join(answer).call("publish", room=answer, body=1)
    erase = ("erase", "--room", answer, "--seq", 1)
    assert "--yes" in site.ctl(*erase, code=1)
    keyboard, terminal = pty.openpty()
    os.write(keyboard, f"{answer}\n".encode())
    done = subprocess.run(
        site.command(*erase), stdin=terminal, capture_output=True, text=True, timeout=PATIENCE, check=False
    )
    os.close(keyboard)
    os.close(terminal)
    assert f"Erase message 1 of room {answer}" in done.stderr and done.returncode == (answer == "n")
    assert site.rows("tail", answer, "--no-follow")[0]["erased"] == (answer == "y")


def test_watch_completions_and_man_pages(site, tmp_path):
    environment = {**os.environ, "TIGERCTL_CONFIG": str(site.folder / "operator/tigerchat.toml")}
    command = [BINARY, "ctl", "status", "--watch", "--json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment) as watch:
        lines = [watch.stdout.readline() for _ in range(2)]
        watch.kill()
    assert [json.loads(line)["cluster"] for line in lines] == [site.id] * 2
    script = site.ctl("completions", "bash") + 'COMP_WORDS=(tigerctl dr) COMP_CWORD=1; _tigerctl tigerctl dr ""\n'
    assert subprocess.check_output(["bash"], input=script + "echo $COMPREPLY", text=True) == "drain\n"
    site.ctl("man", tmp_path)
    assert "quorum" in (tmp_path / "tigerctl-drain.1").read_text() and (tmp_path / "tigerchat-serve.1").exists()


def test_replace_after_a_refused_start_and_with_a_new_node(tmp_path):
    with Site(tmp_path / "cluster") as site:
        site["b"].settings = {"storage.data_file": site["b"].folder / "data/fixed"}
        site.start().chat("a").join("general").call("publish", room="general", body=1)
        assert "is running" in site.ctl("replace", "b", "--yes", code=1)
        site.stop("b", signal.SIGKILL)
        old = (site["b"].folder / "data/fixed").rename(tmp_path / "old")
        shutil.rmtree(site["b"].folder / "data")
        site.spawn("b")
        assert site["b"].process.wait(PATIENCE) == 1 and "tigerctl replace b" in site["b"].log.read_text()
        site.ctl("replace", "b", "--yes", "--no-wait")
        assert "16022" in site.ctl("replace", "b", "--yes", "--timeout", "0s", code=1), "it resumes"
        (site["b"].folder / "data").mkdir(exist_ok=True)
        old.rename(site["b"].folder / "data/fixed")
        site.spawn("b")
        site.ctl("wait")
        assert (site["b"].folder / "data/fixed.replaced-1").exists()

        site.stop("c", signal.SIGKILL)
        port = free_ports(4, offset=4100)
        tigerchat("init", site.folder, "--add", f"--node=d=127.0.0.1:{port}")
        site.edit_all(lambda text: text)
        site.nodes["d"] = Member(site.folder, "d", port, {})
        site.spawn("d")
        wait_until("d answers", lambda: site.status()["nodes"][-1]["status"])
        assert "has caught up as replica 4" in site.ctl("replace", "c", "--with", "d", "--yes")
        assert [member["replica"] for member in site.rows("members")[0]["replicas"]] == [0, 3, 4]
