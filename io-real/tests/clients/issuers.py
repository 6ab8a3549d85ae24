"""Issuers of signed tokens: keys for PyJWT, a server of key sets, and an OpenID provider."""

import base64
import contextlib
import http.server
import json
import secrets
import ssl
import subprocess
import threading
import time
import urllib.parse
import urllib.request
from pathlib import Path

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from servers import PATIENCE, Process

GENERATE = {
    "EdDSA": ed25519.Ed25519PrivateKey.generate,
    "ES256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "ES384": lambda: ec.generate_private_key(ec.SECP384R1()),
    **dict.fromkeys(
        ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"], lambda: rsa.generate_private_key(65537, 2048)
    ),
}


class Key:
    def __init__(self, algorithm, kid=None):
        self.algorithm, self.kid = algorithm, kid
        if algorithm == "HS256":
            self.private = self.public = secrets.token_hex(32)
            return
        self.pair, pem = GENERATE[algorithm](), serialization.Encoding.PEM
        plain = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        self.private = self.pair.private_bytes(pem, *plain).decode()
        self.public = self.pair.public_key().public_bytes(pem, serialization.PublicFormat.SubjectPublicKeyInfo).decode()

    def sign(self, **claims):
        claims = {"sub": "ada", "exp": int(time.time()) + 600, **claims}
        return jwt.encode(claims, jwt.Key.load(self.private, self.algorithm), headers=self.kid and {"kid": self.kid})

    def jwk(self):
        return jwt.get_algorithm_by_name(self.algorithm).to_jwk(self.pair.public_key(), True) | {"kid": self.kid}


class KeySetServer(contextlib.AbstractContextManager):
    """Serves `keys`, or `body` in their place. With a node's folder it uses that node's certificate."""

    def __init__(self, keys, certificate_folder=None):
        self.keys, self.body, self.fetches, outer = keys, None, 0, self
        self.status = 200

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                body = outer.body or json.dumps({"keys": [key.jwk() for key in outer.keys]}).encode()
                outer.fetches += 1
                self.send_response(outer.status)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                with contextlib.suppress(OSError):
                    self.wfile.write(body)

        self.server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http{'s' if certificate_folder else ''}://127.0.0.1:{self.server.server_port}/keys"
        if certificate_folder:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate_folder / "tls.pem", certificate_folder / "tls.key")
            self.server.socket = context.wrap_socket(self.server.socket, server_side=True)
        threading.Thread(target=self.server.serve_forever, args=[0.02]).start()

    def __exit__(self, *error):
        self.server.shutdown()
        self.server.server_close()


class OpenIdProvider(Process):
    def __init__(self):
        script = Path(__file__).with_name("oidc_provider.js")
        self.process = subprocess.Popen(["node", script], stdout=subprocess.PIPE, text=True)
        self.issuer = next(line.split()[1] for line in self.process.stdout if line.startswith("issuer "))
        self.browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor)
        self.discovery = json.load(self.open(f"{self.issuer}/.well-known/openid-configuration"))

    def open(self, url, headers=(), **form):
        request = urllib.request.Request(url, urllib.parse.urlencode(form).encode() or None, dict(headers))
        return self.browser.open(request, timeout=PATIENCE)

    def log_in(self, user):
        """Runs the authorization code flow, and returns the token response."""
        done = f"{self.issuer}/done"
        query = {"client_id": "web", "response_type": "code", "scope": "openid chat", "redirect_uri": done}
        page = self.open(f"{self.discovery['authorization_endpoint']}?{urllib.parse.urlencode(query)}")
        page = self.open(page.url, prompt="login", login=user, password="any")
        page = self.open(page.url, prompt="consent")
        code = urllib.parse.parse_qs(urllib.parse.urlsplit(page.url).query)["code"][0]
        client = {"Authorization": "Basic " + base64.b64encode(b"web:test").decode()}
        form = {"grant_type": "authorization_code", "code": code, "redirect_uri": done}
        return json.load(self.open(self.discovery["token_endpoint"], client, **form))
