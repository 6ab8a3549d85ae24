"""Connections that take and give the envelopes of the JSON protocol, over each transport.

`deliver` is called from another thread with each frame or bug of its own, and with `None` once the connection has ended.
"""

import concurrent.futures
import contextlib
import json
import re
import threading
import time
from typing import ClassVar
from urllib.parse import quote, urlencode

import grpc
from websockets.sync.client import connect

import transports
from schema import pb
from servers import PATIENCE, ROOT

JSON_TEXTS = ("body", "meta")
REGISTRY = "".join(page.read_text() for page in ROOT.glob("docs/reference/*errors.md"))
ERROR_NAMES = dict(re.findall(r"^\| .*?(\d{5}).*?`(\w+)`", REGISTRY, re.MULTILINE))
# Each method's members, as the schema has them.
METHODS = {
    method.name: [field.name for field in method.message_type.fields]
    for method in pb.Command.DESCRIPTOR.oneofs_by_name["method"].fields
}


def compact(value):
    """JSON of the same size as the model's, because `retain_bytes` counts a body as it was sent."""
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def method_of(command):
    [method] = command.keys() & METHODS.keys()
    return method, command[method]


def to_fields(members):
    """The fields of a Protobuf request."""
    fields = {}
    for name, value in members.items():
        if name in JSON_TEXTS:
            fields[name] = compact(value)
        elif name == "floor":
            fields["floors"] = {1: value}
        elif name == "floors":
            fields[name] = {int(shard): int(op) for shard, op in value.items()}
        elif name == "members":
            fields[name] = [{"user": item} if isinstance(item, str) else item for item in value]
        elif name == "muted":
            fields[name] = 2**32 - 1 if value is True else int(value)
        elif name in ("before", "since_time", "until_time"):
            fields[name] = int(value)
        elif name != "as":
            fields[name] = value
    return fields


def to_json(message):
    def convert(field, value):
        if field.message_type:
            return to_json(value)
        if field.name in JSON_TEXTS and isinstance(value, str):
            return json.loads(value or "null")
        return value.hex() if isinstance(value, bytes) else value

    members = {}
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if field.is_repeated:
            members |= {field.name: [convert(field, item) for item in value]} if value else {}
        elif not field.has_presence or message.HasField(field.name):
            members[field.name] = convert(field, value)
    return members


class Json:
    subprotocol, is_stateless, is_typed = "tigerchat.v1.json", False, False
    encode, decode = staticmethod(compact), staticmethod(json.loads)

    def __init__(self, node, deliver):
        url = f"ws://127.0.0.1:{node.port}/v1/ws"
        self.socket = connect(url, legacy=True, proxy=None, close_timeout=1, subprotocols=[self.subprotocol])
        self.reader = threading.Thread(target=self.read, args=[deliver])
        self.reader.start()

    def read(self, deliver):
        try:
            for message in self.socket:
                deliver(self.decode(message) if message else {})
        except transports.LOST:
            pass
        except Exception as error:
            deliver(error)
        deliver(None)

    def send(self, command):
        with contextlib.suppress(*transports.LOST):
            self.socket.send(self.encode(command))

    def close(self):
        self.socket.close()
        self.reader.join()


class Binary(Json):
    subprotocol, is_typed = "tigerchat.v1.bin", True

    @staticmethod
    def encode(command):
        method, members = method_of(command)
        acting = command.get("as") or members.get("as")
        return pb.Command(id=command["id"], acting_as=acting, **{method: to_fields(members)}).SerializeToString()

    @staticmethod
    def decode(message):
        frame = to_json(pb.Frame.FromString(message))
        return frame | {"id": frame["id"] or None}


