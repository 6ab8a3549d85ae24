"""Nodes whose system clocks are wrong, and the procedures of docs/operating/clocks.md.

libfaketime works only with a dynamically linked binary, which the nightly run uses.
"""

import contextlib
import os
import signal
import time
from pathlib import Path
from unittest import mock

import pytest
from websockets.exceptions import ConnectionClosed

from clients import Chat
from operated import Site
from servers import PATIENCE, wait_until

(LIBRARY,) = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")
HOUR, DAY, YEAR = 3600, 86400, 365 * 86400
SHAPES = pytest.mark.parametrize("flags", [[], ["--shards", 3]], ids=["one shard", "three shards"])


class Clock:
    """The system clock of the processes that are started within `used()`."""

    def __init__(self, path, ahead=0):
        self.path = path
        self.set(ahead)

    def set(self, ahead):
        self.path.with_suffix(".new").write_text(f"{ahead:+}\n")
        self.path.with_suffix(".new").replace(self.path)

    def used(self):
        variables = {"LD_PRELOAD": str(LIBRARY), "FAKETIME_TIMESTAMP_FILE": str(self.path), "NO_FAKE_STAT": "1"}
        return mock.patch.dict(os.environ, variables, FAKETIME_CACHE_DURATION="1", FAKETIME_DONT_FAKE_MONOTONIC="1")


class FakedSite(Site):
    def __init__(self, folder, names="abc", ahead=0, **options):
        super().__init__(folder / "cluster", names, **options)
        self.clocks = {name: Clock(folder / f"{name}.time", ahead) for name in [*names, "issuer"]}
        self.is_sharded = bool(options.get("flags"))

    def spawn(self, name):
        with self.clocks[name].used():
            super().spawn(name)

    def start(self):
        super().start()
        self.rooms = list(self.rooms_by_shard().values()) if self.is_sharded else ["general"]
        for room in self.rooms:
            self.call("a", "room_open", room=room)
        self.ctl("retention", "set", "--age", "90d", "--yes")
        return self

    def step(self, names, ahead, offset=None):
        """Sets clocks, and waits until their nodes report the offset."""
        for name in names:
            self.clocks[name].set(ahead)
        self.wait_for_offset(names, ahead if offset is None else offset)

    def wait_for_offset(self, names, offset):
        def is_reported():
            return all(abs(self[name].metric("clock_offset_seconds") - offset) < 2 for name in names)

        wait_until(f"{names} report an offset of {offset} s", is_reported)

    def restart(self, names, reboots):
        for name in names:
            self.stop(name, signal.SIGKILL)
            if reboots and (anchor := self[name].folder / "data/clock").exists():
                anchor.write_text("another-boot " + anchor.read_text().split()[1])
        for name in names:
            self.spawn(name)
        for name in names:
            self[name].wait()

    def token(self, user="ada"):
        with self.clocks["issuer"].used():
            return self["a"].mint(user)

    def attempt(self, name, token, method, **parameters):
        """The reply to a command on a new connection, or else the refusal of the token."""
        chat = Chat(f"ws://127.0.0.1:{self[name].port}/v1/ws")
        with chat.socket:
            reply = chat.call("connect", token=token)
            return reply if "error" in reply else chat.call(method, **parameters)

    def call(self, name, method, **parameters):
        """Retries after temporary errors, and fails at any other."""
        token, deadline = self.token(), time.monotonic() + PATIENCE
        while "error" in (reply := self.attempt(name, token, method, **parameters)):
            assert reply["error"]["temporary"] and time.monotonic() < deadline, reply
            time.sleep(0.05)
        return reply[method]

    def publish(self, names, ahead=0):
        """Publishes in every shard through these nodes, and checks the messages' times."""
        for name in names:
            for room in self.rooms:
                began = time.time()
                stored = int(self.call(name, "publish", room=room, body=name)["time"]) / 1e9
                assert began - 5 < stored - ahead < time.time() + 5

    def wait_for_status(self, *words):
        wait_until(f"status has {words}", lambda: all(word in self.status()["summary"] for word in words))


@SHAPES
def test_a_step_is_not_followed_and_expires_nothing_even_if_nodes_restart(tmp_path, flags):
    with FakedSite(tmp_path, flags=flags) as site:
        site.start().publish("c")
        connected = site.chat("a")
        for names in ("ab", "c"):
            site.step(names, YEAR)
            site.publish("ac")
        assert "history" in connected.call("history", room=site.rooms[0])
        site.wait_for_status("degraded", "365 days ahead", "tigerctl clock confirm")
        for names, reboots in [("abc", False), ("ab", True)]:
            site.restart(names, reboots)
            site.publish("abc")
        site.step("abc", 0)
        site.wait_for_status("healthy")
        assert all(site.history(room)[0] == (1, "c") for room in site.rooms)


