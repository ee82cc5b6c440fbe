"""A client for Plimsoll's HTTP API, synchronous (`Plimsoll`) and for asyncio (`AsyncPlimsoll`).

    from plimsoll import Plimsoll

    bank = Plimsoll("http://127.0.0.1:7480", "http://127.0.0.1:7481")
    bank.put("greeting", "hello")
    bank.get("greeting")  # b'hello'
    bank.call("bank.transfer", {"from": "ann", "to": "bob", "amount": 30})

When a node fails or is slow, the request also goes to the next one. A transaction keeps its id, so
it takes effect at most once however often it is sent.

This module needs httpx and httpx-sse.
"""

from __future__ import annotations

import asyncio
import datetime
import decimal
import http.client
import inspect
import io
import json
import logging
import math
import os
import random
import select
import socket
import ssl
import threading
import time
import types
import uuid
import weakref
from collections import OrderedDict, deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Generator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, Literal, NoReturn, TypedDict, TypeVar, Union, cast
from urllib.parse import quote, urlencode, urlsplit

import httpx
from httpx_sse import ServerSentEvent, aconnect_sse

if TYPE_CHECKING:
    import typing_extensions
    from typing_extensions import Self

    _Output_co = typing_extensions.TypeVar("_Output_co", covariant=True, default=Any)
else:
    _Output_co = TypeVar("_Output_co", covariant=True)

__all__ = [
    "Aborted",
    "AsyncFeedBatch",
    "AsyncPlimsoll",
    "Change",
    "Data",
    "Failed",
    "FeedBatch",
    "Hex",
    "Outcome",
    "Plimsoll",
    "Unknown",
    "Update",
    "new_id",
    "to_bytes",
]

# The shortest wait, in seconds, before a request also goes to the next node.
_HEDGE_MIN = 0.2
# The same for a feed, whose requests each take several reads and perhaps a commit.
_FEED_HEDGE_MIN = 2.0
# The first and the longest pause before a node that has failed is asked again.
_BACKOFF_MIN, _BACKOFF_MAX = 0.02, 0.25
# The same for streams, whose clients keep trying throughout an outage.
_STREAM_BACKOFF_MAX = 2.0
# A node sends an event at least every five seconds, so a longer silence means that it hangs.
_SILENCE_MAX = 7.0
# How many ids with an unknown outcome a client remembers.
_DOUBTS_MAX = 10_000
# Nodes keep outcomes for 600 s, and refuse an id that is older. The rest allows for their clocks.
_SURELY_EXPIRED = 605.0
# What a node takes in one list of subscriptions, and a size well within its limit for a body.
_LIST_LENGTH_MAX, _LIST_BYTES_MAX = 1000, 1 << 20
# A shorter list is not urgent, and a program often ends several subscriptions in a row.
_SHRINK_AFTER = 1.0
# A stream that is delivering first results is not replaced, unless it has had none for so long.
_STARTING = 1.0
# The longest pause before a retry while other subscriptions are served, whose results it repeats.
_PAUSE_MAX = 30.0
# Fewer refusals of a stream mean little: the next node may have room, or a closed one still count.
_REFUSALS_MAX = 3
# Subscriptions that arrive together also absorb the streams of up to so many times their weight.
# Otherwise batches would leave streams of equal weight, and no light one for later newcomers.
_BATCH_REACH = 4
# While a feed has nothing, the pause between two requests doubles from the first to the second.
_FEED_PAUSE_MIN, _FEED_PAUSE_MAX = 0.005, 0.2
# A query with a longer URL is posted, since gateways refuse one of 8 KB.
_URL_LENGTH_MAX = 4000
# What a gateway answers by itself while it has no route to a node, as during a restart.
_NO_ROUTE = (302, 303, 307, 404, 405, 421)
# How many idle connections are kept, and for how many seconds.
_KEPT_MAX, _KEPT_FOR = 32, 5.0
# A longer body may not fit into the socket's buffer, so sending it could block a caller's thread.
_DIRECT_BODY_MAX = 16 << 10
# The longest status line and headers of a response, and what ends them.
_HEAD_MAX = 100 << 10
_BLANK_LINE = b"\r\n\r\n"

_T = TypeVar("_T")
_Key = TypeVar("_Key")
_Row = TypeVar("_Row")
_Attempt = Callable[[str], Coroutine[Any, Any, _T]]


class Hex(TypedDict):
    """Bytes that are not UTF-8, as JSON carries them."""

    hex: str


Data = Union[str, bytes, bytearray, memoryview, Hex]
"""A key or a value. Text is stored as UTF-8."""


class Change(TypedDict):
    """A write that a watch reports. The value is None if the key was deleted."""

    timestamp: str
    key: str | Hex
    value: str | Hex | None


class _Outcome(TypedDict):
    id: str
    outcome: Literal["committed", "aborted", "cancelled", "expired", "none"]


class Outcome(_Outcome, total=False):
    """What is known of a transaction. `output` is in the thunk's binary encoding."""

    timestamp: str
    reason: str
    output: Hex | None
    by: str
    evaluated: str


class Failed(Exception):
    """A request failed. Unless this is an `Unknown`, it had no effect.

    `status` is the HTTP status, or None if no node answered, and `answer` is the response's JSON.
    """

    _is_unrouted = False

    def __init__(self, status: int | None, answer: dict[str, Any]) -> None:
        super().__init__(answer.get("reason", "no answer"))
        self.status, self.answer = status, answer

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.status, self.answer)


class Aborted(Failed):
    """The transaction was evaluated and changed nothing, or the query function refused."""

    @property
    def detail(self) -> Any:
        """The variant and fields of a typed refusal, or None."""
        return self.answer.get("detail")


class Unknown(Failed):
    """The transaction may have taken effect, or still may: resend it under `id`, or resolve it."""

    @property
    def id(self) -> str:
        """The transaction's id."""
        return str(self.answer["id"])


class _Misdated(Failed):
    """The client's own id had a wrong time, and no attempt under it can commit."""


class _Closed(RuntimeError):
    """The client has been closed, so no further attempt can succeed."""


@dataclass(frozen=True)
class Update(Generic[_Output_co]):
    """The state of a subscription."""

    output: _Output_co = None  # type: ignore[assignment]
    """The last result. It is None before the first, or if the function has aborted."""
    error: Failed | None = None
    """While connected, the function's abort if there is one. Otherwise, why it is not connected."""
    at: str | None = None
    """The snapshot of the last result."""
    is_connected: bool = False
    """Whether a node keeps the result current."""


@dataclass(frozen=True)
class _Batch(Generic[_Key, _Row]):
    rows: list[tuple[_Key, _Row]]
    """The keys and rows that were written, each in its latest state."""
    deleted: list[_Key]
    """The keys of the rows that were deleted or have expired."""
    mark: str
    """What the sink stores together with the rows, and passes to `consume` next time."""
    starts_over: bool
    """Whether the sink must first forget all that it has, because the whole table follows."""
    _after: str | None
    _acknowledge: Callable[[str], Coroutine[Any, Any, None]]

    def follows(self, stored: str | None) -> bool:
        """Whether a sink with the mark `stored` may apply this. If not, another consumer is ahead."""
        return stored == self._after


class AsyncFeedBatch(_Batch[_Key, _Row]):
    """Rows of a table that have changed. They come again until they are acknowledged."""

    async def acknowledge(self) -> None:
        """Tells the feed that the sink has stored the rows and the mark durably."""
        await self._acknowledge(self.mark)


class FeedBatch(_Batch[_Key, _Row]):
    """Rows of a table that have changed. They come again until they are acknowledged."""

    def acknowledge(self) -> None:
        """Tells the feed that the sink has stored the rows and the mark durably."""
        _Background.run(self._acknowledge(self.mark))


def new_id() -> str:
    """Returns a new transaction id, a UUID of version 7. If the clock may be wrong, use `next_id`."""
    return _id_at(time.time_ns() / 1e9)


def _id_at(unix_seconds: float) -> str:
    bits = max(0, int(unix_seconds * 1000)) << 80 | int.from_bytes(os.urandom(10), "big")
    return str(uuid.UUID(int=bits & ~(0xF << 76) & ~(0x3 << 62) | 0x7 << 76 | 0x2 << 62))


def to_bytes(data: Data) -> bytes:
    """Returns the bytes of a key or value, in whichever form a result has it."""
    if isinstance(data, str):
        return data.encode()
    if isinstance(data, dict):
        return bytes.fromhex(data["hex"])
    return bytes(memoryview(data))


def _plain(data: str | Hex) -> str | bytes:
    return data if isinstance(data, str) else to_bytes(data)


def _in_json(value: object) -> str | Hex:
    if isinstance(value, (bytes, bytearray, memoryview)):
        return {"hex": value.hex()}
    if isinstance(value, (datetime.date, datetime.time)):
        return value.isoformat()
    if isinstance(value, decimal.Decimal):
        return str(value)
    raise TypeError(f"{type(value).__name__} has no form in JSON")


def _json(value: object) -> bytes:
    return json.dumps(value, default=_in_json).encode()


