"""What stands between a client and a node: a faulty proxy, or a server with scripted responses."""

from __future__ import annotations

import json
import math
import select
import socket
import threading
import time
from contextlib import suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

BUSY = b"HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"


@dataclass(frozen=True)
class Fault:
    kind: str  # "cut" or "stall"
    direction: str  # "request" or "response"
    offset: int  # How many bytes pass before it.


class Proxy:
    """Forwards to a port. The first connection meets the fault, and later ones pass.

    With `once`, later connections are refused instead.
    """

    def __init__(self, port: int, fault: Fault | None = None, once: bool = False) -> None:
        self.has_fired = False
        # What the first connection has forwarded.
        self.passed = {"request": 0, "response": 0}
        self._port, self._once = port, once
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        self._is_closed = threading.Event()
        threading.Thread(target=self._accept, args=(fault,), daemon=True).start()

    def close(self) -> None:
        self._is_closed.set()
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self, fault: Fault | None) -> None:
        passed = self.passed
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                if self._once:
                    # It stays bound, so that no other proxy gets the port.
                    self._listener.shutdown(socket.SHUT_RDWR)
                threading.Thread(
                    target=self._relay, args=(client, fault, passed), daemon=True
                ).start()
                fault, passed = None, dict.fromkeys(passed, 0)

    def _relay(self, client: socket.socket, fault: Fault | None, passed: dict[str, int]) -> None:
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", self._port)) as node:
            routes = {client.fileno(): (client, node, "request")}
            routes[node.fileno()] = node, client, "response"
            poll = select.poll()
            for descriptor in routes:
                poll.register(descriptor, select.POLLIN)
            while not self._is_closed.is_set():
                for descriptor, _ in poll.poll(500):
                    source, sink, direction = routes[descriptor]
                    if not (data := source.recv(1 << 16)):
                        return
                    if fault and fault.direction == direction:
                        left = fault.offset - passed[direction]
                        if len(data) > left:
                            sink.sendall(data[:left])
                            self.has_fired = True
                            if fault.kind == "stall":
                                self._is_closed.wait()
                            return
                    passed[direction] += len(data)
                    sink.sendall(data)


class Gateway:
    """Forwards to a port while it is up, and notes the requests for live queries."""

    def __init__(self, port: int) -> None:
        self.is_up = True
        # The connections that it has closed while it was down.
        self.dropped = 0
        # The request of each open stream.
        self.streams: dict[socket.socket, bytes] = {}
        # For each list of subscriptions, the bytes in both directions. Of connections with the same
        # list only the largest counts, because a client repeats a request on a slow machine.
        self.moved: dict[bytes, int] = {}
        # With so many streams open, it refuses a further list as a node at its limit does.
        self.streams_max = math.inf
        self._port = port
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        self.is_up = False
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def subscriptions(self) -> list[int]:
        """How many each open stream has."""
        return [sent.count(b'"query"') for sent in list(self.streams.values())]

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._relay, args=(client,), daemon=True).start()

    def _relay(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", self._port)) as node:
            request, listed, moved = b"", b"", 0
            while self.is_up:
                for source in select.select([client, node], [], [], 0.02)[0]:
                    if not (data := source.recv(1 << 16)):
                        raise ConnectionResetError
                    if source is node:
                        if b"text/event-stream" in data:
                            if len(self.streams) >= self.streams_max:
                                client.sendall(BUSY)
                                raise ConnectionResetError
                            self.streams[client] = request
                            listed, moved = request.partition(b"\r\n\r\n")[2], len(request)
                        if listed:
                            moved += len(data)
                            self.moved[listed] = max(moved, self.moved.get(listed, 0))
                        request = b""
                        client.sendall(data)
                    else:
                        request += data
                        node.sendall(data)
            self.dropped += 1
        self.streams.pop(client, None)


class Scripted(ThreadingHTTPServer):
    """Gives these statuses and bodies in order, and then repeats the last."""

    def __init__(
        self,
        *responses: tuple[int, object],
        delay: float = 0,
        tells_time: bool = False,
        has_groups: bool = False,
    ) -> None:
        # The id and the body of each request.
        self.requests: list[tuple[str | None, bytes]] = []
        requests = self.requests

        class Handler(BaseHTTPRequestHandler):
            def answer(self) -> None:
                body = self.rfile.read(int(self.headers.get("content-length", 0)))
                status, said = responses[min(len(requests), len(responses) - 1)]
                requests.append((self.headers.get("idempotency-key"), body))
                text = (said if isinstance(said, str) else json.dumps(said)).encode()
                time.sleep(delay)
                with suppress(OSError):
                    self.send_response(status)
                    if text.startswith(b"id:"):
                        self.send_header("content-type", "text/event-stream")
                    if has_groups:
                        self.send_header("plimsoll-ids", "ask")
                    if tells_time:
                        self.send_header("plimsoll-time", str(time.time_ns() // 10**6))
                    self.send_header("content-length", str(len(text)))
                    self.end_headers()
                    self.wfile.write(text)

            do_GET = do_POST = do_PUT = answer

            def log_message(self, *_: object) -> None:
                pass

        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()