def test_an_edge_with_a_wrong_clock_serves_by_the_clusters_time_and_reports_its_offset(tmp_path):
    with FakedSite(tmp_path, "abce") as site:
        site.start()
        for ahead in (-10, 90, YEAR):
            site.step("ae", ahead)
            site.publish("ae")
        site.restart("ae", reboots=True)
        site.publish("ae")
        offsets = {node["name"]: node["status"]["clock"]["offset_ms"] for node in site.status()["nodes"]}
        assert {name: round(it / 1000 / HOUR) for name, it in offsets.items()} == {"a": 8760, "b": 0, "c": 0, "e": 8760}
        assert "+365 days" in site.ctl("status", code=1)
        assert "nothing to confirm" in site.ctl("clock", "confirm", "--yes")
        site.step("b", DAY)
        assert "no majority" in site.ctl("clock", "confirm", "--yes", code=1)
        site.publish("ab")


def test_a_real_step_gives_temporary_errors_until_it_is_confirmed(tmp_path):
    with FakedSite(tmp_path, "abce", ahead=-2 * HOUR) as site:
        site.start()
        earlier = site.token()
        site.clocks["issuer"].set(0)
        site.step("abc", 0, offset=2 * HOUR)
        key = f"{time.time_ns() // 10**6:012x}{1:020x}"
        for token in (site.token(), earlier):
            error = site.attempt("a", token, "publish", room="general", key=key, body=0)["error"]
            assert (error["name"], error["temporary"]) == ("clock_uncertain", True)
        site.add_operator("guest", "viewer")
        site.ctl("clock", "confirm", "--yes", operator="guest", code=1)
        site.ctl("clock", "confirm", "--yes")
        assert site.call("a", "publish", room="general", key=key, body=0)["seq"] == "1"
        site.wait_for_offset("e", -2 * HOUR)
        site.publish("abce")
        assert site.actions("a")[-1]["command"] == "clock-confirm"


def test_a_cluster_that_was_off_for_a_week_needs_no_operator(tmp_path):
    with FakedSite(tmp_path, ahead=-7 * DAY) as site:
        site.start().publish("a", ahead=-7 * DAY)
        for clock in site.clocks.values():
            clock.set(0)
        site.restart("abc", reboots=True)
        site.publish("abc")
        site.wait_for_status("healthy")


@SHAPES
def test_a_shard_whose_time_is_ahead_says_so_and_accepts_writes_after_a_reset(tmp_path, flags):
    with FakedSite(tmp_path, ahead=YEAR, flags=flags) as site:
        site.start().publish("a", ahead=YEAR)
        site.ctl("revoke", "cy", "--yes")
        site.clocks["issuer"].set(0)
        revoked = site.token("cy")
        site.step("abc", 0, offset=-YEAR)
        assert "clock confirm" in site.ctl("clock", "reset", "--yes", code=1)
        site.ctl("clock", "confirm", "--yes")
        site.wait_for_status("unavailable", "365 days ahead", "tigerctl clock reset")
        assert site.attempt("a", site.token(), "publish", room=site.rooms[0], body=0)["error"]["temporary"]
        stored = {room: site.call("a", "history", room=room)["messages"] for room in site.rooms}

        site.ctl("clock", "reset", "--yes")
        for restarted in ("", "abc"):
            site.restart(restarted, reboots=True)
            site.wait_for_status("healthy")
            for room in site.rooms:
                site.call("b", "publish", room=room, body="after")
                assert site.call("b", "history", room=room)["messages"][:1] == stored[room]
            wait_until("a new token is valid", lambda: "rooms" in site.attempt("c", site.token("cy"), "rooms"))
            assert site.attempt("c", revoked, "rooms")["error"]["name"] == "token_revoked"


def test_dev_follows_its_clock_in_both_directions(tmp_path, dev):
    clock = Clock(tmp_path / "dev.time")
    with clock.used():
        url = f"ws://127.0.0.1:{dev().port}/v1/ws"

    def accepts_key(ahead):
        with contextlib.suppress(ConnectionClosed), (chat := Chat(url, "demo:ada")).socket:
            chat.call("room_open", room="general")
            key = f"{int((time.time() + ahead) * 1000):012x}{os.urandom(10).hex()}"
            return "publish" in chat.call("publish", room="general", key=key, body=0)

    for ahead in (0, 3 * DAY, 0):
        clock.set(ahead)
        wait_until("it accepts keys of the new time", lambda ahead=ahead: accepts_key(ahead))