def _query_request(name: str, arguments: object, mode: str) -> tuple[str, str, bytes | None]:
    """The method, path and body of a query."""
    path = f"/v1/query/{quote(name, safe='')}?{urlencode({'mode': mode})}"
    body = _json({} if arguments is None else arguments)
    whole = f"{path}&{urlencode({'args': body})}"
    return ("GET", whole, None) if len(whole) <= _URL_LENGTH_MAX else ("POST", path, body)


def _span(
    prefix: Any,
    table: str | None,
    index: str | None,
    starting_with: str | None,
    start: Any,
    end: Any,
    reverse: bool,
) -> dict[str, str]:
    """The parameters of a scan. In a table, a bound is the first parts of a key."""
    bounds = {"prefix": None if prefix in ("", [], ()) else prefix, "from": start, "to": end}
    names = {"table": table, "index": index, "reverse": "true" if reverse else None}
    names["starting_with"] = starting_with
    return {name: value for name, value in names.items() if value is not None} | {
        name: to_bytes(bound).hex() if table is None else _json(bound).decode()
        for name, bound in bounds.items()
        if bound is not None
    }


def _part(entry: dict[str, Any], name: str, is_typed: bool) -> Any:
    if not is_typed:
        return _plain(entry[name])
    return entry[name] if name in entry else to_bytes(entry["raw_" + name])


def _key_path(key: bytes) -> str:
    # Hexadecimal, because libraries and gateways rewrite `..` and `//` in paths.
    return f"/v1/kv/{key.hex()}?hex=true"


def _row_path(table: str, key: object) -> str:
    return f"/v1/kv/{quote(_json(key), safe='')}?{urlencode({'table': table})}"


def _origin(node: str) -> str:
    with suppress(httpx.InvalidURL):
        url = httpx.URL(node if "://" in node else "http://" + node)
        if url.scheme in ("http", "https") and url.host and (url.port or 0) < 65_536:
            # A gateway may serve the node below a path.
            path = url.raw_path.decode().partition("?")[0].rstrip("/")
            return f"{url.scheme}://{url.netloc.decode()}{path}"
    raise ValueError(f"{node!r} is not a node's address; give one like http://127.0.0.1:7480")


@dataclass
class _Response:
    node: str
    status: int
    headers: httpx.Headers | http.client.HTTPMessage
    content: bytes

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300


def _object(response: _Response) -> dict[str, Any] | None:
    with suppress(ValueError):
        if isinstance(answer := json.loads(response.content), dict):
            return answer
    return None


def _failure(response: _Response) -> Failed:
    # A node gives a reason, and a gateway answers in its own format.
    answer = _object(response) or {}
    text = response.content[:200].decode(errors="replace")
    failed = Failed(response.status, answer or {"reason": f"HTTP {response.status}: {text!r}"})
    failed._is_unrouted = response.status in _NO_ROUTE and "reason" not in answer
    return failed


def _invalid(response: _Response) -> Failed:
    return Failed(None, {"reason": f"invalid response from {urlsplit(response.node).netloc}"})


def _expect(response: _Response, field: str) -> dict[str, Any]:
    """Returns the JSON of a successful response, which must have this field."""
    if not response.is_success:
        raise _failure(response)
    answer = _object(response)
    if answer is None or field not in answer:
        raise _invalid(response)
    return answer


def _is_final(failed: Failed) -> bool:
    """Whether another attempt would fail in the same way."""
    if failed._is_unrouted:
        return False
    if failed.status == 500:
        return "outcome" in failed.answer
    return failed.status is not None and failed.status < 500 and failed.status not in (408, 429)


def _had_no_effect(failed: Failed) -> bool:
    """Whether the response proves that this one attempt did nothing."""
    outcome, reason = failed.answer.get("outcome"), str(failed.answer.get("reason"))
    if outcome == "aborted":
        # Older nodes report an expired id as aborted, although it may have committed before.
        return not reason.startswith("the transaction id has expired")
    return outcome == "refused" or (outcome is None and 400 <= (failed.status or 0) < 500)


def _is_from_future(failed: Failed) -> bool:
    """Whether the id was too far ahead of the cluster's time. Nodes do not record that abort."""
    is_aborted = failed.answer.get("outcome") == "aborted"
    return is_aborted and str(failed).startswith("the transaction id was created")


def _as_failure(error: Exception, node: str) -> Failed:
    if isinstance(error, Failed):
        return error
    return Failed(None, {"reason": f"no node answers: {node}: {error!r}"})


def _unknown(id: str, cause: Failed) -> Unknown:
    reason = f"the outcome of {id} is unknown; resend it under this id, or resolve it: {cause}"
    return Unknown(cause.status, {"outcome": "unknown", "id": id, "reason": reason})


def _time_of(headers: httpx.Headers | http.client.HTTPMessage) -> float | None:
    """The cluster's time when a node answered, in Unix seconds. A gateway may not tell it."""
    told = headers.get("plimsoll-time", "")
    return int(told) / 1000 if told.isdecimal() and len(told) < 15 else None


class _Clock:
    """The cluster's time as the last response told it, since this machine's clock may be wrong."""

    def __init__(self) -> None:
        self._ahead = 0.0

    def now(self) -> float:
        return time.time_ns() / 1e9 + self._ahead

    def learn(self, told: float | None) -> None:
        if told is not None:
            self._ahead = told - time.time_ns() / 1e9

    def expiry_test(self) -> Callable[[float], bool]:
        """Returns a test for an id that is made now. Given the time of a later response, it says
        whether the id was too old from the start, so that no attempt under it can ever commit.
        """
        made, wall, steady = self.now(), time.time_ns(), time.monotonic()

        def was_born_expired(told: float) -> bool:
            # The steady clock may stop while the machine sleeps, and the other may be set back.
            elapsed = max((time.time_ns() - wall) / 1e9, time.monotonic() - steady)
            return told - elapsed - made > _SURELY_EXPIRED

        return was_born_expired


class _Caller(threading.local):
    """A synchronous call begins on its caller's thread, and moves to the event loop if it must wait."""

    is_running = False
    # For how long the attempt that runs on this thread may block it.
    timeout = 0.0


_caller = _Caller()


@types.coroutine
def _move_to_loop() -> Generator[None, None, None]:
    """Suspends a coroutine that runs on a caller's thread. A task of the event loop resumes it."""
    if _caller.is_running:
        yield


async def _fail(error: Exception) -> NoReturn:
    raise error


def _is_readable(sock: socket.socket, timeout: float) -> bool:
    if not hasattr(select, "poll"):  # Windows, where `select` takes any socket.
        return bool(select.select([sock], [], [], timeout)[0])
    poll = select.poll()
    poll.register(sock, select.POLLIN)
    return bool(poll.poll(1000 * timeout))


class _Connections:
    """The blocking connections on which synchronous calls make their first attempts.

    They cost a fraction of what the event loop does. A caller's thread only sends and awaits a
    prompt answer, since it must be free to ask the next node. All that takes longer gets a thread.
    """

    def __init__(self, headers: dict[str, str], tls: ssl.SSLContext, deadline: float) -> None:
        self._headers, self._tls, self._deadline = headers, tls, deadline
        self._lock = threading.Lock()
        # Each with its node and its last use, the latest last.
        self._kept: list[tuple[str, float, http.client.HTTPConnection]] = []
        self._is_closed = False

    async def request(
        self,
        method: str,
        node: str,
        path: str,
        body: bytes | None,
        headers: dict[str, str],
        on_send: Callable[[], None],
    ) -> _Response:
        address = urlsplit(node)
        connection = self._take(node)
        if connection is None:
            if address.scheme == "https":
                connection = http.client.HTTPSConnection(address.netloc, context=self._tls)
            else:
                connection = http.client.HTTPConnection(address.netloc)
            connection.timeout = self._deadline
            await self._in_thread(connection, connection.connect)

        def receive() -> _Response:
            response = connection.getresponse()
            has_length = response.chunked or response.length is not None
            content = response.read()
            if not (has_length or content):
                # `http.client` takes a connection that ends within the headers for an empty body.
                raise http.client.IncompleteRead(content)
            return _Response(node, response.status, response.headers, content)

        try:
            on_send()
            connection.sock.settimeout(_caller.timeout if _caller.is_running else _HEDGE_MIN)
            connection.request(method, address.path + path, body, self._headers | headers)
            if _caller.is_running and _is_readable(connection.sock, _caller.timeout):
                response = receive()
            else:
                connection.sock.settimeout(self._deadline)
                response = await self._in_thread(connection, receive)
        except Exception:
            connection.close()
            raise
        self._keep(node, connection)
        return response

    @staticmethod
    async def _in_thread(connection: http.client.HTTPConnection, work: Callable[[], _T]) -> _T:
        """Runs a blocking step. If that fails or is cancelled, the connection is closed."""
        await _move_to_loop()
        result: Future[_T] = Future()
        result.set_running_or_notify_cancel()

        def run() -> None:
            try:
                result.set_result(work())
            except Exception as error:  # noqa: BLE001
                result.set_exception(error)

        # A pool would make attempts at a healthy node wait for those at a hung one.
        threading.Thread(target=run, name="plimsoll-attempt", daemon=True).start()
        sock = connection.sock
        try:
            return await asyncio.wrap_future(result)
        except BaseException:
            if sock is not None:
                with suppress(OSError):
                    sock.shutdown(socket.SHUT_RDWR)  # Wakes the thread.
            result.add_done_callback(lambda _: connection.close())
            raise

    def _take(self, node: str) -> http.client.HTTPConnection | None:
        while True:
            with self._lock:
                kept = next((one for one in reversed(self._kept) if one[0] == node), None)
                if kept is None:
                    return None
                self._kept.remove(kept)
            _, used_at, connection = kept
            # An idle connection is readable if the node has closed it.
            if time.monotonic() - used_at < _KEPT_FOR and not _is_readable(connection.sock, 0):
                return connection
            connection.close()

    def _keep(self, node: str, connection: http.client.HTTPConnection) -> None:
        if connection.sock is None:  # The response has closed it.
            return
        with self._lock:
            self._kept.append((node, time.monotonic(), connection))
            if self._is_closed or len(self._kept) > _KEPT_MAX:
                self._kept.pop(0)[2].close()

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            while self._kept:
                self._kept.pop()[2].close()


