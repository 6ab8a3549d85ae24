"""Thousands of WebSocket clients on bare sockets. They search their input for text in place of decoding its frames."""

import contextlib
import json
import selectors
import socket
import ssl
import time

from servers import PATIENCE

HANDSHAKE = (
    b"GET /v1/ws HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
)


def frame(command):
    text = json.dumps(command).encode()
    length = bytes([0x80 | len(text)]) if len(text) < 126 else b"\xfe" + len(text).to_bytes(2)
    return b"\x81" + length + bytes(4) + text


class Member:
    def __init__(self, connection):
        self.socket, self.input = connection, bytearray()


class Crowd(contextlib.AbstractContextManager):
    def __init__(self, port, tokens, tls=None):
        self.selector, self.members, self.closed = selectors.DefaultSelector(), [], []
        for token in tokens:
            connection = socket.create_connection(("127.0.0.1", port), PATIENCE)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls:
                connection = tls.wrap_socket(connection, server_hostname="localhost")
            connection.sendall(HANDSHAKE + frame({"id": 1, "connect": {"token": token}}))
            connection.setblocking(False)
            self.members.append(Member(connection))
            self.selector.register(connection, selectors.EVENT_READ, self.members[-1])
        self.wait_for(b'"limits":')

    def __exit__(self, *error):
        self.selector.close()
        for member in self.members:
            member.socket.close()

    def send(self, command_of):
        """Each member sends the command for its number."""
        for number, member in enumerate(self.members):
            member.socket.settimeout(PATIENCE)
            member.socket.sendall(frame(command_of(number)))
            member.socket.setblocking(False)

    def read(self, timeout=0.05):
        """Returns the members that have new input."""
        ready = [key.data for key, _ in self.selector.select(timeout)]
        for member in ready:
            with contextlib.suppress(BlockingIOError, ssl.SSLWantReadError):
                data = member.socket.recv(1 << 17)
                member.input += data
                if not data:
                    self.closed.append(member)
                    self.selector.unregister(member.socket)
                    member.socket.close()
        return ready

    def read_until(self, is_done, on_input=lambda member: None):
        deadline = time.monotonic() + 2 * PATIENCE
        while not is_done():
            assert time.monotonic() < deadline, f"timed out; {len(self.closed)} clients were closed"
            for member in self.read():
                on_input(member)

    def wait_for(self, text):
        """Reads until every member has received `text`, and discards their input."""
        waiting = {member for member in self.members if text not in member.input}
        self.read_until(
            lambda: not waiting or self.closed, lambda member: text in member.input and waiting.discard(member)
        )
        assert not self.closed, self.closed[0].input[-500:]
        for member in self.members:
            member.input.clear()
