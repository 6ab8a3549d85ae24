"""Long outages, and regions that lose entries which their peers have."""

import shutil
import signal

import pytest
from mesh import Mesh
from test_partition import ROOM, drill, seq_of
from test_restored_copies import is_withheld

from servers import wait_until


@pytest.fixture
def mesh(tmp_path):
    with Mesh(tmp_path) as mesh:
        yield mesh


def test_a_partition_that_outlasts_the_heartbeats(mesh):
    def is_noticed():
        mesh.relays["eu"].logs("19011 .*ap at .*no answer")
        assert mesh.relays["eu"].metric("relay_up") == 1 and not mesh.relays["eu"].admin("/readyz")

    mesh.start(0.150, eu="a", us="a", ap="a")
    drill(mesh, is_noticed)


def begin(mesh, nodes):
    eu, us = mesh.start(0.050, eu=nodes, us="a")
    mesh.create_room(eu, ROOM, kind="open", members=["ada"])
    for body in ("kept", "secret"):
        eu.ok("publish", room=ROOM, body=body)
    mesh.converged(ROOM)
    return eu, us, seq_of(eu, "secret")


def write_what_will_be_lost(eu, us, secret, node):
    us.ok("publish", room=ROOM, body="of us")
    eu.ok("publish", node, room=ROOM, body="of eu", idempotency_key="lost")
    eu.ok("erase", node, room=ROOM, seq=secret)
    eu.ok("member_set", node, room=ROOM, user="ada", role="banned")
    eu.ok("room_create", node, room="late", regions=["eu", "us"], idempotency_key="late")
    us.await_room("late")
    wait_until("all is confirmed", lambda: not (eu.lag(ROOM, node) or us.lag(ROOM) or us.lag("late")))


def gets_it_back(mesh, eu):
    assert is_withheld(eu, "history", room=ROOM)
    eu.ok("publish", room=ROOM, body="new")
    mesh.cut()
    assert [it["body"] for it in mesh.converged(ROOM)] == ["kept", None, "of us", "of eu", "new"]
    assert eu.call("a", "publish", room=ROOM, body="x")["error"]["name"] == "banned"
    eu.await_room("late")


def test_a_restored_region_gets_its_lost_entries_back(mesh, tmp_path):
    old, us, secret = begin(mesh, "a")
    old.ctl("backup", "--to", tmp_path / "backup")
    write_what_will_be_lost(old, us, secret, "a")
    old.kill("a")
    mesh.cut("eu")
    flags = ["--restore", tmp_path / "backup", "--old-operator", old.folder / "operator"]
    eu = mesh.install("eu", "restored", size=None, flags=flags)
    # With the old certificate, the relays need no reload, and only the cluster's id shows the change.
    for name in ("tls.pem", "tls.key"):
        shutil.copy(old["a"].folder / name, eu["a"].folder)
    gets_it_back(mesh, eu.start())


def test_a_recovered_region_gets_its_lost_entries_back(mesh):
    eu, us, secret = begin(mesh, "abc")
    eu.kill("a")
    write_what_will_be_lost(eu, us, secret, "b")
    eu.kill("bc")
    mesh.cut("eu")
    eu.resume("a")
    eu.reports("tigerctl recover")
    eu.ctl("recover", "--yes")
    gets_it_back(mesh, eu)


def test_a_relay_leaves_an_edge_that_does_not_reach_its_shard(mesh):
    eu, us, _ = begin(mesh, "ea")
    eu["a"].process.send_signal(signal.SIGSTOP)
    us.ok("publish", room=ROOM, body="waits")
    for relay in mesh.relays.values():
        relay.logs(f"not connected.*eu at \\S+:{eu['e'].port}/")
    eu["a"].process.send_signal(signal.SIGCONT)
    assert mesh.converged(ROOM)[-1]["body"] == "waits"
