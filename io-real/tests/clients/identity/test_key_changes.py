"""Keys that come and go, and the cache of verified tokens."""

import json
import re
import subprocess
import time

import pytest
from websockets.exceptions import ConnectionClosed

from clients import curl
from issuers import Key
from logins import accepted, add_key, chat, command, configure, replace, url_table, whoami
from servers import BINARY, wait_until
from transports import Grpc, Rest


def assert_closed(client, causes=("removed",)):
    error = client.receive()["error"]
    assert error["code"] == 16016 and any(cause in error["message"] for cause in causes)
    with pytest.raises(ConnectionClosed):
        client.receive()


def test_removing_a_key_or_a_tenant_ends_only_its_connections(serve):
    node, old, new = serve(), Key("ES256"), Key("EdDSA")
    before = (node.folder / "tigerchat.toml").read_text()
    node.configure('[tenants.acme]\nid = 2\ntokens_file = "static"\n', static="")
    printed = subprocess.check_output([BINARY, "token", "bob", "--append-to", node.folder / "static"], text=True)
    for key in (old, new):
        add_key(node, key, "acme")
    token = old.sign()
    stale, renewed, static, other = (chat(node, it) for it in (token, token, printed.split()[1], node.mint("ada")))
    renewed.call("refresh", token=new.sign())
    configure(node, 'max_lifetime = "2d"\n', acme_es256=Key("ES256").public, acme_eddsa=json.dumps(new.jwk()))
    assert_closed(stale)
    assert whoami(node, token) == 10005
    assert all("whoami" in client.call("whoami") for client in (renewed, static))
    configure(node, "", **{"tigerchat.toml": before})
    assert_closed(renewed)
    # The reload removes its token too, and either removal may close it first.
    assert_closed(static, ("removed", "an operator closed"))
    assert "whoami" in other.call("whoami")


def test_two_issuers_get_a_warning_and_their_subjects_may_have_spaces(serve, issuer):
    node, key = serve(), Key("EdDSA", "k")
    url = issuer([key]).url
    configure(node, url_table(url, 'issuer = "a"') + url_table(url, 'issuer = "b"', name="other"))
    assert "give each a user_prefix" in command(node, "check-config")
    accepted(node, key.sign(iss="a"))
    assert whoami(node, key.sign(iss="a", sub="samlp|Front Desk")) == "samlp|Front␣Desk"


def test_a_rotation_reaches_each_tenant_that_shares_the_keys(serve, issuer):
    node, old, new = serve(), Key("RS256", "k1"), Key("RS256", "k2")
    ahead, behind = issuer([new]), issuer([old])
    node.configure(url_table(ahead.url, 'issuer = "a"') + "[tenants.b]\nid = 2\n")
    configure(node, url_table(behind.url, 'issuer = "b"', "b"))
    accepted(node, new.sign(iss="a"))
    accepted(node, cached := old.sign(iss="b"))
    client, other, behind.keys = chat(node, cached), chat(node, new.sign(iss="a")), [new]
    assert whoami(node, new.sign(iss="b")) == 10016
    accepted(node, new.sign(iss="b"))
    assert_closed(client)
    assert whoami(node, cached) == 10016 and "whoami" in other.call("whoami")


def test_missing_keys_delay_readiness_and_cached_ones_outlive_a_reload(serve, issuer):
    key = Key("EdDSA", "a")
    with serve() as node:
        server = issuer([key])
        server.status = 503
        node.configure(url_table(server.url))
    node.settings["edge.wait_for_keys"] = "1h"
    node.spawn()
    probe = f"http://127.0.0.1:{node.port}/readyz"
    wait_until("it waits", lambda: node.metric("jwks_failing") and "identity provider" in curl(probe))
    assert not node.admin("/readyz") and 'jwks_keys{tenant="default",key="idp"} 0' in node.admin("/metrics")
    server.status = 200
    node.wait()
    client, server.status = chat(node, key.sign()), 503
    configure(node, 'jwks_refresh = "1h"\n')
    wait_until("the status shows it", lambda: "uses cached ones: expected status 200" in node.admin("/health"))
    assert whoami(node, key.sign()) == "ada"
    replace(node, server.url, server.url + "/other")
    wait_until("it has no keys", lambda: node.metric("jwks_keys") == 0)
    assert whoami(node, key.sign()) == 10016 and node.admin("/readyz") and "whoami" in client.call("whoami")


def verifications(node) -> dict[str, int]:
    """From a report that began after this call."""
    for _ in range(2):
        last = node.metric("uptime_seconds")
        wait_until("it reports", lambda last=last: node.metric("uptime_seconds") > last)
    found = re.findall(r'token_verifications_total{thread="(\w+)"} (\d+)', node.admin("/metrics"))
    return {thread: int(count) for thread, count in found}


def test_a_token_is_verified_once_and_still_expires_and_is_revoked(serve):
    node, key = serve(), Key("ES256")
    add_key(node, key)
    brief, ada, bob = key.sign(sub="eve", exp=time.time() + 3), key.sign(), key.sign(sub="bob")
    assert whoami(node, brief) == "eve"
    backend = chat(node, node.mint("app", "--server")).join("general")
    for client in (Rest(node, ada), Grpc(node, bob)):
        for number in range(10):
            client.publish("general", "text", f"key-{number}")
        client.close()
    chat(node, ada)
    backend.call("revoke", user="ada")
    wait_until("it is revoked", lambda: whoami(node, ada) == 10015)
    wait_until("it has expired", lambda: whoami(node, brief) == 10014)
    assert verifications(node) == {"http": 3, "edge": 1}
