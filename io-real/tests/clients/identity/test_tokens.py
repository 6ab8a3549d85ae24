"""Signed tokens from third-party issuers, and tenants."""

import hmac
import json
import subprocess
import time

import jwt
import pytest
from jwt.utils import base64url_encode
from websockets.exceptions import ConnectionClosed

from clients import node_script, rpc
from issuers import Key, KeySetServer, OpenIdProvider
from logins import add_key, chat, command, configure, whoami
from servers import BINARY, wait_until

ALGORITHMS = ["EdDSA", "ES256", "RS256", "HS256"]


@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_tokens_of_pyjwt_and_jose_work(serve, algorithm):
    node, key = serve(), Key(algorithm)
    assert "reloaded" in add_key(node, key)
    bob = chat(node, node_script("jose_sign.js", alg=algorithm, key=key.private, user="bob")).join("team.a")
    assert bob.call("room_open", room="other")["error"]["code"] == 10006
    assert "publish" in chat(node, key.sign()).call("publish", room="team.a", body=1)
    assert bob.push("event")["author"] == "ada"
    assert whoami(node, Key(algorithm).sign()) == 10005


@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_pyjwt_verifies_a_minted_token(serve, algorithm):
    node, key = serve(), Key(algorithm)
    add_key(node, key, text=key.private)
    token = command(node, "token", "ada", "--key", f"default_{algorithm.lower()}", "--cap", "a.*=read,write")
    assert jwt.decode(token, jwt.Key.load(key.public, algorithm), [algorithm], audience="tigerchat")["cap"] == {
        "a.*": ["read", "write"]
    }
    assert whoami(node, token) == "ada"


def test_the_key_of_init_signs_user_and_server_tokens(serve):
    node = serve()
    ada = chat(node, command(node, "token", "ada")).join("general")
    server = command(node, "token", "backend", "--server", config="operator")
    rpc(f"http://127.0.0.1:{node.port}", server, {"as": "bob", "publish": {"room": "general", "body": 1}})
    assert ada.push("event")["author"] == "bob"
    public = subprocess.check_output([BINARY, "key", "public", node.folder / "token.key"], text=True)
    assert "reloaded" in configure(node, "", **{"token.key": public})
    assert whoami(node, server) == "backend"


def test_invalid_tokens_are_refused_and_no_token_is_logged(serve):
    node, key = serve({"log.level": "trace"}), Key("RS256")
    add_key(node, key)
    add_key(node, Key("HS256"))
    configure(node, "[tenants.acme]\nid = 2\n")
    valid = key.sign()
    header, payload, signature = valid.split(".")
    confused = base64url_encode(json.dumps({"alg": "HS256"}).encode()) + b"." + payload.encode()
    confused += b"." + base64url_encode(hmac.digest(key.public.encode(), confused, "sha256"))
    refused = {
        "wrong audience": key.sign(aud="billing"),
        "wrong tenant": key.sign(tenant="acme"),
        "too long-lived": key.sign(exp=int(time.time()) + 90_000),
        "server token of a user key": key.sign(server=True),
        "alg none": jwt.encode({"sub": "ada", "exp": time.time() + 60}, None, "none"),
        "public key as a secret": confused.decode(),
        "another hash": jwt.encode({"sub": "ada", "exp": time.time() + 60}, jwt.Key.load(key.private, "RS512")),
        "no signature": f"{header}.{payload}.",
        "changed claims": f"{header}.{key.sign(sub='bob').split('.')[1]}.{signature}",
        "not a token": "a.b.c",
        "demo server": "demo-server:ada",
    }
    assert {case: whoami(node, token) for case, token in refused.items()} == dict.fromkeys(refused, 10005)
    assert whoami(node, key.sign(exp=int(time.time()) - 1)) == 10014
    assert whoami(node, valid) == "ada"
    node.reload()
    assert payload not in node.log.read_text() and signature not in node.log.read_text()


@pytest.mark.parametrize(("configured", "found"), [("HS256", "RS256"), ("ES256", "EdDSA"), ("RS256", "ES256")])
def test_a_key_of_another_algorithm_is_refused_at_reload(serve, configured, found):
    node = serve()
    assert "18010" in add_key(node, Key(configured), text=Key(found).public)
    assert whoami(node, node.tokens["ada"]) == "ada"


