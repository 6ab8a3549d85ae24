"""A receiver of webhooks that checks each request with the `standardwebhooks` package."""

import base64
import contextlib
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from standardwebhooks import Webhook

from servers import free_ports, wait_until


def new_secret():
    return "whsec_" + base64.b64encode(os.urandom(32)).decode()


class Receiver(contextlib.AbstractContextManager):
    """`answer` gives the status and headers for an event. `accepted` and `attempts` have `(webhook-id, event)`."""

    def __init__(self, _folder=None, host="127.0.0.1"):
        self.host = host
        self.secret, self.port, self.accepted, self.attempts = new_secret(), free_ports(1, offset=4_005), [], []
        self.answer, self.server = lambda event: (204, {}), None
        # The headers of the last request, and what to do after those of an answer.
        self.headers, self.linger = {}, lambda: None
        self.start()

    def start(self):
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                attempt = self.headers["webhook-id"], Webhook(receiver.secret).verify(body, dict(self.headers))
                receiver.headers = self.headers
                receiver.attempts.append(attempt)
                status, headers = receiver.answer(attempt[1])
                receiver.accepted += [attempt] * (status < 300)
                self.send_response(status)
                for header in headers.items():
                    self.send_header(*header)
                self.end_headers()
                receiver.linger()

            def log_message(self, *_):
                pass

        class Server(ThreadingHTTPServer):
            request_queue_size = 64

        self.server = Server((self.host, self.port), Handler)
        threading.Thread(target=self.server.serve_forever, args=[0.02], daemon=True).start()

    def stop(self):
        self.server.shutdown()
        self.server.server_close()

    def __exit__(self, *error):
        self.stop()

    def register(self, node, more="", tenant="default"):
        table = f'[tenants.{tenant}.webhooks.test]\nurl = "http://{self.host}:{self.port}/"\nsecret_file = "secret"\n'
        node.configure(table + more, secret=self.secret + "\n")

    def first_deliveries(self, room):
        """The data of a room's events without repeats, in the order of arrival."""
        unique = {}
        for name, event in list(self.accepted):
            unique.setdefault(name, event["data"] | {"type": event["type"]})
        return [data for data in unique.values() if data["room"] == room]

    def wait_for(self, room, count):
        wait_until(f"{count} events of {room}", lambda: len(self.first_deliveries(room)) >= count)
        return self.first_deliveries(room)
