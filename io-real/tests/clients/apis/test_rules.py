"""The rules of chat that depend on a node's configuration, on a transport or on the operator's commands."""

import contextlib
import subprocess

import pytest

from servers import BINARY, PATIENCE, wait_until
from transports import Grpc, Refused, Rest


@pytest.fixture
def node(serve):
    """A node at release 3, with ada's open room `r`."""
    node = serve()
    ada = Rest(node, node.tokens["ada"])
    wait_until("rooms have members", lambda: ada.request("POST", "/rooms", {"room": "r", "kind": "open"})[0] == 201)
    message = {"body": "first", "epoch": ada("GET", "/rooms/r")["epoch"]}
    wait_until("conditions work", lambda: ada.request("POST", "/rooms/r/messages", message)[0] == 201)
    return node


def test_only_a_server_token_makes_a_room_immutable(node):
    ada = Rest(node, node.tokens["ada"])
    assert ada.request("POST", "/rooms", {"room": "new", "immutable": True})[0] == 403
    assert ada.request("PATCH", "/rooms/r", {"immutable": True})[0] == 403
    Rest(node, node.mint("backend", "--server"))("PATCH", "/rooms/r", {"immutable": True})


def test_joining_and_leaving_is_limited(node):
    bob = Rest(node, node.tokens["bob"])
    with pytest.raises(Refused, match="11013"):
        for method in ["PUT", "DELETE"] * 15:
            bob(method, "/rooms/r/members/bob")


def test_a_moderator_is_told_of_the_right_that_an_erasure_needs(node):
    seq = Rest(node, node.tokens["bob"]).publish("r", 1, "key")
    with pytest.raises(Refused, match="10006.*`manage`"):
        Rest(node, node.mint("ada", "--cap", "*=read,write"))("DELETE", f"/rooms/r/messages/{seq}")


def test_the_unread_total_has_only_the_rooms_of_the_cap(node):
    ada = Rest(node, node.tokens["ada"])
    for room in "abc":
        ada("POST", "/rooms", {"room": room, "members": ["bob"]})
        ada.publish(room, 1, room)
    inbox = Rest(node, node.mint("bob", "--cap", "a=read"))("GET", "/inbox?limit=1")
    assert (inbox["unread"], [item["room"] for item in inbox["rooms"]]) == (1, ["a"])


def test_a_range_of_time_reaches_the_message_after_large_edits(node):
    ada = Rest(node, node.tokens["ada"])
    edits = [ada("PATCH", "/rooms/r/messages/2", {"body": "x" * 16_000}) for _ in range(4)]
    until = int(ada("POST", "/rooms/r/messages", {"body": "last"})["time"]) + 1
    path = f"/rooms/r/messages?current=true&since_time={edits[0]['time']}&until_time={until}"
    assert [it["body"] for it in ada("GET", path)["messages"]] == ["last"]


def test_the_operator_erases_a_message_of_a_former_member_named_operator(node):
    ada = Rest(node, node.tokens["ada"])
    ada("POST", "/rooms", {"room": "p", "members": ["operator"]})
    seq = Rest(node, node.mint("operator")).publish("p", "secret", "key")
    ada("DELETE", "/rooms/p/members/operator")
    config = node.folder.parent / "operator/tigerchat.toml"
    subprocess.run([BINARY, "erase", "--room=p", f"--seq={seq}", "--config", config], check=True, timeout=PATIENCE)
    assert "secret" not in str(ada("GET", "/rooms/p/messages"))


def test_grpc_names_the_frame_limit(node):
    with contextlib.closing(Grpc(node, node.tokens["ada"])) as client, pytest.raises(Refused, match="65536"):
        client.publish("r", "x" * 65_536, "key")
