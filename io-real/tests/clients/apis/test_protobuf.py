"""Protobuf over WebSocket, and gRPC."""

import json
import os
import subprocess

import grpc
import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from google.protobuf.json_format import MessageToDict

from schema import pb
from servers import PATIENCE, ROOT
from transports import Binary, Grpc, Json, Refused, Rest


def test_the_generated_files_are_current():
    [ours] = FileDescriptorSet.FromString((ROOT / "io-real/crates/gateway/src/schema/descriptor.bin").read_bytes()).file
    theirs = FileDescriptorProto.FromString(pb.DESCRIPTOR.serialized_pb)
    comments = " ".join(location.leading_comments for location in ours.source_code_info.location)
    source = (ROOT / "proto/tigerchat.proto").read_text().replace("//", " ").split()
    assert set(comments.split()) <= set(source)
    ours.ClearField("source_code_info")
    for field in (
        field for message in ours.message_type for inner in [message, *message.nested_type] for field in inner.field
    ):
        field.ClearField("json_name")
    for method in (*ours.service[0].method, *theirs.service[0].method):
        method.ClearField("options")
    assert MessageToDict(ours) == MessageToDict(theirs), "run proto/generator"


def as_json(message):
    """What the JSON protocol has for a message. Protobuf does not tell a zero from an absent field."""

    def convert(field, value):
        if field.type == field.TYPE_MESSAGE:
            return as_json(value)
        if field.name in ("body", "meta"):
            return json.loads(value)
        return {field.TYPE_UINT64: str, field.TYPE_BYTES: bytes.hex}.get(field.type, lambda same: same)(value)

    return {
        field.name: [convert(field, item) for item in value] if field.is_repeated else convert(field, value)
        for field, value in message.ListFields()
    }


def without_zeros(value):
    if isinstance(value, dict):
        kept = {name: item for name, item in value.items() if item not in (0, "0", "", None, []) and name != "op"}
        return {name: without_zeros(item) for name, item in kept.items()}
    return [without_zeros(item) for item in value] if isinstance(value, list) else value


def test_every_method_and_push_has_the_fields_of_its_json(dev):
    node = dev()
    ada, bob, reference = Binary(node, "demo:ada"), Binary(node, "demo:bob"), Json(node, "demo:ada")
    room, members = {"room": "team"}, [{"user": "bob"}, {"user": "cy", "role": "reader"}]
    assert (
        ada.call("room_create", **room, title="Tëam", meta='{"a": 1}', members=members, retain_bytes=1 << 40).head == 1
    )
    assert bob.call("subscribe", **room, last=5).next == 1
    assert bob.push("live").seq == 1
    assert (bob.push("presence").user, ada.call("subscribe", **room).head) == ("bob", 1)
    assert ada.call("publish", **room, body='{"text": "hi"}', expect_seq=1).seq == 2
    assert (bob.push("event").body, bob.push("room_changed").unread) == ('{"text": "hi"}', 1)
    ada.call("signal", **room, body='"typing"')
    assert bob.push("signal").body == '"typing"'
    for seq, (method, members) in enumerate(
        [
            ("publish", {"body": "1", "parent": 2}),
            ("edit", {"seq": 2, "body": '"edited"'}),
            ("react", {"seq": 2, "emoji": "👍"}),
            ("erase", {"seq": 3}),
            ("member_set", {"user": "cy", "muted": 600}),
            ("room_update", {"slow_mode": 5}),
            ("member_remove", {"user": "bob"}),
        ],
        start=3,
    ):
        assert ada.call(method, **room, **members).seq == seq
    assert bob.push("resync").name == "not_member"
    ada.call("attention", **room, background=True)
    ada.call("unsubscribe", **room)
    assert ada.call("read", **room).seq == 9
    linearizable = {"consistency": "linearizable"}
    for method, members in [
        ("history", room),
        ("history", room | {"current": True}),
        ("history", room | {"thread": 2}),
        ("room_info", room),
        ("members", room),
        ("presence", room | {"limit": 5} | linearizable),
        ("rooms", {"limit": 1}),
        ("room_open", room),
        ("direct_open", {"users": ["bob"]}),
        ("whoami", {}),
    ]:
        expected = without_zeros(reference.call(method, **members))
        assert without_zeros(as_json(ada.call(method, **members))) == expected, method
    assert (ada.call("status").replicas, ada.call("refresh", token="demo:ada").user) == (3, "ada")
    assert ada.call("room_delete", **room).room == "team"
    assert Binary(node, "demo-server:backend").call("revoke", user="cy").before > 0