class _Arrived(io.BytesIO):
    """Stands for a socket from which these bytes have arrived, so that `http.client` parses them."""

    def makefile(self, _mode: str) -> _Arrived:
        return self

    def response(self) -> http.client.HTTPResponse:
        response = http.client.HTTPResponse(cast("socket.socket", self))
        response.begin()
        return response


class _LoopConnection(asyncio.Protocol):
    """A connection of the event loop, which carries one request at a time."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.transport: asyncio.Transport
        self.used_at = 0.0
        self.will_close = False
        self._arrived = bytearray()
        self._waiter: asyncio.Future[None] | None = None
        self._has_ended = False
        self._error: Exception | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        self._arrived += data
        self._wake()

    def connection_lost(self, exc: Exception | None) -> None:
        self._has_ended, self._error = True, exc
        self._wake()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    async def _await_more(self) -> None:
        if self._has_ended:
            raise self._error or http.client.IncompleteRead(bytes(self._arrived))
        self._waiter = self.loop.create_future()
        await self._waiter

    async def receive(self, node: str) -> _Response:
        arrived = self._arrived
        while (head_end := arrived.find(_BLANK_LINE)) < 0:
            if len(arrived) > _HEAD_MAX:
                raise http.client.LineTooLong("the head of the response")
            await self._await_more()
        start = head_end + len(_BLANK_LINE)
        head = _Arrived(arrived[:start]).response()
        content: bytes | None
        if head.chunked:
            while (content := self._whole_chunks()) is None:
                await self._await_more()
            arrived.clear()
        elif head.length is None:
            # The content ends with the connection, unless that breaks.
            while self._error or not self._has_ended:
                await self._await_more()
            content = bytes(arrived[start:])
        else:
            end = start + head.length
            while len(arrived) < end:
                await self._await_more()
            content = bytes(arrived[start:end])
            del arrived[:end]
        self.will_close = head.will_close
        return _Response(node, head.status, head.headers, content)

    def _whole_chunks(self) -> bytes | None:
        # A blank line follows the last chunk, but may also be a part of the content.
        if self._arrived.endswith(_BLANK_LINE):
            with suppress(http.client.IncompleteRead):
                return _Arrived(self._arrived).response().read()
        return None

    def is_usable(self) -> bool:
        if (
            self._arrived
            or self.transport.is_closing()
            or self.loop is not asyncio.get_running_loop()
        ):
            return False
        # The node may have closed it since the loop has last looked.
        sock = self.transport.get_extra_info("socket")
        return time.monotonic() - self.used_at < _KEPT_FOR and not _is_readable(sock, 0)

    def close(self) -> None:
        if not (self.loop.is_closed() or self._has_ended):
            self.transport.abort()


class _LoopConnections:
    """The connections on which the event loop sends small requests, for a fraction of what httpx
    costs. It needs no timeouts, since a race cancels its attempts at the deadline.
    """

    def __init__(self, headers: dict[str, str], tls: ssl.SSLContext) -> None:
        self._headers, self._tls = {"Accept-Encoding": "identity", **headers}, tls
        # For each node, with the one that was used last at the end.
        self._kept: dict[str, deque[_LoopConnection]] = {}
        self._is_closed = False

    async def request(
        self,
        method: str,
        node: str,
        path: str,
        body: bytes | None,
        headers: dict[str, str],
        on_send: Callable[[], None],
    ) -> _Response:
        address = urlsplit(node)
        head = f"{method} {address.path}{path} HTTP/1.1\r\nHost: {address.netloc}\r\n"
        for name, value in (self._headers | headers).items():
            head += f"{name}: {value}\r\n"
        if method != "GET":
            head += f"Content-Length: {len(body or b'')}\r\n"
        request = f"{head}\r\n".encode("ascii") + (body or b"")

        connection = self._take(node) or await self._connect(node)
        try:
            on_send()
            connection.transport.write(request)
            response = await connection.receive(node)
        except BaseException:
            connection.close()
            raise
        self._keep(node, connection)
        return response

    async def _connect(self, node: str) -> _LoopConnection:
        address = urlsplit(node)
        is_https = address.scheme == "https"
        _, connection = await asyncio.get_running_loop().create_connection(
            _LoopConnection,
            address.hostname or "",
            address.port or (443 if is_https else 80),
            ssl=self._tls if is_https else None,
            happy_eyeballs_delay=0.25,
        )
        return connection

    def _take(self, node: str) -> _LoopConnection | None:
        kept = self._kept.get(node)
        while kept:
            connection = kept.pop()
            if connection.is_usable():
                return connection
            connection.close()
        return None

    def _keep(self, node: str, connection: _LoopConnection) -> None:
        if self._is_closed or connection.will_close:
            return connection.close()
        connection.used_at = time.monotonic()
        kept = self._kept.setdefault(node, deque())
        kept.append(connection)
        if len(kept) > _KEPT_MAX:
            kept.popleft().close()

    def close(self) -> None:
        self._is_closed = True
        for kept in self._kept.values():
            while kept:
                kept.pop().close()


@asynccontextmanager
async def _traced(on_send: Callable[[], None] = lambda: None) -> AsyncIterator[dict[str, Any]]:
    """Gives the extensions for one request of httpx, which would lose a new socket if it were
    cancelled before it sends, as in the TLS handshake.
    """
    unused = None

    async def trace(event: str, details: dict[str, Any]) -> None:
        nonlocal unused
        if event.endswith("connect_tcp.complete"):
            unused = details["return_value"]
        elif event.endswith("send_request_headers.started"):
            unused = None
            on_send()

    try:
        yield {"trace": trace}
    finally:
        if unused is not None:
            await unused.aclose()


class _Nodes:
    """Races attempts at the nodes, beginning with the one that answered last.

    A slow attempt stays open while the next node is asked, so a short wait costs a slow
    transaction only a duplicate request, where a short timeout would never let it finish.
    """

    def __init__(self, origins: list[str], deadline: float) -> None:
        self._origins = origins
        self.deadline = deadline
        self._latencies = deque([0.0] * 16, maxlen=16)
        # The event loop holds tasks only weakly.
        self._abandoned: set[asyncio.Future[Any]] = set()

    def leave(self, node: str) -> None:
        """Makes this node the last one to be asked."""
        self._origins = sorted(self._origins, key=lambda origin: origin == node)

    def _hedge(self, least: float) -> float:
        # Follows the latency, lest a distant or busy cluster get every request several times.
        return max(_HEDGE_MIN, min(max(least, 2 * sorted(self._latencies)[-4]), self.deadline / 4))

    def silence(self) -> Failed:
        return Failed(None, {"reason": f"no node answers within {self.deadline:g} s"})

    def _on_answer(self, node: str, latency: float) -> None:
        origins = self._origins
        first = origins.index(node)
        self._origins = origins[first:] + origins[:first]
        self._latencies.append(latency)

    async def race(self, attempt: _Attempt[_T], backoff_max: float, hedge_min: float = 0) -> _T:
        """Returns the first result. Raises the first final failure, or the last at the deadline."""
        now = next_start = time.monotonic()
        end, hedge = now + self.deadline, self._hedge(hedge_min)
        origins, begun = self._origins, None
        if _caller.is_running and now < end:
            _caller.timeout = min(hedge, self.deadline)
            begun = attempt(origins[0])
            try:
                begun.send(None)
            except StopIteration as answered:
                self._on_answer(origins[0], time.monotonic() - now)
                result: _T = answered.value
                return result
            except Exception as failure:
                if isinstance(failure, Failed) and _is_final(failure):
                    self._on_answer(origins[0], time.monotonic() - now)
                    raise
                begun = _fail(failure)
            await _move_to_loop()
        due = dict.fromkeys(origins, now)
        backoff = dict.fromkeys(due, _BACKOFF_MIN)
        running: dict[asyncio.Future[_T], tuple[str, float]] = {}
        if begun is not None:
            running[asyncio.ensure_future(begun)] = origins[0], now
            next_start, due[origins[0]] = now + hedge, now + 3 * hedge
        last = self.silence()
        try:
            while (now := time.monotonic()) < end:
                node = min(due, key=due.__getitem__)
                start = max(next_start, due[node])
                if start <= now:
                    running[asyncio.ensure_future(attempt(node))] = node, now
                    # Only the connection may hang, so the node gets further ones, ever more rarely.
                    open_there = sum(other == node for other, _ in running.values())
                    next_start, due[node] = now + hedge, now + hedge * 3**open_there
                    continue
                wait = min(start, end) - now
                if not running:
                    await asyncio.sleep(wait)
                    continue
                done, _ = await asyncio.wait(running, timeout=wait, return_when="FIRST_COMPLETED")
                now = time.monotonic()
                for task in sorted(done, key=lambda task: task.exception() is not None):
                    node, began = running.pop(task)
                    error = task.exception()
                    if error is None or (isinstance(error, Failed) and _is_final(error)):
                        self._on_answer(node, now - began)
                        return task.result()
                    if isinstance(error, _Closed) or not isinstance(error, Exception):
                        raise error
                    last = _as_failure(error, node)
                    next_start, due[node] = now, now + backoff[node] * random.uniform(0.5, 1)
                    backoff[node] = min(2 * backoff[node], backoff_max)
            raise last
        finally:
            for task in running:
                self.abandon(task)

    def abandon(self, task: asyncio.Future[Any]) -> None:
        """Cancels a task. It may have opened a stream all the same, which is then closed."""
        task.cancel()
        self._hold(task)

    def _hold(self, task: asyncio.Future[Any]) -> None:
        self._abandoned.add(task)
        task.add_done_callback(self._forget)

    def _forget(self, task: asyncio.Future[Any]) -> None:
        self._abandoned.discard(task)
        # Asking for the exception also keeps asyncio from logging it.
        if not task.cancelled() and task.exception() is None and isinstance(task.result(), _Events):
            self._hold(asyncio.ensure_future(task.result().close()))


class _Events:
    """The server-sent events of a response whose first one has come, which shows that it serves."""

    def __init__(
        self, node: str, first: ServerSentEvent, rest: AsyncGenerator[ServerSentEvent, None]
    ) -> None:
        self.node, self._first, self._rest = node, [first], rest

    async def next(self) -> ServerSentEvent:
        """Raises `Failed` if the node ends the stream, or the connection breaks or falls silent."""
        try:
            event = self._first.pop() if self._first else await self._rest.__anext__()
        except (httpx.RequestError, OSError, StopAsyncIteration):
            raise Failed(None, {"reason": f"the connection to {self.node} was lost"}) from None
        if event.event == "end":
            end = event.json()
            raise Failed(end["status"], end)
        return event

    async def close(self) -> None:
        await self._rest.aclose()


class _StreamConnections:
    """Gives each stream an httpx client of its own, and closes that with the stream. A shared one
    would keep for ever a connection that was cancelled just as it opened or closed.
    """

    def __init__(self, new_client: Callable[[], httpx.AsyncClient]) -> None:
        self._new_client = new_client
        self._clients: set[httpx.AsyncClient] = set()
        self._is_closed = False

    async def open(self, node: str, path: str, body: bytes | None = None) -> _Events:
        rest = self._events(node, path, body)
        return _Events(node, await rest.__anext__(), rest)

    async def _events(
        self, node: str, path: str, body: bytes | None
    ) -> AsyncGenerator[ServerSentEvent, None]:
        self._check_open()
        method, headers = ("POST", {"Content-Type": "application/json"}) if body else ("GET", {})
        http = self._new_client()
        try:
            async with _traced() as extensions, aconnect_sse(
                http,
                method,
                node + path,
                content=body,
                headers=headers,
                timeout=_SILENCE_MAX,
                extensions=extensions,
            ) as source:
                # Only now, since httpx loses a connection if it is closed while making that.
                self._clients.add(http)
                self._check_open()
                if not (response := source.response).is_success:
                    content = await response.aread()
                    raise _failure(_Response(node, response.status_code, response.headers, content))
                async for event in source.aiter_sse():
                    yield event
        finally:
            self._clients.discard(http)
            await http.aclose()

    def _check_open(self) -> None:
        if self._is_closed:
            raise _Closed("the client is closed")

    async def close(self) -> None:
        self._is_closed = True
        while self._clients:
            await self._clients.pop().aclose()


class _Subscription:
    """`notify` is called after each change of `update`, and when the client is closed."""

    def __init__(self, name: str, arguments: object, notify: Callable[[], object]) -> None:
        item = {"query": name, "arguments": {} if arguments is None else arguments}
        try:
            self.item = json.dumps(item, default=_in_json, allow_nan=False).encode()
        except ValueError as error:
            # A node would refuse the whole list for it.
            raise Failed(400, {"reason": f"the arguments have no form in JSON: {error}"}) from None
        self.update = Update()
        # Why the last attempt to serve it has failed, and whether another would fail likewise.
        self.failure: Failed | None = None
        self.has_ended = False
        self.is_closed = False
        # The last result as text, since each stream begins with the current one.
        self.result = b""
        # The length of the event with its last result, or a guess until there is one.
        self.event_length = 0
        self.notify = notify

    @property
    def weight(self) -> int:
        """About how many bytes it takes to list it and to get its result."""
        return len(self.item) + self.event_length

    def on_result(self, said: dict[str, Any]) -> None:
        error = Aborted(409, said) if said.get("outcome") == "aborted" else None
        result = _json([said.get(part) for part in ("output", "reason", "detail")])
        if result != self.result or not self.update.is_connected:
            self.result = result
            self.update = Update(said.get("output"), error, said.get("at"), is_connected=True)
            self.notify()

    def on_failure(self, failure: Failed) -> None:
        self.failure, self.has_ended = failure, _is_final(failure)
        if self.has_ended or self.update.is_connected or self.update.error is None:
            self.update = replace(self.update, error=failure, is_connected=False)
            self.notify()


class _Stream:
    """A list of subscriptions, and the one connection that serves it."""

    def __init__(self, nodes: _Nodes, connections: _StreamConnections, pool: _StreamPool) -> None:
        self._nodes, self._connections = nodes, connections
        self._pool = pool
        self._list: dict[_Subscription, None] = {}
        self._bytes = 0
        # About how many bytes it takes to reopen it.
        self.weight = 0
        # What other streams have sent again since this one last took part in a merge.
        self.credit = 0
        # The stopped subscriptions that the connection still has, and their weight and later events.
        self._stopped_count = 0
        self._stopped_weight = 0
        # The task that serves the list, and cancelled ones, which the event loop holds only weakly.
        self._task: asyncio.Task[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        # Those that the connection has yet to answer, and when it last made progress with them.
        self._unanswered: set[_Subscription] = set()
        self._progress_at = 0.0
        self._reopen_at = math.inf
        self._timer: asyncio.TimerHandle | None = None
        # Those that have failed on the present connection.
        self._failed: set[_Subscription] = set()
        self._pause, self._failed_at = 0.0, -math.inf
        self._refusals = 0

    @property
    def size(self) -> int:
        return len(self._list)

    @property
    def is_due(self) -> bool:
        """Whether it is about to reopen, so that further subscriptions cost only their results."""
        return self._reopen_at <= time.monotonic()

    def has_room_for(self, subscription: _Subscription) -> bool:
        return self._fits(1, len(subscription.item))

    def can_absorb(self, other: _Stream) -> bool:
        return other is not self and self._fits(other.size, other._bytes)

    def _fits(self, count: int, length: int) -> bool:
        return self.size + count <= _LIST_LENGTH_MAX and self._bytes + length <= _LIST_BYTES_MAX

    def add(self, subscription: _Subscription) -> None:
        self._enlist(subscription)
        self._reopen_in(0)

    def _enlist(self, subscription: _Subscription) -> None:
        self._list[subscription] = None
        self._bytes += len(subscription.item)
        self.weight += subscription.weight

    def absorb(self, other: _Stream) -> None:
        """Takes over the subscriptions of a stream, which must not be used again. That one delivers
        nothing from now on, and this one reopens with strict results, so none goes back in time.
        """
        for subscription in other._list:
            # A listener may cause this merge while it is told of its own end.
            if not subscription.has_ended:
                self._enlist(subscription)
        other._list.clear()
        other._disconnect()
        self._reopen_in(0)

    def remove(self, subscription: _Subscription) -> bool:
        """Returns whether it had the subscription. The node serves that until the stream reopens."""
        if subscription not in self._list:
            return False
        del self._list[subscription]
        self._bytes -= len(subscription.item)
        self.weight -= subscription.weight
        self._unanswered.discard(subscription)
        if not self._list:
            self._disconnect()
        elif subscription.has_ended:
            self._reopen_in(math.inf)
        else:
            self._stopped_count += 1
            self._waste(subscription.weight)
        return True

    def _waste(self, weight: int) -> None:
        # Shrinking sends all other results again, so it waits until the stopped subscriptions have
        # cost half as much. Their number matters too, since small ones count against a node's limit.
        self._stopped_weight += weight
        is_worthwhile = 2 * self._stopped_weight >= self.weight or self._stopped_count >= self.size
        self._reopen_in(_SHRINK_AFTER if is_worthwhile else math.inf)

    def shrink(self) -> None:
        """Soon ends the stopped subscriptions at the node, if there are any."""
        if self._stopped_count:
            self._reopen_in(_SHRINK_AFTER)

    def close(self) -> None:
        for subscription in list(self._list):
            self.remove(subscription)
            subscription.is_closed = True
            subscription.notify()

    def _disconnect(self) -> None:
        for pending in self._task, self._timer:
            if pending:
                pending.cancel()
        self._task, self._reopen_at = None, math.inf

    def _reopen_in(self, delay: float) -> None:
        """Sets the timer anew, to this delay at most."""
        if self._timer:
            self._timer.cancel()
        if not self._list:
            return
        now = time.monotonic()
        self._reopen_at = min(self._reopen_at, now + delay)
        at = max(self._reopen_at, self._progress_at + _STARTING if self._unanswered else 0)
        if at < math.inf:
            self._timer = asyncio.get_running_loop().call_later(at - now, self._reopen)

    def _reopen(self) -> None:
        # The old connection is closed first. The new one begins with strict results, so none is
        # older than a result that was already delivered.
        self._disconnect()
        self._unanswered, self._progress_at = set(self._list), time.monotonic()
        self._failed = set()
        self._stopped_count = self._stopped_weight = self._refusals = 0
        self._task = asyncio.ensure_future(self._run(list(self._list)))
        self._tasks.add(self._task)
        self._task.add_done_callback(self._tasks.discard)

    async def _run(self, listed: list[_Subscription]) -> None:
        task, node = self._task, ""
        body = b'{"subscriptions":[%b]}' % b",".join(each.item for each in listed)

        def fail(subscriptions: list[_Subscription], error: Exception) -> None:
            # A cancelled task may still run for a moment.
            if task is self._task:
                self._fail(subscriptions, _as_failure(error, node), node)

        async def connect(node: str) -> _Events:
            try:
                return await self._connections.open(node, "/v1/live", body)
            except Exception as error:
                failure = _as_failure(error, node)
                if task is self._task and not _is_final(failure):
                    self._on_attempt_failed(failure)
                raise

        async def read(events: _Events) -> NoReturn:
            try:
                while True:
                    event = await events.next()
                    if task is not self._task:
                        raise asyncio.CancelledError
                    said = event.json() if event.data else {}
                    subscription = listed[said["subscription"]] if "subscription" in said else None
                    if subscription and "status" in said:
                        refusal = Failed(said["status"], said)
                        if subscription in self._list and not _is_final(refusal):
                            # The node may be at its limit only because of stopped subscriptions.
                            self._pool.shrink()
                        fail([subscription], refusal)
                    elif subscription:
                        self._deliver(subscription, said, len(event.data))
            finally:
                await events.close()

        try:
            events = await self._nodes.race(connect, _STREAM_BACKOFF_MAX)
            node = events.node
            await read(events)
        except Exception as error:  # noqa: BLE001
            fail(listed, error)

    def _deliver(self, subscription: _Subscription, said: dict[str, Any], length: int) -> None:
        if subscription not in self._list:
            self._waste(length)
            return
        self.weight += length - subscription.event_length
        subscription.event_length = length
        if subscription in self._unanswered:
            self._unanswered.remove(subscription)
            self._progress_at = time.monotonic()
            self._reopen_in(math.inf)
        subscription.on_result(said)

    def _on_attempt_failed(self, failure: Failed) -> None:
        # Another node may answer in a moment, so a new subscriber is told nothing yet.
        for subscription in list(self._list):
            subscription.failure = failure
            if subscription.update.is_connected and subscription in self._list:
                subscription.on_failure(failure)
        if failure.status in (429, 503):
            self._refusals += 1
            if self._refusals >= _REFUSALS_MAX and self._list:
                self._pool.on_stream_refused(self)

    def _fail(self, subscriptions: list[_Subscription], failure: Failed, node: str) -> None:
        is_first = not self._failed
        for subscription in subscriptions:
            # Its own failure says more than the end of the stream that follows it.
            if subscription in self._list and subscription not in self._failed:
                self._unanswered.discard(subscription)
                subscription.on_failure(failure)
                if subscription.has_ended:
                    self.remove(subscription)
                else:
                    self._failed.add(subscription)
        if not _is_final(failure):
            self._nodes.leave(node)
            self._reopen_in(self._next_pause(is_first) * random.uniform(0.5, 1))

    def _next_pause(self, is_new_connection: bool) -> float:
        """Doubles with each connection that fails, until there has been no failure for a while."""
        now = time.monotonic()
        if now - self._failed_at > 2 * _PAUSE_MAX:
            self._pause = _BACKOFF_MIN
        elif is_new_connection:
            self._pause = min(2 * self._pause, _PAUSE_MAX)
        self._failed_at = now
        if not self._unanswered and not any(each.update.is_connected for each in self._list):
            self._pause = min(self._pause, _STREAM_BACKOFF_MAX)
        return self._pause


class _StreamPool:
    """Spreads the subscriptions of a client over a few streams.

    Adding to a stream sends all its results again, so a newcomer gets a stream of its own, and
    streams merge when there are too many. Their weights come to differ by large factors, like the
    levels of an LSM tree, and a heavy one is seldom touched. Two streams would not do: beside n
    subscriptions, a newcomer would still cost about sqrt(2n) results.
    """

    def __init__(self, nodes: _Nodes, connections: _StreamConnections) -> None:
        self._nodes, self._connections = nodes, connections
        self._all: list[_Stream] = []

    def add(self, subscription: _Subscription) -> None:
        streams = self._streams()
        average = sum(each.weight for each in streams) // max(1, self._size())
        subscription.event_length = max(0, average - len(subscription.item))
        for stream in streams:
            if stream.is_due and stream.has_room_for(subscription):
                stream.add(subscription)
                self._absorb_up_to(stream, _BATCH_REACH * stream.weight)
                return
        stream = _Stream(self._nodes, self._connections, self)
        stream.add(subscription)
        self._all = [*streams, stream]
        if len(self._all) > self._streams_max():
            self._merge(stream)

    def remove(self, subscription: _Subscription) -> None:
        if not any(stream.remove(subscription) for stream in self._all):
            return
        streams, allowed = self._streams(), self._streams_max()
        if len(streams) > allowed:
            self._merge(streams[0])
        if allowed == 1:  # So few results are cheap to send again.
            self.shrink()

    def shrink(self) -> None:
        for stream in self._streams():
            stream.shrink()

    def on_stream_refused(self, stream: _Stream) -> None:
        """The nodes are busy, perhaps because they take no more streams."""
        if not self._merge(stream):
            self._merge(self._streams()[0])

    def close(self) -> None:
        # An iterator that is told of the end stops its subscription, which must merge nothing.
        streams, self._all = self._all, []
        for stream in streams:
            stream.close()

    def _streams(self) -> list[_Stream]:
        """Those in use, the lightest first."""
        return sorted((each for each in self._all if each.size), key=lambda each: each.weight)

    def _size(self) -> int:
        return sum(stream.size for stream in self._all)

    def _streams_max(self) -> int:
        """How many streams the subscriptions may have, unless they do not fit."""
        size = self._size()
        # Lists that are over half full cannot merge, so there must be a few streams besides those.
        return min(1 + size // 100, max(5, 3 + size // 500))

    def _merge(self, guest: _Stream) -> bool:
        """Moves the subscriptions of a stream to another one, and returns whether any had room.

        Always choosing the lightest would let that grow until each newcomer is costly. So all
        candidates earn the same credit until one has its weight, and that one also absorbs the
        lighter ones. A heavy stream thus reopens only after the light ones have cost about as much.
        """

        def lack(stream: _Stream) -> int:
            return max(0, stream.weight - stream.credit)

        hosts = [stream for stream in self._streams() if stream.can_absorb(guest)]
        if not hosts:
            return False
        host = min(reversed(hosts), key=lack)
        least = lack(host)
        for stream in hosts:
            stream.credit += least
        host.credit = 0
        weight = host.weight
        host.absorb(guest)
        self._absorb_up_to(host, weight)
        return True

    def _absorb_up_to(self, host: _Stream, weight: int) -> None:
        for stream in self._streams():
            if stream.weight <= weight and host.can_absorb(stream):
                host.absorb(stream)


def _tell(listener: Callable[[Update], object], update: Update) -> None:
    try:
        listener(update)
    except Exception:
        logging.getLogger(__name__).exception("the listener of a subscription has failed")


def _check_listener(listener: object) -> None:
    if not callable(listener) or inspect.iscoroutinefunction(listener):
        raise TypeError("the listener must be a plain function, which may start a task")


class AsyncPlimsoll:
    """A database, for the tasks of one asyncio event loop.

    `nodes` are addresses like `http://127.0.0.1:7480`. `authority` is the certificate file to trust
    for HTTPS, and `deadline` is how many seconds a call keeps trying.
    """

    def __init__(
        self,
        *nodes: str,
        token: str | None = None,
        authority: str | os.PathLike[str] | None = None,
        deadline: float = 10.0,
    ) -> None:
        if not nodes:
            raise ValueError("give at least one node, like http://127.0.0.1:7480")
        if token and not (token.isascii() and token.isprintable()):
            raise ValueError("the token contains a line break or another invalid character")
        origins = [_origin(node) for node in nodes]
        # Loading the system's certificates takes tens of milliseconds.
        if authority or any(origin.startswith("https:") for origin in origins):
            tls = ssl.create_default_context(cafile=authority)
        else:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._nodes = _Nodes(origins, deadline)
        self._doubts: OrderedDict[str, None] = OrderedDict()
        self._clock = _Clock()
        self._asks_for_ids = False
        # The first connections of new watches, for which other requests wait.
        self._starting: set[asyncio.Task[_Events]] = set()
        headers = {"Authorization": "Bearer " + token.strip()} if token else {}
        new_client = partial(
            httpx.AsyncClient,
            headers=headers,
            verify=tls,
            timeout=deadline,
            # With a limit, attempts at a hung node would hold up those at the others.
            limits=httpx.Limits(max_connections=None, max_keepalive_connections=_KEPT_MAX),
            trust_env=False,
            event_hooks={"response": [self._on_response]},
        )
        self._http = new_client()
        self._connections = _Connections(headers, tls, deadline)
        self._loop_connections = _LoopConnections(headers, tls)
        self._stream_connections = _StreamConnections(new_client)
        self._pool = _StreamPool(self._nodes, self._stream_connections)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Ends the subscriptions, and closes the connections."""
        self._pool.close()
        for start in self._starting:
            start.cancel()
        self._connections.close()
        self._loop_connections.close()
        await self._http.aclose()
        await self._stream_connections.close()

    async def call(self, thunk: str, arguments: object, id: str | None = None) -> Any:
        """Runs a thunk, such as `bank.transfer` or `bank.transfer@2`, and returns its output."""
        path = "/v1/call/" + quote(thunk, safe="@")
        if not id and self._asks_for_ids:
            id = await self._id_for(thunk, arguments)
        return (await self._submit("POST", path, _json(arguments), id)).get("output")

    async def operations(
        self, *operations: Mapping[str, object], id: str | None = None
    ) -> list[Any]:
        """Atomically runs operations like `{"add": {"key": "n", "number": 1}}`. Returns results."""
        answer = await self._submit("POST", "/v1/txn", _json({"operations": operations}), id)
        return list(answer["output"])

    async def put(self, key: Data, value: Data, id: str | None = None) -> str:
        """Writes a value, and returns the transaction's timestamp."""
        key, value = to_bytes(key), to_bytes(value)
        if key:
            answer = await self._submit("PUT", _key_path(key), value, id)
        else:  # The empty key has no path.
            body = _json({"operations": [{"put": {"key": key, "value": value}}]})
            answer = await self._submit("POST", "/v1/txn", body, id)
        return str(answer["timestamp"])

    async def put_row(self, table: str, key: object, row: object, id: str | None = None) -> str:
        """Writes a whole row with its index entries, and returns the transaction's timestamp."""
        return str((await self._submit("PUT", _row_path(table, key), _json(row), id))["timestamp"])

    async def update_row(
        self, table: str, key: object, fields: Mapping[str, object], id: str | None = None
    ) -> str:
        """Replaces these fields of a row, and returns the transaction's timestamp."""
        answer = await self._submit("PATCH", _row_path(table, key), _json(dict(fields)), id)
        return str(answer["timestamp"])

    async def delete(self, key: Data, id: str | None = None) -> bool:
        """Deletes a key, and returns whether it existed."""
        if not (key := to_bytes(key)):
            return bool((await self.operations({"delete": {"key": key}}, id=id))[0])
        return bool((await self._submit("DELETE", _key_path(key), None, id))["removed"])

    async def get(self, key: Data, mode: str = "strict") -> bytes | None:
        """Returns the value of a key, or None."""
        if not (key := to_bytes(key)):
            entries = (await self._page({"to": "00", "mode": mode}))["entries"]
            return to_bytes(entries[0]["value"]) if entries else None
        path = f"{_key_path(key)}&mode={quote(mode, safe='')}"

        async def attempt(node: str) -> bytes | None:
            response = await self._request("GET", node, path)
            # A gateway's own page or 404 says nothing about the key.
            is_of_node = "plimsoll-at" in response.headers
            if response.is_success:
                if is_of_node:
                    return response.content
                raise _invalid(response)
            if response.status == 404 and is_of_node:
                return None
            raise _failure(response)

        return await self._race(attempt)

    async def scan(
        self,
        prefix: Any = "",
        mode: str = "strict",
        *,
        table: str | None = None,
        index: str | None = None,
        starting_with: str | None = None,
        start: Any = None,
        end: Any = None,
        reverse: bool = False,
    ) -> AsyncGenerator[tuple[Any, Any], None]:
        """Yields the keys and values with a prefix, or from `start` and below `end`, in order and
        from one snapshot. Each is a `str` if it is UTF-8, and `bytes` otherwise.

        With `table` they are typed, and a bound lists the first parts of a key of it or of `index`.
        `starting_with` is the start of the string that follows the prefix in such a key.
        """
        span = _span(prefix, table, index, starting_with, start, end, reverse)
        async for page in self._pages(span, mode):
            for entry in page:
                yield entry

    def watch(
        self, prefix: Data = "", after: str | None = None
    ) -> AsyncGenerator[tuple[str, list[Change]], None]:
        """Yields a cursor and a batch of changes to keys with a prefix, without end.

        It starts behind `after`, a cursor or a timestamp, or else at once: before any later request
        of this client is sent.
        """
        query = {"hex": "true", "prefix": to_bytes(prefix).hex()}
        if after:
            return self._changes(query | {"after": after}, None)
        self._check_open()
        start = asyncio.get_running_loop().create_task(
            self._nodes.race(partial(self._open_watch, query), _STREAM_BACKOFF_MAX, 0)
        )
        self._starting.add(start)
        start.add_done_callback(self._on_started)
        return self._changes(query, start)

    def _on_started(self, start: asyncio.Task[_Events]) -> None:
        self._starting.discard(start)
        if not start.cancelled():
            start.exception()  # Otherwise asyncio logs it, if the watch is never iterated.

    async def _await_watches(self) -> None:
        if self._starting:
            await _move_to_loop()
        if self._starting:
            await asyncio.wait(self._starting)

    async def _open_watch(self, query: dict[str, str], node: str) -> _Events:
        return await self._stream_connections.open(node, "/v1/watch?" + urlencode(query))

    async def _changes(
        self, query: dict[str, str], start: asyncio.Task[_Events] | None
    ) -> AsyncGenerator[tuple[str, list[Change]], None]:
        connect = partial(self._open_watch, query)
        try:
            # Only the first connection has a deadline.
            events = await (start or self._race(connect, _STREAM_BACKOFF_MAX))
        except asyncio.CancelledError:
            if start:
                self._nodes.abandon(start)
            raise
        while True:
            try:
                while True:
                    event = await events.next()
                    # The cursor moves only with a complete event, so a cut one is sent again.
                    if event.id:
                        query["after"] = event.id
                    if event.data and "changes" in (data := event.json()):
                        yield event.id, data["changes"]
            except Failed as failed:
                if _is_final(failed):
                    raise
            finally:
                await events.close()
            self._nodes.leave(events.node)
            await asyncio.sleep(_BACKOFF_MIN)
            events = await self._outlast(connect)

    async def consume(
        self, feed: str, mark: str | None
    ) -> AsyncGenerator[AsyncFeedBatch[Any, Any], None]:
        """Yields the batches of a feed after the one with this mark, without end.

        It outlasts outages once it has begun. Status 409 means that another consumer has the feed.
        """
        continues, has_begun, pause = False, False, _FEED_PAUSE_MIN

        async def post(step: str, body: object) -> dict[str, Any]:
            async def attempt(node: str) -> dict[str, Any]:
                path = f"/v1/feeds/{quote(feed, safe='')}/{step}"
                return _expect(await self._request("POST", node, path, _json(body)), "continues")

            if has_begun:
                return await self._outlast(attempt, _FEED_HEDGE_MIN)
            return await self._race(attempt, hedge_min=_FEED_HEDGE_MIN)

        async def acknowledge(applied: str) -> None:
            nonlocal mark, continues
            mark, continues = applied, True
            await post("acknowledge", {"mark": mark})

        while True:
            answer = await post("next", {"mark": mark, "continues": continues})
            continues, has_begun = answer["continues"], True
            if (batch := answer["batch"]) is None:
                await asyncio.sleep(pause)
                pause = min(2 * pause, _FEED_PAUSE_MAX)
                continue
            pause, rows, deleted = _FEED_PAUSE_MIN, [], []
            for entry in batch["rows"]:
                if "value" in entry or "raw_value" in entry:
                    rows.append((_part(entry, "key", True), _part(entry, "value", True)))
                else:
                    deleted.append(_part(entry, "key", True))
            yield AsyncFeedBatch(
                rows, deleted, batch["mark"], batch["starts_over"], mark, acknowledge
            )

    async def query(self, name: str, arguments: object = None, mode: str = "strict") -> Any:
        """Runs a query function, and returns its output."""
        method, path, body = _query_request(name, arguments, mode)
        try:
            return (await self._fetch(method, path, "output", body))["output"]
        except Failed as failed:
            if failed.answer.get("outcome") == "aborted":
                raise Aborted(failed.status, failed.answer) from None
            raise

    async def live(self, name: str, arguments: object = None) -> AsyncGenerator[Any, None]:
        """Yields the output of a query function, and again whenever it changes, without end."""
        changed = asyncio.Event()
        # The newest output with its text. A slow caller skips the others.
        newest, yielded = (b"", None), b""
        error: Failed | None = None

        def end(failed: Failed) -> None:
            nonlocal error
            error = failed
            stop()
            changed.set()

        def notify() -> None:
            nonlocal newest
            update = subscription.update
            if update.is_connected:
                timer.cancel()
            if update.error and (update.is_connected or subscription.has_ended):
                end(update.error)
            elif update.is_connected:
                newest = subscription.result, update.output
            changed.set()

        subscription = _Subscription(name, arguments, notify)
        stop = self._serve(subscription)
        # Only the first result has a deadline.
        timer = asyncio.get_running_loop().call_later(
            self._nodes.deadline, lambda: end(subscription.failure or self._nodes.silence())
        )
        try:
            while not subscription.is_closed:
                changed.clear()
                if newest[0] != yielded:
                    yielded = newest[0]
                    yield newest[1]
                elif error:
                    raise error
                else:
                    await changed.wait()
            raise RuntimeError("the client is closed")
        finally:
            timer.cancel()
            stop()

    def subscribe(
        self, name: str, arguments: object, listener: Callable[[Update], object]
    ) -> Callable[[], None]:
        """Calls `listener` with the result of a query function, and again whenever that changes or
        the connection is lost or restored. Returns a function that stops it.

        It outlasts aborts and outages, and ends only with an error that would repeat, such as a
        refused token or wrong arguments. The listener runs on the event loop, so it must not block.
        """
        _check_listener(listener)

        def notify() -> None:
            if not subscription.is_closed:
                _tell(listener, subscription.update)

        subscription = _Subscription(name, arguments, notify)
        return self._serve(subscription)

    def next_id(self) -> str:
        """Like `new_id`, from the cluster's time, which is known from the first response on."""
        return _id_at(self._clock.now())

    async def status(self, id: str) -> Outcome:
        """Returns what one node knows of a transaction. After `none`, it may still take effect."""
        return await self._outcome("GET", "/v1/transactions/" + quote(str(id), safe=""))

    async def resolve(self, id: str) -> Outcome:
        """Returns a transaction's outcome. One that has none yet is cancelled for good."""
        id = str(id)
        try:
            return await self._outcome("POST", f"/v1/transactions/{quote(id, safe='')}/resolve")
        except Failed as failed:
            if failed.status == 400:  # It is not an id.
                raise
            raise _unknown(id, failed) from None

    def _check_open(self) -> None:
        if self._http.is_closed:
            raise RuntimeError("the client is closed")

    async def _race(
        self,
        attempt: _Attempt[_T],
        backoff_max: float = _BACKOFF_MAX,
        hedge_min: float = 0,
    ) -> _T:
        self._check_open()
        await self._await_watches()
        return await self._nodes.race(attempt, backoff_max, hedge_min)

    def _serve(self, subscription: _Subscription) -> Callable[[], None]:
        """Serves a subscription until the returned function is called."""
        self._check_open()
        self._pool.add(subscription)
        return partial(self._pool.remove, subscription)

    async def _fetch(self, method: str, path: str, field: str, body: bytes | None = None) -> Any:
        async def attempt(node: str) -> dict[str, Any]:
            return _expect(await self._request(method, node, path, body), field)

        return await self._race(attempt)

    async def _request(
        self,
        method: str,
        node: str,
        path: str,
        body: bytes | None = None,
        id: str | None = None,
        on_send: Callable[[], None] = lambda: None,
    ) -> _Response:
        """Calls `on_send` once there is a connection, before the first byte of the request leaves."""
        headers = {} if id is None else {"Idempotency-Key": id}
        if body and (method == "POST" or "?table=" in path):
            headers["Content-Type"] = "application/json"
        if len(body or b"") <= _DIRECT_BODY_MAX:
            connections = self._connections if _caller.is_running else self._loop_connections
            response = await connections.request(method, node, path, body, headers, on_send)
            self._learn(response.headers)
            return response

        await _move_to_loop()
        async with _traced(on_send) as extensions:
            answer = await self._http.request(
                method, node + path, content=body, headers=headers, extensions=extensions
            )
        return _Response(node, answer.status_code, answer.headers, answer.content)

    async def _on_response(self, response: httpx.Response) -> None:
        self._learn(response.headers)

    def _learn(self, headers: httpx.Headers | http.client.HTTPMessage) -> None:
        self._clock.learn(_time_of(headers))
        if headers.get("plimsoll-ids") == "ask":
            self._asks_for_ids = True

    async def _id_for(self, thunk: str, arguments: object) -> str | None:
        """Returns an id that keeps a call within its group, unless the call itself is at fault."""
        body = _json({"call": thunk, "arguments": arguments})

        async def attempt(node: str) -> str | None:
            response = await self._request("POST", node, "/v1/ids", body)
            return None if 400 <= response.status < 500 else str(_expect(response, "id")["id"])

        return await self._race(attempt)

    async def _outcome(self, method: str, path: str) -> Outcome:
        outcome: Outcome = await self._fetch(method, path, "outcome")
        return outcome

    async def _page(self, query: dict[str, str]) -> Any:
        path = "/v1/scan?" + urlencode({"hex": "true", "limit": "1000", **query})
        return await self._fetch("GET", path, "entries")

    async def _pages(
        self, span: dict[str, str], mode: str
    ) -> AsyncGenerator[list[tuple[Any, Any]], None]:
        query, is_typed = {**span, "mode": mode}, "table" in span
        while True:
            page = await self._page(query)
            yield [
                (_part(entry, "key", is_typed), _part(entry, "value", is_typed))
                for entry in page["entries"]
            ]
            if page["next"] is None:
                return
            query.update(after=page["next"], mode="at:" + page["at"])

    async def _outlast(self, attempt: _Attempt[_T], hedge_min: float = 0) -> _T:
        """Like `_race`, without a deadline."""
        while True:
            try:
                return await self._race(attempt, _STREAM_BACKOFF_MAX, hedge_min)
            except Failed as failed:
                if _is_final(failed):
                    raise

    async def _submit(
        self, method: str, path: str, body: bytes | None, id: str | None
    ) -> dict[str, Any]:
        with suppress(_Misdated):
            return await self._submit_as(str(id or self.next_id()), method, path, body, not id)
        # The refusal has told the time.
        return await self._submit_as(self.next_id(), method, path, body, False)

    async def _submit_as(
        self, id: str, method: str, path: str, body: bytes | None, is_replaceable: bool
    ) -> dict[str, Any]:
        """Only an id that is new, and unknown to the caller, is replaceable after `_Misdated`."""
        if not (id.isascii() and id.isprintable()):
            raise ValueError(f"{id!r} is not a transaction id; use new_id()")
        # The attempts that may have arrived, and have not been refused.
        in_doubt: set[object] = set()
        is_over = False
        was_born_expired = self._clock.expiry_test()
        early: Failed | None = None
        open_attempts = 0

        async def send(node: str) -> dict[str, Any]:
            nonlocal early

            def on_send() -> None:
                # Cancellation takes a while, and the caller may have been told "no effect".
                if is_over:
                    raise asyncio.CancelledError
                in_doubt.add(on_send)

            response = await self._request(method, node, path, body, id, on_send)
            try:
                return _expect(response, "timestamp")
            except Failed as failed:
                if _had_no_effect(failed):
                    in_doubt.discard(on_send)
                if is_replaceable and (told := _time_of(response.headers)) is not None:
                    if failed.answer.get("expired") and was_born_expired(told):
                        raise _Misdated(409, failed.answer) from None
                    if _is_from_future(failed):
                        early = failed
                raise

        async def attempt(node: str) -> dict[str, Any]:
            nonlocal open_attempts
            if early is None:
                open_attempts += 1
                try:
                    return await send(node)
                except Failed as failed:
                    if failed is not early:
                        raise
                finally:
                    open_attempts -= 1
            # An id from the future becomes valid with time, so every attempt must be accounted for.
            while open_attempts:
                await asyncio.sleep(_BACKOFF_MIN)
            assert early is not None
            raise early

        try:
            answer = await self._race(attempt)
        except _Misdated:
            in_doubt.clear()
            raise
        except Failed as failed:
            if early and not in_doubt and _is_from_future(failed):
                raise _Misdated(failed.status, failed.answer) from None
            is_aborted = failed.answer.get("outcome") == "aborted" and _had_no_effect(failed)
            # An abort holds for every attempt, except that of an id from the future: nodes do not
            # record it, so another attempt may commit once their time has caught up.
            if is_aborted and not _is_from_future(failed):
                in_doubt.clear()
                self._doubts.pop(id, None)
            if in_doubt or id in self._doubts:
                raise _unknown(id, failed) from None
            raise (Aborted if is_aborted else Failed)(failed.status, failed.answer) from None
        else:
            in_doubt.clear()
            self._doubts.pop(id, None)
            return answer
        finally:
            is_over = True
            # A later call under this id that is refused must not claim that nothing happened.
            if in_doubt:
                self._doubts[id] = None
                if len(self._doubts) > _DOUBTS_MAX:
                    self._doubts.popitem(last=False)


