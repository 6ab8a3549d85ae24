"""Synapse on loopback, and its users."""

import ipaddress
import json
import os
import subprocess
import urllib.error
import urllib.request
import uuid
from urllib.parse import quote, urlencode

from servers import PATIENCE, Process, free_ports, get, wait_until

PYTHON = os.environ.get("SYNAPSE_PYTHON", "python3")
UNLIMITED = {"per_second": 10_000, "burst_count": 10_000}
ELSEWHERE = [*ipaddress.ip_network("0.0.0.0/0").address_exclude(ipaddress.ip_network("127.0.0.1/32")), "::/0"]


def certificate(folder):
    """A self-signed one, which both servers of a federation use and trust."""
    key, pem = folder / "federation.key", folder / "federation.pem"
    command = [
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:P-256",
        "-nodes",
        "-days",
        "2",
        "-subj",
        "/CN=synapse",
    ]
    command += ["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", pem]
    subprocess.run(command, check=True, capture_output=True)
    return {"tls_private_key_path": str(key), "tls_certificate_path": str(pem), "federation_custom_ca_list": [str(pem)]}


class Synapse(Process):
    """It federates only with the names in `settings["federation_domain_whitelist"]`, and reaches no other address."""

    def __init__(self, folder, tls=None, offset=5):
        folder.mkdir()
        self.folder, self.port = folder, free_ports(2, offset=4200 + offset)
        self.name, self.url = f"127.0.0.1:{self.port + 1}" if tls else "example.org", f"http://127.0.0.1:{self.port}"
        listener = {"type": "http", "bind_addresses": ["127.0.0.1"]}
        listeners = [listener | {"port": self.port, "resources": [{"names": ["client"]}]}]
        if tls:
            listeners.append(listener | {"port": self.port + 1, "tls": True, "resources": [{"names": ["federation"]}]})
        self.settings = {
            "server_name": self.name,
            "listeners": listeners,
            "database": {"name": "sqlite3", "args": {"database": str(folder / "synapse.db")}},
            "signing_key": "ed25519 a_test " + uuid.uuid4().hex + "A" * 11,
            "macaroon_secret_key": uuid.uuid4().hex,
            "media_store_path": str(folder / "media"),
            "report_stats": False,
            "trusted_key_servers": [],
            "federation_domain_whitelist": [],
            "ip_range_blacklist": list(map(str, ELSEWHERE)),
            "federation": {"destination_min_retry_interval": "1s", "destination_max_retry_interval": "2s"},
            "presence": {"enabled": False},
            "enable_registration": True,
            "enable_registration_without_verification": True,
            "bcrypt_rounds": 4,
            "rc_joins": {"local": UNLIMITED, "remote": UNLIMITED},
            "rc_invites": {"per_room": UNLIMITED, "per_user": UNLIMITED, "per_issuer": UNLIMITED},
            "rc_federation": {"sleep_limit": 10_000, "reject_limit": 10_000},
            **dict.fromkeys(["rc_message", "rc_registration", "rc_joins_per_room", "rc_room_creation"], UNLIMITED),
            **(tls or {}),
        }

    def spawn(self):
        (self.folder / "synapse.yaml").write_text(json.dumps(self.settings))
        with (self.folder / "synapse.log").open("a") as log:
            command = [PYTHON, "-m", "synapse.app.homeserver", "--config-path", "synapse.yaml"]
            # No proxy's variable may send its requests elsewhere.
            self.process = subprocess.Popen(command, cwd=self.folder, stderr=log, env={})
        return self

    def wait(self):
        wait_until("Synapse serves", lambda: self.process.poll() is not None or get(f"{self.url}/health"))
        assert self.process.poll() is None, (self.folder / "synapse.log").read_text()[-3000:]

    def user(self, name):
        account = {"username": name, "password": uuid.uuid4().hex, "auth": {"type": "m.login.dummy"}}
        reply = User(self.url, None, None).ok("POST", "register", account)
        return User(self.url, reply["user_id"], reply["access_token"])


def exchange(method, url, token, body=None):
    """The status and the JSON of the response."""
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Authorization": f"Bearer {token}"} if token else {}, method=method)
    try:
        response = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, json.load(response)


class User:
    def __init__(self, url, name, token):
        self.url, self.id, self.token = url, name, token

    def request(self, method, path, body=None, **query):
        path = "/".join(quote(part, safe="") for part in ([path] if isinstance(path, str) else path))
        return exchange(method, f"{self.url}/_matrix/client/v3/{path}?{urlencode(query)}", self.token, body)

    def ok(self, *arguments, **query):
        status, body = self.request(*arguments, **query)
        assert status == 200, body
        return body

    def join(self, room):
        return self.ok("POST", ["join", room], {})["room_id"]

    def send(self, room, content, kind="m.room.message"):
        return self.ok("PUT", ["rooms", room, "send", kind, uuid.uuid4().hex], content)["event_id"]

    def upload(self, data):
        return exchange("POST", f"{self.url}/_matrix/media/v3/upload", self.token, data)[1]["content_uri"]

    def say(self, room, text, **relation):
        return self.send(room, {"msgtype": "m.text", "body": text} | ({"m.relates_to": relation} if relation else {}))

    def edit(self, room, event, text):
        new, relation = {"msgtype": "m.text", "body": text}, {"rel_type": "m.replace", "event_id": event}
        return self.send(room, new | {"body": f"* {text}", "m.new_content": new, "m.relates_to": relation})

    def react(self, room, event, emoji):
        relation = {"rel_type": "m.annotation", "event_id": event, "key": emoji}
        return self.send(room, {"m.relates_to": relation}, "m.reaction")

    def redact(self, room, event):
        self.ok("PUT", ["rooms", room, "redact", event, uuid.uuid4().hex], {})

    def state(self, room, kind, key=""):
        return self.request("GET", ["rooms", room, "state", kind, key])[1]

    def set_state(self, room, kind, content):
        self.ok("PUT", ["rooms", room, "state", kind, ""], content)

    def set_level(self, room, user, level):
        levels = self.state(room, "m.room.power_levels")
        self.set_state(room, "m.room.power_levels", levels | {"users": levels.get("users", {}) | {user: level}})

    def events(self, room):
        events, position = [], {}
        while (page := self.ok("GET", ["rooms", room, "messages"], dir="f", limit=1000, **position))["chunk"]:
            events, position = events + page["chunk"], {"from": page["end"]}
        return events

    def texts(self, room):
        return [it["content"]["body"] for it in self.events(room) if it["content"].get("msgtype") == "m.text"]

    def find(self, room, text):
        """The first event with this text in its content, once there is one."""

        def found():
            return next((it for it in self.events(room) if text in json.dumps(it["content"], ensure_ascii=False)), None)

        return wait_until(f"Matrix has {text}", found)
