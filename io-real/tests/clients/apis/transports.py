"""Publishing and subscribing through each transport, with the same methods.

`publish` returns the sequence number. `follow` yields `(seq, body)` of each entry after `position`, which it keeps current. A
numbered error raises `Refused`, and a lost connection one of `LOST`.
"""

import http.client
import json

import grpc
from websockets.exceptions import WebSocketException
from websockets.sync.client import connect

from quic import Http3
from schema import pb, services
from servers import PATIENCE

LOST = (OSError, EOFError, http.client.HTTPException, WebSocketException)


class Refused(Exception):
    @property
    def code(self):
        return self.args[0]


def result(reply):
    if "error" in reply:
        raise Refused(reply["error"]["code"], reply["error"])
    return reply


def server_sent_events(pieces):
    """Each event as a dictionary of its fields."""
    rest = b""
    for piece in pieces:
        *events, rest = (rest + piece).split(b"\n\n")
        for event in events:
            fields = {}
            for name, _, value in (line.partition(": ") for line in event.decode().split("\n")):
                fields[name] = f"{fields[name]}\n{value}" if name in fields else value
            yield fields


class Rest:
    def __init__(self, node, token):
        self.node, self.headers = node, {"Authorization": f"Bearer {token}"}
        self.connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=PATIENCE)

    def close(self):
        self.connection.close()

    def request(self, method, path, body=None, **headers):
        """The status, the headers and the parsed body."""
        body = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        headers = self.headers | {name.replace("_", "-"): value for name, value in headers.items()}
        status, head, text = self.exchange(method, f"/v1{path}", headers, body)
        return status, head, json.loads(text or "null")

    def exchange(self, method, path, headers, body):
        self.connection.request(method, path, body, headers)
        response = self.connection.getresponse()
        return response.status, {name.lower(): value for name, value in response.getheaders()}, response.read()

    def __call__(self, *arguments, **headers):
        return result(self.request(*arguments, **headers)[2])

    def publish(self, room, body, key):
        return int(self("POST", f"/rooms/{room}/messages", {"body": body}, Idempotency_Key=key)["seq"])

    def stream(self, path, headers):
        self.connection.request("GET", path, headers=headers)
        response = self.connection.getresponse()
        return response.status, iter(response.read1, b"")

    def events(self, path, **headers):
        status, pieces = self.stream(f"/v1{path}", self.headers | headers)
        if status != 200:
            result(json.loads(b"".join(pieces)))
        return server_sent_events(pieces)

    def follow(self, room, position):
        resumes = {"Last-Event-ID": position["id"]} if position else {}
        for event in self.events(f"/rooms/{room}/events?since=0", **resumes):
            position.update({"id": event["id"]} if "id" in event else {})
            if event.get("event") == "error":
                result({"error": json.loads(event["data"])})
            if "data" in event and "event" not in event:
                entry = json.loads(event["data"])
                yield int(entry["seq"]), entry["body"]


class Batch(Rest):
    def publish(self, room, body, key):
        [only] = self("POST", "/messages", {"messages": [{"room": room, "body": body}]}, Idempotency_Key=key)["results"]
        return int(result(only)["result"]["seq"])


class Quic(Rest):
    def __init__(self, node, token, idle_timeout=PATIENCE):
        self.headers, self.connection = {"Authorization": f"Bearer {token}"}, Http3(node, idle_timeout)

    def exchange(self, method, path, headers, body):
        return self.connection.response(self.connection.send(method, path, headers, body or b""))

    def stream(self, path, headers):
        parts = self.connection.parts(self.connection.send("GET", path, headers))
        return int(next(parts)[":status"]), parts


class Json:
    subprotocol = "tigerchat.v1.json"

    def __init__(self, node, token):
        url = f"ws://127.0.0.1:{node.port}/v1/ws"
        self.socket = connect(url, legacy=True, proxy=None, close_timeout=1, subprotocols=[self.subprotocol])
        assert self.socket.subprotocol == self.subprotocol
        self.call("connect", token=token)

    def close(self):
        self.socket.close()

    def send(self, method, **members):
        self.socket.send(json.dumps({"id": 1, method: members}))

    def receive(self):
        return result(json.loads(self.socket.recv(PATIENCE)))

    def call(self, method, **members):
        self.send(method, **members)
        while method not in (frame := self.receive()):
            pass
        return frame[method]

    def publish(self, room, body, key):
        return int(self.call("publish", room=room, body=body, idempotency_key=key)["seq"])

    def follow(self, room, position):
        self.call("subscribe", room=room, since=position or {"seq": 0})
        while True:
            if event := self.receive().get("push", {}).get("event"):
                position.update(seq=event["seq"], epoch=event["epoch"])
                yield int(event["seq"]), event["body"]


def entries(frames, position):
    for event in (frame.push.event for frame in frames if frame.push.HasField("event")):
        position.update(seq=event.seq, epoch=event.epoch)
        yield event.seq, json.loads(event.body)


class Binary(Json):
    subprotocol = "tigerchat.v1.bin"

    def send(self, method, **members):
        self.socket.send(pb.Command(id=1, **{method: members}).SerializeToString())

    def receive(self):
        frame = pb.Frame.FromString(self.socket.recv(PATIENCE))
        if frame.HasField("error"):
            raise Refused(frame.error.code, frame.error)
        return frame

    def call(self, method, **members):
        self.send(method, **members)
        while not (frame := self.receive()).HasField(method):
            pass
        return getattr(frame, method)

    def push(self, kind):
        while not (push := self.receive().push).HasField(kind):
            pass
        return getattr(push, kind)

    def publish(self, room, body, key):
        return self.call("publish", room=room, body=json.dumps(body), idempotency_key=key).seq

    def follow(self, room, position):
        self.call("subscribe", room=room, since=position or {"seq": 0})
        return entries(iter(self.receive, None), position)


class Grpc:
    def __init__(self, node, token, options=()):
        options = [
            ("grpc.enable_http_proxy", 0),
            ("grpc.enable_retries", 0),
            ("grpc.use_local_subchannel_pool", 1),
            *options,
        ]
        self.channel = grpc.insecure_channel(f"127.0.0.1:{node.port}", options)
        self.chat, self.metadata = services.ChatStub(self.channel), [("authorization", f"Bearer {token}")]

    def close(self):
        self.channel.close()

    @staticmethod
    def failure(error):
        code = dict(error.trailing_metadata() or ()).get("tigerchat-code")
        return Refused(int(code), error) if code else ConnectionError(error)

    def call(self, method, *metadata, **members):
        request = getattr(pb, f"{method}Request")(**members)
        try:
            return getattr(self.chat, method)(request, metadata=[*self.metadata, *metadata], timeout=PATIENCE)
        except grpc.RpcError as error:
            raise self.failure(error) from error

    def publish(self, room, body, key):
        return self.call("Publish", room=room, body=json.dumps(body), idempotency_key=key).seq

    def frames(self, *metadata, **members):
        try:
            yield from self.call("Subscribe", *metadata, **members)
        except grpc.RpcError as error:
            raise self.failure(error) from error

    def follow(self, room, position):
        return entries(self.frames(room=room, since=position or {"seq": 0}), position)


PUBLISHERS = [Json, Binary, Rest, Batch, Grpc, Quic]
SUBSCRIBERS = [Json, Binary, Rest, Grpc, Quic]
