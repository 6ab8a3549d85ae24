"""A blocking HTTP/3 client on aioquic."""

import collections
import select
import socket
import time

from aioquic.h3.connection import H3Connection
from aioquic.h3.events import HeadersReceived
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection
from aioquic.quic.events import ConnectionTerminated, StopSendingReceived, StreamReset

from servers import PATIENCE


class Http3:
    def __init__(self, node, idle_timeout=PATIENCE):
        settings = QuicConfiguration(alpn_protocols=["h3"], cafile=str(node.ca), server_name="localhost")
        settings.idle_timeout = idle_timeout
        self.address, self.quic = ("127.0.0.1", node.port), QuicConnection(configuration=settings)
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.connect(self.address)
        self.quic.connect(self.address, time.monotonic())
        self.http, self.events = H3Connection(self.quic), collections.defaultdict(collections.deque)
        self.stopped = {}

    def close(self):
        self.quic.close()
        self.flush()
        self.socket.close()

    def flush(self):
        for datagram, _ in self.quic.datagrams_to_send(time.monotonic()):
            self.socket.send(datagram)

    def turn(self):
        self.flush()
        if select.select([self.socket], [], [], max(0, self.quic.get_timer() - time.monotonic()))[0]:
            self.quic.receive_datagram(self.socket.recv(65536), self.address, time.monotonic())
        else:
            self.quic.handle_timer(time.monotonic())
        while event := self.quic.next_event():
            if isinstance(event, ConnectionTerminated | StreamReset):
                raise ConnectionResetError(event)
            if isinstance(event, StopSendingReceived):
                self.stopped[event.stream_id] = event.error_code
            for received in self.http.handle_event(event):
                self.events[received.stream_id].append(received)

    def send(self, method, path, headers, body=b""):
        stream = self.quic.get_next_available_stream_id()
        head = {":method": method, ":scheme": "https", ":authority": "localhost", ":path": path, **headers}
        self.http.send_headers(stream, [(name.lower().encode(), value.encode()) for name, value in head.items()])
        self.http.send_data(stream, body, end_stream=True)
        return stream

    def parts(self, stream):
        """The response's headers, and then the pieces of its body."""
        while True:
            while not self.events[stream]:
                self.turn()
            event = self.events[stream].popleft()
            is_head = isinstance(event, HeadersReceived)
            yield {name.decode(): value.decode() for name, value in event.headers} if is_head else event.data
            if event.stream_ended:
                del self.events[stream]
                return

    def response(self, stream):
        head, *pieces = self.parts(stream)
        return int(head[":status"]), head, b"".join(pieces)