class _Background:
    """The event loop that serves all synchronous clients of a process, in a thread of its own."""

    _lock = threading.Lock()
    _loop: asyncio.AbstractEventLoop | None = None

    @classmethod
    def loop(cls) -> asyncio.AbstractEventLoop:
        with cls._lock:
            if cls._loop is None:
                loop = asyncio.new_event_loop()
                threading.Thread(target=loop.run_forever, name="plimsoll", daemon=True).start()
                cls._loop = loop
            return cls._loop

    @classmethod
    def forget(cls) -> None:
        """A forked child has the loop, but not its thread."""
        cls._lock, cls._loop = threading.Lock(), None

    @classmethod
    def run(cls, coroutine: Coroutine[Any, Any, _T]) -> _T:
        future = asyncio.run_coroutine_threadsafe(coroutine, cls.loop())
        try:
            return future.result()
        finally:
            future.cancel()  # After a KeyboardInterrupt.

    @classmethod
    def call(cls, coroutine: Coroutine[Any, Any, _T]) -> _T:
        """Like `run`, but on this thread for as long as the coroutine does not `_move_to_loop`."""
        was_running, _caller.is_running = _caller.is_running, True
        try:
            coroutine.send(None)
        except StopIteration as done:
            result: _T = done.value
            return result
        finally:
            _caller.is_running = was_running
        return cls.run(coroutine)

    @classmethod
    def iterate(cls, items: AsyncGenerator[_T, None]) -> Generator[_T, None, None]:
        """Once `items` is dropped, its loop closes it."""

        async def step() -> _T:
            return await items.__anext__()

        with suppress(StopAsyncIteration):
            while True:
                yield cls.run(step())

    @classmethod
    def discard(cls, client: AsyncPlimsoll, loop: asyncio.AbstractEventLoop) -> None:
        """Does not wait, since the garbage collector may call this on the loop's own thread."""
        if loop is cls._loop:
            loop.call_soon_threadsafe(lambda: loop.create_task(client.close()))


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_Background.forget)


