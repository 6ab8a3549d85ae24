"""A model on loopback of STS and of a container's agent, which give out a role's temporary keys."""

import contextlib
import json
import threading
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl

from model_store import xml
from stores import SECRET

ROLE = "arn:aws:iam::1:role/chat"


class RoleService(contextlib.AbstractContextManager):
    """Each key is named for the token that has asked for it."""

    def __init__(self):
        self.lifetime = timedelta(hours=1)
        self.is_down = False
        service = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                self.reply(json.dumps(service.key(self.headers["Authorization"], Token="session")))

            def do_POST(self):
                form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
                assert (form["Action"], form["RoleArn"]) == ("AssumeRoleWithWebIdentity", ROLE)
                self.reply(xml(Credentials=xml(**service.key(form["WebIdentityToken"], SessionToken="session"))))

            def reply(self, text):
                self.send_response(503 if service.is_down else 200)
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text.encode())

            def log_message(self, *_):
                pass

        self.server = HTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}/"
        threading.Thread(target=self.server.serve_forever, args=[0.02], daemon=True).start()

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()

    def key(self, token, **fields):
        end = (datetime.now(UTC) + self.lifetime).strftime("%Y-%m-%dT%H:%M:%SZ")
        return {"AccessKeyId": f"key-{token}", "SecretAccessKey": SECRET, "Expiration": end, **fields}

    def variables(self, source, token_file):
        """Each source has this service's URL, so no default address is used."""
        if source == "sts":
            return {"AWS_ENDPOINT_URL_STS": self.url, "AWS_ROLE_ARN": ROLE, "AWS_WEB_IDENTITY_TOKEN_FILE": token_file}
        return {"AWS_CONTAINER_CREDENTIALS_FULL_URI": self.url, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": token_file}
