"""Requests that must not get more than their token and their acting user allow."""

import contextlib
import time

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from websockets.exceptions import InvalidStatus

from clients import Chat, rpc
from servers import NO_RATE_LIMITS, Node, wait_until
from transports import Rest


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Node(tmp_path_factory.mktemp("access"), NO_RATE_LIMITS) as node:
        yield node


def call(node, token, **command):
    return rpc(f"http://127.0.0.1:{node.port}", token, command)


def test_a_starting_edge_never_accepts_a_token_that_was_revoked_while_it_was_down(cluster):
    a, b, c = cluster(NO_RATE_LIMITS).nodes
    ada, server, statuses = a.mint("ada"), a.mint("backend", "--server"), set()
    Rest(c, ada)("POST", "/rooms", {"room": "private"})
    c.process.kill()
    c.process.wait()
    wait_until("it is revoked", lambda: "revoke" in call(a, server, revoke={"user": "ada"})[2])
    for other in (a, b):
        other.process.kill()
        other.process.wait()

    def answers(status):
        with contextlib.suppress(OSError), contextlib.closing(Rest(c, ada)) as client:
            statuses.add(client.request("POST", "/rpc", {"id": 1, "whoami": {}})[0])
        assert statuses <= {503, 401}
        return status in statuses

    c.spawn()
    wait_until("it refuses for now", lambda: answers(503))
    a.spawn()
    b.spawn()
    wait_until("it knows the revocation", lambda: answers(401))


@pytest.mark.parametrize(("query", "header"), [("?as=eve", {}), ("?x=1&%61s=", {}), ("", {"TigerChat-As": "eve"})])
def test_a_route_that_cannot_act_as_a_user_refuses_to(node, query, header):
    server = Rest(node, node.mint("backend", "--server"))
    headers = server.headers | header
    with pytest.raises(InvalidStatus, match="400"):
        Chat(f"ws://127.0.0.1:{node.port}/v1/ws{query}", additional_headers=headers)
    for method, path in [("POST", "/v1/rpc"), ("PUT", "/v1/events-cookie")]:
        status, head, text = server.exchange(method, path + query, headers, b'{"id":1,"whoami":{}}')
        assert (status, "set-cookie" in head, b"user" in text) == (400, False, True)
        server.close()


def test_a_cookie_takes_no_user_from_the_body(node):
    assert Rest(node, node.mint("backend", "--server")).request("PUT", "/events-cookie", {"as": "eve"})[0] == 400


@pytest.mark.parametrize(
    ("cap", "code"), [("news=read", 10006), ("*=read,write", 10006), ("@*=manage", 10006), ("*=manage", None)]
)
def test_revoking_takes_the_right_to_manage_every_room(node, cap, code):
    server = node.mint("backend", "--server", "--cap", cap)
    for whom in ({"user": "bob"}, {"all": True}):
        assert call(node, server, revoke=whom)[2].get("error", {}).get("code") == code


@pytest.mark.parametrize(
    ("typ", "events", "status"),
    [
        ("JWT", {"http://schemas.openid.net/event/backchannel-logout": {}}, 401),
        ("logout+jwt", None, 401),
        ("application/SecEvent+JWT", None, 401),
        ("at+jwt", ["concert"], 200),
    ],
)
def test_a_token_that_reports_an_event_is_no_login(node, typ, events, status):
    seed = (node.folder.parent / "operator/token.key").read_text().split()[1]
    key = Ed25519PrivateKey.from_private_bytes(bytes.fromhex(seed))
    claims = {"sub": "ada", "iat": time.time(), "exp": time.time() + 600, "events": events}
    assert call(node, jwt.encode(claims, jwt.Key.load(key, "EdDSA"), headers={"typ": typ}), whoami={})[0] == status


@pytest.mark.parametrize("scheme", ["https", "http"])
def test_behind_a_proxy_the_cookie_is_secure_if_the_page_is(node, scheme):
    page = {"Origin": f"{scheme}://chat.example.com", "Sec_Fetch_Site": "same-origin"}
    for method in ("PUT", "DELETE"):
        cookie = Rest(node, node.mint("ada")).request(method, "/events-cookie", **page)[1]["set-cookie"]
        assert cookie.endswith("; Secure") == (scheme == "https")