class Plimsoll:
    """A database. Threads may share it, and it keeps working in a forked child.

    `nodes` are addresses like `http://127.0.0.1:7480`. `authority` is the certificate file to trust
    for HTTPS, and `deadline` is how many seconds a call keeps trying.
    """

    def __init__(
        self,
        *nodes: str,
        token: str | None = None,
        authority: str | os.PathLike[str] | None = None,
        deadline: float = 10.0,
    ) -> None:
        self._new = partial(
            AsyncPlimsoll,
            *nodes,
            token=token,
            authority=authority,
            deadline=deadline,
        )
        self._attach()

    def _attach(self) -> None:
        client, loop = self._new(), _Background.loop()
        self._attached = client, loop
        # Listeners may block and call the client, so they cannot run on the event loop.
        self._listeners = ThreadPoolExecutor(1, thread_name_prefix="plimsoll-listeners")
        weakref.finalize(self, _Background.discard, client, loop).atexit = False

    @property
    def _client(self) -> AsyncPlimsoll:
        # A forked child must not use its parent's connections.
        if self._attached[1] is not _Background.loop():
            self._attach()
        return self._attached[0]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends the subscriptions, and closes the connections. Without subscriptions, that also
        happens when the client is garbage collected.
        """
        _Background.run(self._client.close())

    def call(self, thunk: str, arguments: object, id: str | None = None) -> Any:
        """Runs a thunk, such as `bank.transfer` or `bank.transfer@2`, and returns its output."""
        return _Background.call(self._client.call(thunk, arguments, id))

    def operations(self, *operations: Mapping[str, object], id: str | None = None) -> list[Any]:
        """Atomically runs operations like `{"add": {"key": "n", "number": 1}}`. Returns results."""
        return _Background.call(self._client.operations(*operations, id=id))

    def put(self, key: Data, value: Data, id: str | None = None) -> str:
        """Writes a value, and returns the transaction's timestamp."""
        return _Background.call(self._client.put(key, value, id))

    def put_row(self, table: str, key: object, row: object, id: str | None = None) -> str:
        """Writes a whole row with its index entries, and returns the transaction's timestamp."""
        return _Background.call(self._client.put_row(table, key, row, id))

    def update_row(
        self, table: str, key: object, fields: Mapping[str, object], id: str | None = None
    ) -> str:
        """Replaces these fields of a row, and returns the transaction's timestamp."""
        return _Background.call(self._client.update_row(table, key, fields, id))

    def delete(self, key: Data, id: str | None = None) -> bool:
        """Deletes a key, and returns whether it existed."""
        return _Background.call(self._client.delete(key, id))

    def get(self, key: Data, mode: str = "strict") -> bytes | None:
        """Returns the value of a key, or None."""
        return _Background.call(self._client.get(key, mode))

    def scan(
        self,
        prefix: Any = "",
        mode: str = "strict",
        *,
        table: str | None = None,
        index: str | None = None,
        starting_with: str | None = None,
        start: Any = None,
        end: Any = None,
        reverse: bool = False,
    ) -> Generator[tuple[Any, Any], None, None]:
        """Yields the keys and values with a prefix, or from `start` and below `end`, in order and
        from one snapshot. Each is a `str` if it is UTF-8, and `bytes` otherwise.

        With `table` they are typed, and a bound lists the first parts of a key of it or of `index`.
        `starting_with` is the start of the string that follows the prefix in such a key.
        """
        span = _span(prefix, table, index, starting_with, start, end, reverse)
        for page in _Background.iterate(self._client._pages(span, mode)):
            yield from page

    def watch(
        self, prefix: Data = "", after: str | None = None
    ) -> Generator[tuple[str, list[Change]], None, None]:
        """Yields a cursor and a batch of changes to keys with a prefix, without end.

        It starts behind `after`, a cursor or a timestamp, or else before this call returns.
        """
        client = self._client

        async def start() -> AsyncGenerator[tuple[str, list[Change]], None]:
            changes = client.watch(prefix, after)
            await client._await_watches()
            return changes

        return self._iterate(_Background.run(start()))

    def _iterate(self, items: AsyncGenerator[_T, None]) -> Generator[_T, None, None]:
        # As a method, this keeps the client from being collected and closed meanwhile.
        yield from _Background.iterate(items)

    def consume(self, feed: str, mark: str | None) -> Generator[FeedBatch[Any, Any], None, None]:
        """Yields the batches of a feed after the one with this mark, without end.

        It outlasts outages once it has begun. Status 409 means that another consumer has the feed.
        """
        for batch in _Background.iterate(self._client.consume(feed, mark)):
            yield FeedBatch(**vars(batch))

    def query(self, name: str, arguments: object = None, mode: str = "strict") -> Any:
        """Runs a query function, and returns its output."""
        return _Background.call(self._client.query(name, arguments, mode))

    def live(self, name: str, arguments: object = None) -> Generator[Any, None, None]:
        """Yields the output of a query function, and again whenever it changes, without end."""
        yield from _Background.iterate(self._client.live(name, arguments))

    def subscribe(
        self, name: str, arguments: object, listener: Callable[[Update], object]
    ) -> Callable[[], None]:
        """Calls `listener` with the result of a query function, and again whenever that changes or
        the connection is lost or restored. Returns a function that stops it.

        It outlasts aborts and outages, and ends only with an error that would repeat, such as a
        refused token or wrong arguments. The listeners of a client take turns on one thread, and
        skip updates while that is busy.
        """
        _check_listener(listener)
        client, loop = self._client, _Background.loop()
        lock, stopped = threading.Lock(), threading.Event()
        waiting: list[Update] = []

        def tell() -> None:
            with lock:
                update = waiting.pop()
            if not stopped.is_set() and not subscription.is_closed:
                _tell(listener, update)

        def notify() -> None:
            with lock:
                is_due, waiting[:] = bool(waiting), [subscription.update]
            if not is_due:
                with suppress(RuntimeError):  # The interpreter is exiting.
                    self._listeners.submit(tell)

        async def start() -> Callable[[], None]:
            return client._serve(subscription)

        subscription = _Subscription(name, arguments, notify)
        remove = _Background.run(start())

        def stop() -> None:
            stopped.set()
            loop.call_soon_threadsafe(remove)

        return stop

    def next_id(self) -> str:
        """Like `new_id`, from the cluster's time, which is known from the first response on."""
        return self._client.next_id()

    def status(self, id: str) -> Outcome:
        """Returns what one node knows of a transaction. After `none`, it may still take effect."""
        return _Background.call(self._client.status(id))

    def resolve(self, id: str) -> Outcome:
        """Returns a transaction's outcome. One that has none yet is cancelled for good."""
        return _Background.call(self._client.resolve(id))