class Requests:
    """One request for each command. `connect` only keeps the token, and asks for the features."""

    is_stateless, is_typed = True, True

    def __init__(self, node, deliver):
        self.node, self.deliver, self.pool = node, deliver, concurrent.futures.ThreadPoolExecutor(1)
        self.resources = contextlib.ExitStack()

    def send(self, command):
        self.pool.submit(self.answer, command).add_done_callback(self.report)

    def report(self, future):
        error = future.exception()
        self.deliver(None if isinstance(error, transports.LOST) else error or future.result())

    def answer(self, command):
        method, members = method_of(command)
        if method != "connect":
            outcome = self.request(method, dict(members), command.get("as"))
            return {"id": command["id"]} | (outcome if "error" in outcome else {method: outcome})
        self.rest = self.resources.enter_context(contextlib.closing(transports.Rest(self.node, members["token"])))
        self.grpc = self.resources.enter_context(contextlib.closing(transports.Grpc(self.node, members["token"])))
        reply = self.rest.request("POST", "/rpc", {"id": command["id"], "status": {}})[2]
        session = reply.get("status", {}) | {"server_time": time.time_ns() // 1_000_000}
        return {"id": command["id"]} | ({"error": reply["error"]} if "error" in reply else {"connect": session})

    def close(self):
        self.pool.shutdown()
        self.resources.close()


class Rest(Requests):
    ROUTES: ClassVar = {
        "whoami": "GET /me",
        "revoke": "POST /revocations",
        "rooms": "GET /inbox",
        "changes": "GET /changes",
        "room_create": "POST /rooms",
        "direct_open": "POST /direct-rooms",
        "room_open": "PUT /rooms/{room}",
        "room_info": "GET /rooms/{room}",
        "room_update": "PATCH /rooms/{room}",
        "room_delete": "DELETE /rooms/{room}",
        "members": "GET /rooms/{room}/members",
        "member_set": "PUT /rooms/{room}/members/{user}",
        "member_remove": "DELETE /rooms/{room}/members/{user}",
        "publish": "POST /rooms/{room}/messages",
        "history": "GET /rooms/{room}/messages",
        "edit": "PATCH /rooms/{room}/messages/{seq}",
        "erase": "DELETE /rooms/{room}/messages/{seq}",
        "react": "PUT /rooms/{room}/messages/{seq}/reactions/{emoji}",
        "read": "PUT /rooms/{room}/read-marker",
        "presence": "GET /rooms/{room}/presence",
        "receipt": "GET /rooms/{room}/receipt",
        "inbox_set": "PATCH /inbox/{room}",
        "report": "POST /rooms/{room}/messages/{seq}/reports",
        "handshake": "POST /rooms/{room}/handshakes",
        "device_set": "PATCH /devices/{device}",
        "device_remove": "DELETE /users/{user}/devices/{device}",
        "devices": "POST /device-lookups",
        "key_package_claim": "POST /users/{user}/devices/{device}/claims",
        "upload": "POST /rooms/{room}/attachments",
        "download": "GET /rooms/{room}/attachments/{attachment}",
        "upload_cancel": "DELETE /rooms/{room}/uploads/{attachment}",
        "forward": "POST /rooms/{room}/attachment-copies",
        "attachment_remove": "DELETE /rooms/{room}/messages/{seq}/attachments/{attachment}",
        "reactions": "GET /rooms/{room}/messages/{seq}/reactions",
        "user_set": "PATCH /users/{user}",
        "users": "POST /user-lookups",
        "blocks": "GET /blocks",
        "block": "PUT /blocks/{user}",
        "unblock": "DELETE /blocks/{user}",
        "user_export": "GET /users/{user}/export",
        "user_delete": "DELETE /users/{user}",
        "user_deletion": "GET /users/{user}/deletion",
        "export": "GET /rooms/{room}/peers/{to}/export",
        "import": "POST /rooms/{room}/imports",
        "confirm": "PUT /rooms/{room}/peers/{to}/position",
    }

    def request(self, method, members, acting):
        verb, path = self.ROUTES[method].split()
        verb = "DELETE" if members.pop("remove", False) else verb
        path = re.sub(r"{(\w+)}", lambda name: quote(str(members.pop(name[1])), safe=""), path)
        headers = {"TigerChat_As": acting, "Idempotency_Key": members.pop("idempotency_key", None)}
        headers = {name: value for name, value in headers.items() if value}
        if verb not in ("GET", "DELETE"):
            return self.rest.request(verb, path, compact(members).encode(), **headers)[2]
        if floors := members.pop("floors", None):
            members["floors"] = ",".join(f"{shard}:{op}" for shard, op in floors.items())
        query = {name: value if isinstance(value, str) else compact(value) for name, value in members.items()}
        return self.rest.request(verb, f"{path}?{urlencode(query)}", **headers)[2]


class Grpc(Requests):
    def request(self, method, members, acting):
        name = method.title().replace("_", "")
        request = getattr(pb.Command(**{method: to_fields(members)}), method)
        metadata = self.grpc.metadata + [("tigerchat-as", acting)] * bool(acting)
        try:
            return to_json(getattr(self.grpc.chat, name)(request, metadata=metadata, timeout=PATIENCE))
        except grpc.RpcError as error:
            trailers, message = dict(error.trailing_metadata() or ()), error.details()
            assert error.code() != grpc.StatusCode.UNIMPLEMENTED or trailers.get("tigerchat-code") == "10007", name
        if "tigerchat-code" not in trailers:
            raise ConnectionError(message)
        error = {"name": ERROR_NAMES[trailers["tigerchat-code"]], "message": message}
        committed = json.loads(trailers.get("tigerchat-committed", "null"))
        return {"error": error | {"temporary": "grpc-retry-pushback-ms" in trailers, "committed": committed}}
