"""A fault proxy for WebSockets: it records, drops, changes and cuts what passes between a client and the edges."""

import contextlib
import json
import socket
import threading
import time

TEXT = 0x81


def read_frame(stream):
    """A frame's bytes as they came, and its text if it is a whole text frame."""

    def read(count):
        if len(data := stream.read(count)) < count:
            raise EOFError
        return data

    head = read(2)
    extended = read({126: 2, 127: 8}.get(head[1] & 0x7F, 0))
    mask = read(4 if head[1] & 0x80 else 0)
    size = int.from_bytes(extended) if extended else head[1] & 0x7F
    payload = read(size)
    plain = (int.from_bytes(payload) ^ int.from_bytes((mask * (size // 4 + 1))[:size])).to_bytes(size)
    return head + extended + mask + payload, plain.decode() if head[0] == TEXT else None


def server_frame(message):
    payload = json.dumps(message, separators=(",", ":"), ensure_ascii=False).encode()
    size = bytes([len(payload)]) if len(payload) < 126 else b"\x7e" + len(payload).to_bytes(2)
    return bytes([TEXT]) + size + payload


def client_frame(message):
    """A mask of zeros leaves the payload as it is."""
    frame = server_frame(message)
    start = 2 if frame[1] < 126 else 4
    return bytes([TEXT, frame[1] | 0x80]) + frame[2:start] + bytes(4) + frame[start:]


def forward(link, message):
    return False


class Link:
    """One connection of the client."""

    def __init__(self, proxy, edge, client, server):
        self.proxy, self.edge, self.client, self.server = proxy, edge, client, server
        self.opened = time.monotonic()
        self.is_silent = self.is_closed = False
        # The client's commands by id, and the errors that the edge sent without one.
        self.commands, self.farewells = {}, []
        self.sending = threading.Lock()

    def start(self):
        for source, handle in [(self.client, self.upward), (self.server, self.downward)]:
            source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.pump, args=(source, handle), daemon=True).start()

    def pump(self, source, handle):
        with contextlib.suppress(OSError, EOFError), source.makefile("rb") as stream:
            head = b""
            while not head.endswith(b"\r\n\r\n"):
                head += stream.readline() or b"\r\n\r\n"
            handle(head, None)
            while True:
                frame, text = read_frame(stream)
                if not self.is_silent:
                    handle(frame, text and json.loads(text))
        if not self.is_silent:
            self.cut()

    def upward(self, frame, message):
        if message and "id" in message:
            self.commands[message["id"]] = message
            if self.proxy.on_command(self, message):
                return
        self.server.sendall(frame)

    def downward(self, frame, message):
        if message and "error" in message and "id" not in message:
            self.farewells.append(message["error"]["code"])
        if not (message and self.proxy.on_frame(self, message)):
            self.write(frame)

    def write(self, data):
        with self.sending:
            self.client.sendall(data)

    def send(self, message):
        """Sends the client a frame, as if from the edge."""
        self.write(server_frame(message))

    def params(self, method):
        return [command[method] for command in list(self.commands.values()) if method in command]

    def cut(self):
        self.is_closed = True
        for side in (self.client, self.server):
            with contextlib.suppress(OSError):
                side.shutdown(socket.SHUT_RDWR)


class Proxy(contextlib.AbstractContextManager):
    """Listens on one port for each edge.

    `on_command` sees the client's commands, and `on_frame` the edge's frames. If a hook returns true, the original is
    not forwarded.
    """

    def __init__(self, edges):
        self.edges, self.links, self.attempts = list(edges), [], 0
        self.is_offline, self.accepting = False, threading.Lock()
        self.heal()
        self.listeners = [socket.create_server(("127.0.0.1", 0)) for _ in edges]
        self.urls = [f"ws://127.0.0.1:{listener.getsockname()[1]}/v1/ws" for listener in self.listeners]
        for index, listener in enumerate(self.listeners):
            threading.Thread(target=self.accept, args=(index, listener), daemon=True).start()

    def __exit__(self, *error):
        self.disconnect()
        for listener in self.listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()
        for link in self.links:
            link.client.close()
            link.server.close()

    def accept(self, index, listener):
        with contextlib.suppress(OSError):
            while True:
                client, _ = listener.accept()
                with self.accepting:
                    self.attempts += 1
                    try:
                        if self.is_offline:
                            raise ConnectionRefusedError
                        server = socket.create_connection(("127.0.0.1", self.edges[index].port))
                    except OSError:
                        client.close()
                        continue
                    self.links.append(Link(self, self.edges[index], client, server))
                    self.links[-1].start()

    def disconnect(self):
        """Cuts every connection, and refuses new ones until `heal`."""
        with self.accepting:
            self.is_offline = True
            for link in self.links:
                link.cut()

    def heal(self, on_frame=forward, on_command=forward):
        self.on_command, self.on_frame = on_command, on_frame
        self.is_offline = False

    def params(self, method):
        return [params for link in self.links for params in link.params(method)]


def event_of(message):
    return message.get("push", {}).get("event")


def refusal(command_id, code, name, **members):
    error = {"code": code, "name": name, "temporary": "retry_after_ms" in members, "message": name, "action": ""}
    return {"id": command_id, "error": error | members}


def without_feature(name):
    """A hook for frames that takes a feature out of the reply to `connect`."""

    def on_frame(link, message):
        if session := message.get("connect"):
            session["features"] = [feature for feature in session["features"] if feature != name]
            link.send(message)
            return True

    return on_frame
