"""Generated clients refuse a response that lacks a required member, so each shape is compared with the document."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import jsonschema_rs

from relaying import caller, settings
from servers import Node, wait_until
from stores import Seaweed, describe
from transports import Rest

ROOM, MESSAGE, MEMBER = "/rooms/{room}", "/rooms/{room}/messages/{seq}", "/rooms/{room}/members/{user}"
WRITES = [
    ("post", "/rooms", {"room": "team", "title": "Team", "meta": [1], "members": [{"user": "bob"}]}),
    ("post", f"{ROOM}/messages", {"body": "question"}),
    ("post", "/messages", {"messages": [{"room": room, "body": None, "parent": "2"} for room in ("team", "none")]}),
    ("post", "/direct-rooms", {"users": ["bob"]}),
    ("put", ROOM, None),
    ("patch", ROOM, {"title": "Other"}),
    ("put", MEMBER, {"muted": 2**32 - 1}),
    ("patch", MESSAGE, {"body": "edited"}),
    ("put", MESSAGE + "/reactions/{emoji}", None),
    ("get", f"{MESSAGE}/reactions", None),
    ("delete", MESSAGE + "/reactions/{emoji}", None),
    ("put", f"{ROOM}/read-marker", {"seq": "2"}),
    ("patch", "/inbox/{room}", {"silenced": True}),
    ("post", f"{MESSAGE}/reports", {"reason": "spam"}),
    ("put", "/blocks/{user}", None),
    ("delete", "/blocks/{user}", None),
    ("delete", MESSAGE, None),
    ("delete", MEMBER, None),
]
READS = ["", "/members", "/messages", "/messages?current=true", "/presence"]


def test_each_operation_answers_as_the_document_says(
    serve: Callable[..., Node], seaweed: Seaweed, tmp_path: Path
) -> None:
    node, used = serve(settings("eu", "us")), set()
    seaweed.bucket().configure(node)
    node.reload()
    ada, server = Rest(node, node.mint("ada")), Rest(node, node.mint("backend", "--relay"))
    document = ada("GET", "/openapi.json")

    def check(client: Rest, verb: str, path: str, body: object = None, room: str = "team", **more: str) -> Any:
        target = path.format(room=room, user="bob", emoji="x", to="us", device="ab" * 16, **({"seq": "2"} | more))
        status, _, reply = client.request(verb.upper(), target, body)
        assert status < 300, reply
        operation = document["paths"]["/v1" + path.split("?")[0]][verb]
        schema = operation["responses"][str(status)]["content"]["application/json"]["schema"]
        jsonschema_rs.validate(schema | {"components": document["components"]}, reply)
        used.add(operation["operationId"])
        return reply

    wait_until("the change stream has begun", lambda: server.request("GET", "/changes")[0] == 200)
    for write in WRITES:
        check(ada, *write)
        for path in ["/inbox", "/me", "/blocks", *(ROOM + read for read in READS)]:
            check(ada, "get", path)
            check(server, "get", path)
        check(server, "get", "/changes")
    check(ada, "get", f"{ROOM}/messages?thread=2")
    check(ada, "get", f"{ROOM}/receipt")
    attachment = check(ada, "post", f"{ROOM}/attachments", describe(b"file"))["attachment"]
    body = {"attachments": [{"id": attachment}]}
    seq = check(ada, "post", f"{ROOM}/messages", {"body": body, "attachments": [attachment]})["seq"]
    check(ada, "get", ROOM + "/attachments/{attachment}", attachment=attachment)
    check(ada, "post", f"{ROOM}/attachment-copies", {"from_room": "team", "attachment": attachment})
    check(ada, "delete", MESSAGE + "/attachments/{attachment}", attachment=attachment, seq=seq)
    unused = check(ada, "post", f"{ROOM}/attachments", describe(b"unused"))["attachment"]
    check(ada, "delete", ROOM + "/uploads/{attachment}", attachment=unused)
    check(ada, "post", "/rooms", {"room": "secret", "encrypted": True})
    check(ada, "post", f"{ROOM}/handshakes", {"basis": "1", "data": "AAAA", "fence": True}, "secret")
    for path in [ROOM, f"{ROOM}/messages", "/inbox"]:
        check(ada, "get", path, room="secret")
    device = {"version": 1, "certificate": "AAAA", "key_packages": ["AAAA"]}
    check(Rest(node, node.mint("bob")), "patch", "/devices/{device}", device)
    check(ada, "post", "/device-lookups", {"users": ["ada", "bob"]})
    for has_package in (True, False):
        assert ("key_package" in check(ada, "post", "/users/{user}/devices/{device}/claims")) == has_package
    check(server, "delete", "/users/{user}/devices/{device}")
    check(server, "patch", "/users/{user}", {"name": "Bob"})
    check(ada, "post", "/user-lookups", {"users": ["ada", "bob"]})
    check(server, "get", "/users/{user}/export")
    check(server, "delete", "/users/{user}")
    check(server, "get", "/users/{user}/deletion")
    check(ada, "delete", ROOM)
    check(server, "get", "/changes")
    check(server, "post", "/revocations", {"user": "bob"})
    with Node(tmp_path / "us", settings("us", "eu")) as peer:
        us = caller(peer)
        us("room_create", room="world", regions=["eu", "us"])
        position = None
        while batch := us("export", room="world", to="eu", after=position).get("batch"):
            position = check(server, "post", f"{ROOM}/imports", {"batch": batch}, "world")["position"]
        batch = check(server, "get", ROOM + "/peers/{to}/export", room="world")["batch"]
        position = us("import", room="world", batch=batch)["position"]
    check(server, "put", ROOM + "/peers/{to}/position", {"position": position}, "world")
    for path in [ROOM, f"{ROOM}/messages?order=merged", "/changes?global=true"]:
        check(server, "get", path, room="world")
    operations = {operation["operationId"] for path in document["paths"].values() for operation in path.values()}
    assert operations - used == {"events", "search", "set_events_cookie", "clear_events_cookie"}
