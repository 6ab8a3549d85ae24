"""The methods about users over REST, a deletion on a real cluster, and a backend against `dev`."""

import re
import subprocess
import time

import jwt
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from servers import BINARY, PATIENCE, wait_until
from transports import Rest

SECRET, KEPT = "call 555-0100", "on the record"


def backend_of(node):
    backend = Rest(node, node.mint("backend", "--server"))
    wait_until("the shard has the feature", lambda: backend.request("GET", "/users/ada/deletion")[0] == 200)
    return backend


def test_a_tenant_can_reserve_profiles_for_its_backend(serve):
    node = serve()
    backend, ada = backend_of(node), Rest(node, node.tokens["ada"])
    ada("PATCH", "/users/ada", {"name": "Ada"})
    node.configure('[tenants.default]\nprofiles = "server"\n')
    assert "reloaded" in node.reload()
    assert ada.request("PATCH", "/users/ada", {"name": "Admin"})[0] == 403
    backend("PATCH", "/users/ada", {"meta": [1]})
    assert ada("POST", "/user-lookups", {"users": ["ada"]})["users"] == [{"user": "ada", "name": "Ada", "meta": [1]}]


def test_a_quote_outlasts_its_authors_erasure_but_not_the_operators(serve):
    node = serve()
    backend, ada = backend_of(node), Rest(node, node.tokens["ada"])
    node.configure("[tenants.default]\nreport_quotes = true\n")
    assert "reloaded" in node.reload()
    ada("POST", "/rooms", {"room": "team"})
    seq = ada.publish("team", SECRET, "1")
    backend("POST", f"/rooms/team/messages/{seq}/reports", {"reason": "a threat"})

    reports = "/rooms/@reports/messages?consistency=linearizable"
    ada("DELETE", f"/rooms/team/messages/{seq}")
    assert SECRET in str(backend("GET", reports))

    config = node.folder.parent / "operator/tigerchat.toml"
    subprocess.run([BINARY, "erase", "--room=team", f"--seq={seq}", "--config", config], check=True, timeout=PATIENCE)
    assert SECRET not in str(backend("GET", reports))


def test_a_deletion_survives_a_crash_and_leaves_text_only_in_an_immutable_room(cluster):
    def unencrypted(node):
        config = node.folder / "tigerchat.toml"
        config.write_text(config.read_text().replace('master_key_file = "master.key"', "encrypt = false"))

    nodes = cluster({"timeouts.purge": "10s"}, unencrypted).nodes
    backend, ada = backend_of(nodes[0]), Rest(nodes[0], nodes[0].mint("ada"))
    backend("POST", "/rooms", {"room": "audit", "members": ["ada"], "immutable": True})
    ada.publish("audit", KEPT, "1")
    ada("POST", "/rooms", {"room": "team", "title": SECRET})
    ada("POST", f"/rooms/team/messages/{ada.publish('team', SECRET, '2')}/reports", {"reason": SECRET})
    ada("PATCH", "/users/ada", {"name": SECRET})
    assert str(backend("GET", "/users/ada/export")).count(SECRET) == 4
    backend("DELETE", "/users/ada?erase=true")
    for node in nodes:
        node.__exit__()
    for node in nodes:
        node.spawn()
    nodes[1].wait()
    backend = backend_of(nodes[1])
    wait_until("it is done", lambda: backend("GET", "/users/ada/deletion")["state"] == "done")
    assert backend("GET", "/users/ada/deletion")["kept"] == ["audit"]
    assert backend.request("GET", "/me", **ada.headers)[0] == 401
    replies = str([backend("GET", path) for path in ("/users/ada/export", "/changes", "/rooms/team")])
    assert KEPT in replies
    assert SECRET not in replies

    def holders(text):
        return subprocess.run(
            ["grep", "-rlF", text, *(node.folder for node in nodes)], capture_output=True, check=False
        ).stdout.split()

    wait_until("the files are purged", lambda: not holders(SECRET))
    assert len(holders(KEPT)) == len(nodes)
    nodes[0].__exit__()
    export = subprocess.check_output(
        [BINARY, "export", "--config", nodes[0].folder / "tigerchat.toml", "--room", "team"], text=True
    )
    assert "erased" in export
    assert SECRET not in export


def test_dev_makes_a_key_for_tokens_and_a_secret_for_a_webhook(dev, receiver, tmp_path):
    hook, key, secret = receiver(), tmp_path / "token.key", tmp_path / "secret"
    server = dev("--token-key", key, "--webhook", f"http://127.0.0.1:{hook.port}/", "--webhook-secret", secret)
    hook.secret = secret.read_text().strip()
    signer = Ed25519PrivateKey.from_private_bytes(bytes.fromhex(re.search("[0-9a-f]{64}", key.read_text())[0]))
    claims = {
        "sub": "backend",
        "server": True,
        "aud": "tigerchat",
        "iat": int(time.time()),
        "exp": int(time.time()) + 60,
    }
    backend = Rest(server, jwt.encode(claims, jwt.Key.load(signer, "EdDSA")))
    backend("POST", "/rooms/general/messages", {"as": "ada", "body": 1, "mentions": ["bob"]})
    assert hook.wait_for("general", 1)[0]["mentions"] == ["bob"]
