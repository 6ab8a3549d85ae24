"""Token keys in the forms that OpenSSL and identity providers write."""

import json
import subprocess

from clients import rpc
from issuers import Key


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
    ]:
        assert "configuration reloaded" in install(key, text)
        assert rpc(f"http://127.0.0.1:{node.port}", key.sign(), {"whoami": {}})[0] == 200
    for text, found in [
        (json.dumps({"keys": [rsa.jwk()]}), "jwks_url"),
        (certificate, "found a certificate that"),
        (openssl("pkey -in curve -aes128 -passout pass:example"), "found an encrypted"),
        (curve.private * 2, "found several"),
        ("", "found an empty file"),
    ]:
        assert found in install(curve, text)
