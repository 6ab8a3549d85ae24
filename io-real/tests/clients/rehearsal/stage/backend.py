"""The application's backend, which signs tokens and sends commands with a server token."""

import contextlib
import http.client
import itertools
import json
import time
import uuid
from pathlib import Path
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from servers import PATIENCE, Member

TOKEN_SECONDS = 3600
# Longer than `timeouts.edge_request`, after which an edge answers by itself.
REQUEST_SECONDS = 25
RETRY_SECONDS = 0.2


class Refused(Exception):
    """A command's permanent error."""

    def __init__(self, method: str, error: dict) -> None:
        super().__init__(f"{method}: {error}")
        self.error = error


class Backend:
    """Any thread may use it. It shares the proxy's host, so the edges accept its plain HTTP."""

    def __init__(self, nodes: list[Member], keys: dict[str, Path]) -> None:
        self.nodes = nodes
        # Each tenant's key from `tigerchat key make-signing`. The file is read for each token.
        self.keys = keys
        self.turns = itertools.count()

    def token(self, tenant: str, user: str, **claims: Any) -> str:
        secret = bytes.fromhex(self.keys[tenant].read_text().split()[1])
        now = time.time()
        claims = {"sub": user, "iat": now, "exp": int(now) + TOKEN_SECONDS, **claims}
        return jwt.encode(claims, jwt.Key.load(Ed25519PrivateKey.from_private_bytes(secret), "EdDSA"))

    def call(self, tenant: str, method: str, user: str | None = None, /, **parameters: Any) -> dict:
        """The result of `ask`. Raises `Refused`."""
        reply = self.ask(tenant, method, user, **parameters)
        if "error" in reply:
            raise Refused(method, reply["error"])
        return reply[method]

    def ask(self, tenant: str, method: str, user: str | None = None, /, **parameters: Any) -> dict:
        """The first reply that is not a temporary error, acting as `user` if there is one."""
        if method in ("publish", "room_create") and "key" not in parameters:
            parameters.setdefault("idempotency_key", uuid.uuid4().hex)
        command = {"id": 1, "as": user, method: parameters}

        deadline = time.monotonic() + 2 * PATIENCE
        while True:
            try:
                reply = self.post(tenant, command)
                if not reply.get("error", {}).get("temporary"):
                    return reply
                failure = reply["error"]
            except (OSError, http.client.HTTPException) as error:
                failure = error
            assert time.monotonic() < deadline, f"not yet: {method} is answered: {failure!r}"
            time.sleep(RETRY_SECONDS)

    def post(self, tenant: str, command: dict) -> dict:
        nodes = self.nodes
        node = nodes[next(self.turns) % len(nodes)]
        token = self.token(tenant, "backend", server=True)
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}

        connection = http.client.HTTPConnection(node.host, node.port, timeout=REQUEST_SECONDS)
        with contextlib.closing(connection):
            connection.request("POST", "/v1/rpc", json.dumps(command).encode(), headers)
            response = connection.getresponse()
            body = response.read()

        if response.status == http.client.SERVICE_UNAVAILABLE and not body:
            raise http.client.HTTPException("the edge has stopped without a reply")
        return json.loads(body)