def test_tenants_share_nothing(serve):
    node, key = serve(), Key("ES256")
    configure(node, '[tenants.acme]\nid = 2\ntokens_file = "static"\n', static="")
    static = subprocess.check_output([BINARY, "token", "bob", "--append-to", node.folder / "static"], text=True)
    add_key(node, key, "acme")
    of_default, of_acme = (chat(node, token).join("general") for token in (node.tokens["bob"], static.split()[1]))
    chat(node, key.sign()).call("publish", room="general", body="acme")
    of_default.call("publish", room="general", body="default")
    assert (of_acme.push("event")["body"], of_default.push("event")["body"]) == ("acme", "default")

    with (node.folder.parent / "operator/tigerchat.toml").open("a") as config:
        config.write("[tenants.acme]\nid = 2\n")
    shown = command(node, "retention", "show", "--tenant", "acme", "--json", config="operator")
    assert json.loads(shown)["tenant"] == 2
    assert "the same key" in add_key(node, key)


def test_a_connection_ends_at_expiry_unless_it_is_refreshed(serve):
    node, key = serve(), Key("EdDSA")
    add_key(node, key)
    expiry = time.time() + 5
    expiring, renewing = (chat(node, key.sign(exp=expiry)) for _ in range(2))
    assert int(renewing.call("refresh", token=key.sign())["refresh"]["expires_at"]) > expiry * 1000
    assert expiring.receive()["error"]["code"] == 10014 and time.time() >= expiry - 0.001
    with pytest.raises(ConnectionClosed) as closed:
        expiring.receive()
    assert closed.value.rcvd.code == 3005
    assert "whoami" in renewing.call("whoami")


def test_keys_from_a_url_rotate_and_survive_an_outage(serve):
    node, old, new = serve(), Key("RS256", "old"), [Key("ES256", "ec"), Key("EdDSA", "ed")]
    with KeySetServer([old]) as issuer:
        began = time.monotonic()
        configure(node, f'[tenants.default.keys.idp]\njwks_url = "{issuer.url}"\n')
        wait_until("the first key works", lambda: whoami(node, old.sign()) == "ada")
        issuer.keys = new
        assert whoami(node, new[0].sign()) == 10016
        wait_until("the new keys work", lambda: all(whoami(node, key.sign()) == "ada" for key in new))
        wait_until("the old key is known to be gone", lambda: whoami(node, old.sign()) == 10005)

        issuer.body = b" " * 300_000
        assert all(whoami(node, Key("EdDSA", f"unknown-{n}").sign()) == 10016 for n in range(30))
        wait_until("a fetch has failed", lambda: "cannot fetch" in node.log.read_text())
        assert issuer.fetches <= 1 + (time.monotonic() - began) / 3
    node.reload()
    assert whoami(node, new[0].sign()) == "ada"


def test_keys_come_over_https_only_from_a_trusted_server(serve):
    node, key = serve(), Key("ES256", "a")
    with KeySetServer([key], node.folder) as issuer:
        configure(node, f'[tenants.default.keys.idp]\njwks_url = "{issuer.url}"\n')
        wait_until("the certificate is refused", lambda: "UnknownIssuer" in node.log.read_text())
        assert whoami(node, key.sign()) == 10016
        configure(node, f'ca_file = "{node.ca}"\n')
        wait_until("the key works", lambda: whoami(node, key.sign()) == "ada")


@pytest.mark.parametrize(
    ("audience", "accepted", "refused"), [("web", "id_token", "access_token"), ("urn:chat", "access_token", "id_token")]
)
def test_the_tokens_of_an_openid_provider_work_with_a_default_cap(serve, audience, accepted, refused):
    node = serve()
    with OpenIdProvider() as provider:
        configure(
            node,
            f'[tenants.acme]\nid = 2\n[tenants.acme.keys.login]\njwks_url = "{provider.discovery["jwks_uri"]}"\n'
            f'issuer = "{provider.issuer}"\naudience = "{audience}"\n'
            'default_cap = { "team.*" = ["read", "write"] }\n',
        )
        tokens = provider.log_in("ada@example.com")
        wait_until("the token works", lambda: whoami(node, tokens[accepted]) == "ada@example.com")
        assert whoami(node, tokens[refused]) == 10005
        assert chat(node, tokens[accepted]).join("team.a").call("room_open", room="other")["error"]["code"] == 10006
