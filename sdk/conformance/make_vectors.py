"""Writes vectors.json. Usage: python make_vectors.py ws://127.0.0.1:7878/v1/ws, against a fresh `tigerchat dev`."""

import base64
import datetime
import json
import sys
from pathlib import Path

from standardwebhooks import Webhook
from websockets.sync.client import connect

ROOM = "vectors"
NOW = 1798300800
# As text, because the chain covers the exact bytes that a parser would normalize.
BODIES = [
    '{"text":"Hello"}',
    '{ "text" :\t"odd\\u0020spaces" ,\r\n "list":[ 1.0 , 1e2,-0, 12345678901234567890 ] }',
    r'"\"quoted\" \\ \/ \n \u00e9 \ud83d\udc2f <b>&</b> }} \\"',
    '{"text":"é 漢字 🐯 \u2028"}',
    '{"body":{"seq":"99","salt":"00","body":"nested"},"2":0,"1":0}',
    "null",
    '"to be erased"',
]


def chain(url):
    commands = [f'"publish":{{"room":"{ROOM}","body":{body}}}' for body in BODIES]
    commands = [f'"room_create":{{"room":"{ROOM}","title":"Vectors 🐯"}}', *commands]
    for method, params in [
        ("publish", {"parent": "2", "body": "a reply"}),
        ("edit", {"seq": "2", "body": {"text": "edited"}}),
        ("react", {"seq": "2", "emoji": "👍"}),
        ("member_set", {"user": "bob", "role": "reader"}),
        ("erase", {"seq": str(len(BODIES) + 1)}),
    ]:
        commands.append(f'"{method}":{json.dumps({"room": ROOM, **params})}')
    commands = ['"connect":{"token":"demo:adä"}', *commands, f'"subscribe":{{"room":"{ROOM}","since":{{"seq":"0"}}}}']
    with connect(url, proxy=None) as socket:
        for command in commands:
            socket.send(f'{{"id":1,{command}}}')
            reply = next(frame for frame in map(json.loads, socket) if "id" in frame)
            assert "error" not in reply, reply
        frames = []
        for frame in socket:
            push = json.loads(frame).get("push", {})
            if "live" in push:
                return {"tenant": 1, "room": ROOM, "frames": frames}
            if "event" in push:
                frames.append(frame)


def webhooks(event):
    secret, other = (f"whsec_{base64.b64encode(bytes(range(first, first + 32))).decode()}" for first in (0, 224))
    data = {"tenant": "default", "room": ROOM, "event": event, "offline": ["bob"], "offline_truncated": False}
    payload = {"type": "message.created", "timestamp": "2026-12-26T16:00:00.123456789Z", "data": data}
    body = json.dumps(payload, ensure_ascii=False, separators=(",", ":"))

    def sign(key):
        return Webhook(key).sign("msg_1", datetime.datetime.fromtimestamp(NOW, datetime.UTC), body)

    def case(name, valid, now=NOW, body=body, **changed):
        headers = {"id": "msg_1", "timestamp": str(NOW), "signature": sign(secret), **changed}
        headers = {f"webhook-{name}": value for name, value in headers.items() if value is not None}
        return {"name": name, "secret": secret, "headers": headers, "body": body, "now": now, "valid": valid}

    return [
        case("valid", True),
        case("second of two signatures", True, signature=f"{sign(other)} {sign(secret)}"),
        case("after an unknown version", True, signature=f"v1a,AAAA {sign(secret)}"),
        case("299 s old", True, now=NOW + 299),
        case("301 s old", False, now=NOW + 301),
        case("301 s ahead", False, now=NOW - 301),
        case("another secret", False, signature=sign(other)),
        case("another version", False, signature=sign(secret).replace("v1,", "v2,")),
        case("truncated signature", False, signature=sign(secret)[:19]),
        case("signature is not base64", False, signature="v1,!!!!"),
        case("changed body", False, body=body + " "),
        case("changed id", False, id="msg_2"),
        case("changed timestamp", False, timestamp=str(NOW + 1)),
        case("timestamp is not a number", False, timestamp="soon"),
        case("no signature", False, signature=None),
    ]


if __name__ == "__main__":
    room = chain(sys.argv[1])
    vectors = {"chain": room, "webhooks": webhooks(json.loads(room["frames"][1])["push"]["event"])}
    Path(__file__).with_name("vectors.json").write_text(json.dumps(vectors, indent=1) + "\n")