def test_a_bad_binary_message_is_refused_and_the_connection_stays(dev):
    client = Binary(dev(), "demo:ada")
    not_json = pb.Command(id=7, publish={"room": "general", "body": "hi"}).SerializeToString()
    for message, member in [
        (b"\xff\xff", ""),
        ('{"id":1,"ping":{}}', ""),
        (b"\xfb\x01" * 30_000, ""),
        (not_json, "body"),
    ]:
        client.socket.send(message)
        with pytest.raises(Refused) as refusal:
            client.receive()
        assert (refusal.value.code, refusal.value.args[1].member) == (10001, member)
    client.socket.send(b"")
    assert client.socket.ping().wait(PATIENCE)
    assert client.call("whoami").user == "ada"


def test_grpc_acts_for_a_user_and_gives_standard_codes(dev):
    node = dev()
    backend, as_zoe = Grpc(node, "demo-server:backend"), ("tigerchat-as", "zo%C3%AB")
    backend.call("RoomCreate", room="team", members=[{"user": "zoë"}], slow_mode=3600)
    frames = backend.frames(as_zoe, room="team")
    assert (next(frames).connect.user, next(frames).subscribe.next) == ("zoë", 2)
    backend.call("Publish", as_zoe, room="team", body="1")
    assert next(frame.push.event for frame in frames if frame.push.HasField("event")).author == "zoë"
    for method, members, status, trailer in [
        ("Publish", {"body": "1"}, "RESOURCE_EXHAUSTED", "grpc-retry-pushback-ms"),
        ("Publish", {"body": "not JSON"}, "INVALID_ARGUMENT", "tigerchat-code"),
        ("History", {"from": 99}, "OUT_OF_RANGE", "tigerchat-seq"),
        ("RoomDelete", {}, "PERMISSION_DENIED", "tigerchat-code"),
    ]:
        with pytest.raises(Refused) as refusal:
            backend.call(method, as_zoe, room="team", **members)
        error = refusal.value.args[1]
        assert (error.code().name, trailer in dict(error.trailing_metadata())) == (status, True)
    backend.call("RoomDelete", room="team")
    assert list(frames)[-1].push.resync.name == "room_deleted"
    with pytest.raises(grpc.RpcError) as unknown:
        backend.channel.unary_unary("/tigerchat.v1.Chat/Fly")(b"")
    assert unknown.value.code().name == "UNIMPLEMENTED"


def test_grpcurl_works_over_tls_and_health_follows_the_quorum(cluster):
    nodes = cluster()
    node, *others = nodes.nodes
    grpcurl = ["grpcurl", "-cacert", node.ca, "-max-time", str(PATIENCE)]
    token = node.mint("ada")
    Rest(node, token)("PUT", "/rooms/general")
    publish = ["-expand-headers", "-H", "authorization: Bearer ${TOKEN}", "-d", '{"room":"general","body":"1"}']
    command = [*grpcurl, *publish, f"localhost:{node.port}", "tigerchat.v1.Chat/Publish"]
    assert json.loads(subprocess.check_output(command, env={**os.environ, "TOKEN": token}))["seq"] == "1"
    command = [*grpcurl, f"localhost:{node.port}", "grpc.health.v1.Health/Watch"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch:
        statuses = (line.split('"')[3] for line in watch.stdout if "status" in line)
        assert next(statuses) == "SERVING"
        for other in others:
            other.process.kill()
        assert next(statuses) == "NOT_SERVING"
        watch.kill()
