"""Token keys in the forms that OpenSSL and identity providers write."""

import json
import os
import subprocess

import jwt
import pytest

from clients import rpc
from issuers import Key
from logins import add_key, command, configure, replace, whoami


def test_common_forms_are_read_and_others_are_named(serve, tmp_path):
    def openssl(command):
        return subprocess.check_output(["openssl", *command.split()], cwd=tmp_path, text=True)

    node, curve, rsa = serve(), Key("ES256"), Key("RS256")
    curve.private = openssl("ecparam -name prime256v1 -genkey")
    (tmp_path / "curve").write_text(curve.private)
    (tmp_path / "rsa").write_text(rsa.private)
    openssl("req -new -key curve -subj /CN=issuer -out request")
    config = (node.folder / "tigerchat.toml").read_text()

    def install(key, text):
        (node.folder / "tigerchat.toml").write_text(config)
        node.configure(f'[tenants.default.keys.it]\nalgorithm = "{key.algorithm}"\nkey_file = "it"\n', it=text)
        return node.reload()

    certificate = openssl("req -x509 -key rsa -subj /CN=issuer")
    for key, text in [
        (curve, curve.private),
        (rsa, openssl("rsa -in rsa -RSAPublicKey_out")),
        (curve, openssl("x509 -req -in request -key curve")),
        (rsa, "\ufeff" + certificate.replace("\n", "\r\n")),
        (rsa, bare := "".join(rsa.public.splitlines()[1:-1])),
        (rsa, "".join(certificate.splitlines()[1:-1])),
        (rsa, json.dumps({"realm": "main", "public_key": bare})),
        (rsa, json.dumps({"first": certificate, "second": Key("RS256").public})),
        (rsa, json.dumps(rsa.jwk())),
        (rsa, json.dumps(rsa.public)),
        (rsa, rsa.private.replace("\n", " ")),
    ]:
        assert "configuration reloaded" in install(key, text)
        assert rpc(f"http://127.0.0.1:{node.port}", key.sign(), {"whoami": {}})[0] == 200
    for conversion in ("req -x509 -key rsa -subj /CN=issuer", "pkey -in rsa -pubout", "pkey -in rsa"):
        openssl(f"{conversion} -outform DER -out {node.folder}/it")
        assert "configuration reloaded" in node.reload() and whoami(node, rsa.sign()) == "ada"
    assert "a key of another algorithm" in install(Key("HS256"), bare)
    assert "at least 2048 bits" in install(rsa, openssl("req -x509 -newkey rsa:1024 -nodes -keyout weak -subj /CN=a"))
    for text, found in [
        ("// keys\n" + json.dumps({"a": openssl("x509 -req -in request -key curve")}), "damaged"),
        (bare, "found a key of another type"),
        (json.dumps({"keys": [rsa.jwk()]}), "jwks_url"),
        (certificate, "found a certificate that"),
        (openssl("pkey -in curve -aes128 -passout pass:example"), "found an encrypted"),
        (curve.private * 2, "found several"),
        ("", "found an empty file"),
    ]:
        assert found in install(curve, text)


def test_all_keys_of_a_file_apply_unless_one_is_named(serve):
    node, keys = serve(), [Key("ES256", "a"), Key("ES256", "b"), Key("EdDSA", "c")]
    add_key(node, keys[0], text=json.dumps({"keys": [key.jwk() for key in keys]}, indent=2))
    assert [whoami(node, key.sign()) for key in keys] == ["ada", "ada", 10005]
    configure(node, 'kid = "b"\n')
    assert [whoami(node, key.sign()) for key in keys] == [10005, "ada", 10005]
    assert "no such key" in replace(node, 'kid = "b"', 'kid = "c"')
    assert "no such key" in configure(node, "[tenants.acme]\nid = 2\n")
    replace(node, 'kid = "c"')
    assert "the same key" in add_key(node, keys[1], "acme")


def test_the_further_algorithms_verify_and_sign(serve):
    node = serve()
    for key in map(Key, ["ES384", "RS384", "RS512", "PS256", "PS384", "PS512"]):
        add_key(node, key, text=key.private)
        assert whoami(node, key.sign()) == "ada"
        minted = command(node, "token", "bob", "--key", f"default_{key.algorithm.lower()}")
        assert (
            jwt.decode(minted, jwt.Key.load(key.public, key.algorithm), [key.algorithm], audience="tigerchat")["sub"]
            == "bob"
        )


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make such a file")
def test_a_secret_may_belong_to_root_and_the_services_group(serve, receiver):
    node = serve()
    receiver().register(node)
    add_key(node, Key("HS256"))
    for file in (node.folder / name for name in ("secret", "default_hs256", "node.key")):
        os.chown(file, 0, 4242)
        for mode, logged in [(0o644, "(440 if"), (0o660, "(440 if"), (0o440, "reloaded"), (0o640, "reloaded")]:
            file.chmod(mode)
            assert logged in node.reload(), (file, mode)
