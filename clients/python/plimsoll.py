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
import json
import os
import random
import ssl
import threading
import time
import uuid
import weakref
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Generator, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, TypedDict, TypeVar, Union
from urllib.parse import quote, urlencode

import httpx
from httpx_sse import ServerSentEvent, aconnect_sse

if TYPE_CHECKING:
    from typing_extensions import Self

__all__ = [
    "Aborted",
    "AsyncPlimsoll",
    "Change",
    "Data",
    "Failed",
    "Hex",
    "Outcome",
    "Plimsoll",
    "Unknown",
    "new_id",
    "to_bytes",
]

# The shortest wait, in seconds, before a request also goes to the next node.
_HEDGE_MIN = 0.2
# The first and the longest pause before a node that has failed is asked again.
_BACKOFF_MIN, _BACKOFF_MAX = 0.02, 0.25
# A node sends a watch an event every five seconds, so a longer silence means that it hangs.
_SILENCE_MAX = 7.0
# How many ids with an unknown outcome a client remembers.
_DOUBTS_MAX = 10_000

_T = TypeVar("_T")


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


def new_id() -> str:
    """Returns a new transaction id, a UUID of version 7."""
    bits = time.time_ns() // 1_000_000 << 80 | int.from_bytes(os.urandom(10), "big")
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


def _as_hex(value: object) -> Hex:
    if isinstance(value, (bytes, bytearray, memoryview)):
        return {"hex": value.hex()}
    raise TypeError(f"{type(value).__name__} has no form in JSON")


def _json(value: object) -> bytes:
    return json.dumps(value, default=_as_hex).encode()


def _query_path(route: str, name: str, arguments: object, **more: str) -> str:
    given = {} if arguments is None else {"args": _json(arguments).decode()}
    return f"/v1/{route}/{quote(name, safe='')}?{urlencode({**given, **more})}"


def _span(
    prefix: Any, table: str | None, index: str | None, start: Any, end: Any, reverse: bool
) -> dict[str, str]:
    """The parameters of a scan. In a table, a bound is the first parts of a key."""
    bounds = {"prefix": None if prefix in ("", [], ()) else prefix, "from": start, "to": end}
    names = {"table": table, "index": index, "reverse": "true" if reverse else None}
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


def _origin(node: str) -> str:
    with suppress(httpx.InvalidURL):
        url = httpx.URL(node if "://" in node else "http://" + node)
        if url.scheme in ("http", "https") and url.host and (url.port or 0) < 65_536:
            return f"{url.scheme}://{url.netloc.decode()}"
    raise ValueError(f"{node!r} is not a node's address; give one like http://127.0.0.1:7480")


def _object(response: httpx.Response) -> dict[str, Any] | None:
    with suppress(ValueError):
        if isinstance(answer := json.loads(response.content), dict):
            return answer
    return None


def _failure(response: httpx.Response) -> Failed:
    # A gateway answers in its own format.
    answer = _object(response) or {
        "reason": f"HTTP {response.status_code}: {response.text[:200]!r}"
    }
    return Failed(response.status_code, answer)


def _expect(response: httpx.Response, field: str) -> dict[str, Any]:
    """Returns the JSON of a successful response, which must have this field."""
    if not response.is_success:
        raise _failure(response)
    answer = _object(response)
    if answer is None or field not in answer:
        raise Failed(None, {"reason": f"invalid response from {response.url.netloc.decode()}"})
    return answer


def _is_final(failed: Failed) -> bool:
    """Whether another attempt would fail in the same way."""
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


def _unknown(id: str, cause: Failed) -> Unknown:
    reason = f"the outcome of {id} is unknown; resend it under this id, or resolve it: {cause}"
    return Unknown(cause.status, {"outcome": "unknown", "id": id, "reason": reason})


class _Nodes:
    """Races attempts at the nodes, beginning with the one that answered last.

    A slow attempt stays open while the next node is asked, so a short wait costs a slow
    transaction only a duplicate request, where a short timeout would never let it finish.
    """

    def __init__(self, origins: list[str], deadline: float) -> None:
        self._origins = origins
        self._deadline = deadline
        self._latencies = deque([0.0] * 16, maxlen=16)
        # The event loop holds tasks only weakly.
        self._abandoned: set[asyncio.Future[Any]] = set()

    def leave(self, node: str) -> None:
        """Makes this node the last one to be asked."""
        self._origins.sort(key=lambda origin: origin == node)

    def _hedge(self) -> float:
        # Follows the latency, lest a distant or busy cluster get every request several times.
        return max(_HEDGE_MIN, min(2 * sorted(self._latencies)[-4], self._deadline / 4))

    async def race(self, attempt: Callable[[str], Awaitable[_T]]) -> _T:
        """Returns the first result. Raises the first final failure, or the last at the deadline."""
        now = next_start = time.monotonic()
        end, hedge = now + self._deadline, self._hedge()
        due = dict.fromkeys(self._origins, now)
        backoff = dict.fromkeys(due, _BACKOFF_MIN)
        running: dict[asyncio.Future[_T], tuple[str, float]] = {}
        last = Failed(None, {"reason": f"no node answers within {self._deadline:g} s"})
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
                        first = self._origins.index(node)
                        self._origins = self._origins[first:] + self._origins[:first]
                        self._latencies.append(now - began)
                        return task.result()
                    if not isinstance(error, Exception):
                        raise error
                    reason = f"no node answers: {node}: {error!r}"
                    last = error if isinstance(error, Failed) else Failed(None, {"reason": reason})
                    next_start, due[node] = now, now + backoff[node] * random.uniform(0.5, 1)
                    backoff[node] = min(2 * backoff[node], _BACKOFF_MAX)
            raise last
        finally:
            for task in running:
                task.cancel()
                self._abandoned.add(task)
                task.add_done_callback(self._forget)

    def _forget(self, task: asyncio.Future[Any]) -> None:
        self._abandoned.discard(task)
        if not task.cancelled():
            task.exception()  # Otherwise asyncio logs it.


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
        self._doubts: dict[str, None] = {}
        self._http = httpx.AsyncClient(
            headers={"Authorization": "Bearer " + token.strip()} if token else {},
            verify=tls,
            timeout=deadline,
            # With a limit, attempts at a hung node would hold up those at the others.
            limits=httpx.Limits(max_connections=None, max_keepalive_connections=32),
            trust_env=False,
        )

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections."""
        await self._http.aclose()

    async def call(self, thunk: str, arguments: object, id: str | None = None) -> Any:
        """Runs a thunk, such as `bank.transfer` or `bank.transfer@2`, and returns its output."""
        path = "/v1/call/" + quote(thunk, safe="@")
        return (await self._submit("POST", path, _json(arguments), id)).get("output")

    async def operations(
        self, *operations: Mapping[str, object], id: str | None = None
    ) -> list[Any]:
        """Atomically runs operations like `{"add": {"key": "n", "number": 1}}`. Returns results."""
        answer = await self._submit("POST", "/v1/txn", _json({"operations": operations}), id)
        return list(answer["output"])

    async def put(self, key: Data, value: Data, id: str | None = None) -> str:
        """Writes a value, and returns the transaction's timestamp."""
        key, value = to_bytes(key), b"" if value is None else to_bytes(value)
        if key:
            answer = await self._submit("PUT", _key_path(key), value, id)
        else:  # The empty key has no path.
            body = _json({"operations": [{"put": {"key": key, "value": value}}]})
            answer = await self._submit("POST", "/v1/txn", body, id)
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
        path = _key_path(key) + "&" + urlencode({"mode": mode})

        async def attempt(node: str) -> bytes | None:
            response = await self._http.get(node + path)
            if response.is_success:
                return response.content
            # A gateway's 404 says nothing about the key.
            if response.status_code == 404 and "plimsoll-at" in response.headers:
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
        start: Any = None,
        end: Any = None,
        reverse: bool = False,
    ) -> AsyncGenerator[tuple[Any, Any], None]:
        """Yields the keys and values with a prefix, or from `start` and below `end`, in order and
        from one snapshot. Each is a `str` if it is UTF-8, and `bytes` otherwise.

        With `table` they are typed, and a bound lists the first parts of a key of it or of `index`.
        """
        span = _span(prefix, table, index, start, end, reverse)
        async for page in self._pages(span, mode):
            for entry in page:
                yield entry

    async def watch(
        self, prefix: Data = "", after: str | None = None
    ) -> AsyncGenerator[tuple[str, list[Change]], None]:
        """Yields a cursor and a batch of changes to keys with a prefix, without end.

        It starts behind `after`, a cursor or a timestamp, or else when the iteration starts.
        """
        query = {"hex": "true", "prefix": to_bytes(prefix).hex()}
        events = self._follow(
            lambda: "/v1/watch?" + urlencode({**query, "after": after} if after else query)
        )
        try:
            async for event in events:
                # The cursor moves only with a complete event, so a cut one is sent again.
                after = event.id or after
                if event.data and "changes" in (data := event.json()):
                    yield event.id, data["changes"]
        finally:
            await events.aclose()

    async def query(self, name: str, arguments: object = None, mode: str = "strict") -> Any:
        """Runs a query function, and returns its output."""
        path = _query_path("query", name, arguments, mode=mode)
        try:
            return (await self._fetch("GET", path, "output"))["output"]
        except Failed as failed:
            if failed.answer.get("outcome") == "aborted":
                raise Aborted(failed.status, failed.answer) from None
            raise

    async def live(self, name: str, arguments: object = None) -> AsyncGenerator[Any, None]:
        """Yields the output of a query function, and again whenever it changes, without end."""
        path, last = _query_path("live", name, arguments), b""
        events = self._follow(lambda: path)
        try:
            async for event in events:
                if not event.data:
                    continue
                if "output" not in (result := event.json()):
                    raise Aborted(409, result)
                # Each connection begins with the current result.
                if last != (last := _json(result["output"])):
                    yield result["output"]
        finally:
            await events.aclose()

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

    async def _race(self, attempt: Callable[[str], Awaitable[_T]]) -> _T:
        if self._http.is_closed:
            raise RuntimeError("the client is closed")
        return await self._nodes.race(attempt)

    async def _fetch(self, method: str, path: str, field: str) -> Any:
        async def attempt(node: str) -> dict[str, Any]:
            return _expect(await self._http.request(method, node + path), field)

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

    async def _events(self, url: str) -> AsyncGenerator[ServerSentEvent, None]:
        async with aconnect_sse(self._http, "GET", url, timeout=_SILENCE_MAX) as source:
            if not source.response.is_success:
                await source.response.aread()
                raise _failure(source.response)
            async for event in source.aiter_sse():
                yield event

    async def _follow(self, path: Callable[[], str]) -> AsyncGenerator[ServerSentEvent, None]:
        """Yields the events of one node after the other, each asked for what `path` says then."""

        async def attempt(
            node: str,
        ) -> tuple[str, ServerSentEvent, AsyncGenerator[ServerSentEvent, None]]:
            events = self._events(node + path())
            return node, await events.__anext__(), events

        while True:
            node, event, events = await self._race(attempt)
            try:
                while event.event != "end":
                    yield event
                    event = await events.__anext__()
                end = event.json()
                if _is_final(failed := Failed(end["status"], end)):
                    raise failed
            except (httpx.RequestError, OSError, StopAsyncIteration):
                pass
            finally:
                await events.aclose()
            self._nodes.leave(node)
            await asyncio.sleep(_BACKOFF_MIN)

    async def _submit(
        self, method: str, path: str, body: bytes | None, id: str | None
    ) -> dict[str, Any]:
        id = str(id or new_id())
        if not (id.isascii() and id.isprintable()):
            raise ValueError(f"{id!r} is not a transaction id; use new_id()")
        headers = {"Idempotency-Key": id}
        if method == "POST":
            headers["Content-Type"] = "application/json"
        # The attempts that may have arrived, and have not been refused.
        in_doubt: set[object] = set()
        is_over = False

        async def attempt(node: str) -> dict[str, Any]:
            async def trace(event: str, _: object) -> None:
                if event.endswith("send_request_headers.started"):
                    # Cancellation takes a while, and the caller may have been told "no effect".
                    if is_over:
                        raise asyncio.CancelledError
                    in_doubt.add(trace)

            response = await self._http.request(
                method, node + path, content=body, headers=headers, extensions={"trace": trace}
            )
            try:
                return _expect(response, "timestamp")
            except Failed as failed:
                if _had_no_effect(failed):
                    in_doubt.discard(trace)
                raise

        try:
            answer = await self._race(attempt)
        except Failed as failed:
            is_aborted = failed.answer.get("outcome") == "aborted" and _had_no_effect(failed)
            # An abort holds for every attempt, except that of an id from the future: nodes do not
            # record it, so another attempt may commit once their time has caught up.
            is_recorded = is_aborted and not str(failed).startswith(
                "the transaction id was created"
            )
            if is_recorded:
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
                    del self._doubts[next(iter(self._doubts))]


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
            AsyncPlimsoll, *nodes, token=token, authority=authority, deadline=deadline
        )
        self._attach()

    def _attach(self) -> None:
        client, loop = self._new(), _Background.loop()
        self._attached = client, loop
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
        """Closes the connections, which otherwise happens when the client is garbage collected."""
        _Background.run(self._client.close())

    def call(self, thunk: str, arguments: object, id: str | None = None) -> Any:
        """Runs a thunk, such as `bank.transfer` or `bank.transfer@2`, and returns its output."""
        return _Background.run(self._client.call(thunk, arguments, id))

    def operations(self, *operations: Mapping[str, object], id: str | None = None) -> list[Any]:
        """Atomically runs operations like `{"add": {"key": "n", "number": 1}}`. Returns results."""
        return _Background.run(self._client.operations(*operations, id=id))

    def put(self, key: Data, value: Data, id: str | None = None) -> str:
        """Writes a value, and returns the transaction's timestamp."""
        return _Background.run(self._client.put(key, value, id))

    def delete(self, key: Data, id: str | None = None) -> bool:
        """Deletes a key, and returns whether it existed."""
        return _Background.run(self._client.delete(key, id))

    def get(self, key: Data, mode: str = "strict") -> bytes | None:
        """Returns the value of a key, or None."""
        return _Background.run(self._client.get(key, mode))

    def scan(
        self,
        prefix: Any = "",
        mode: str = "strict",
        *,
        table: str | None = None,
        index: str | None = None,
        start: Any = None,
        end: Any = None,
        reverse: bool = False,
    ) -> Generator[tuple[Any, Any], None, None]:
        """Yields the keys and values with a prefix, or from `start` and below `end`, in order and
        from one snapshot. Each is a `str` if it is UTF-8, and `bytes` otherwise.

        With `table` they are typed, and a bound lists the first parts of a key of it or of `index`.
        """
        span = _span(prefix, table, index, start, end, reverse)
        for page in _Background.iterate(self._client._pages(span, mode)):
            yield from page

    def watch(
        self, prefix: Data = "", after: str | None = None
    ) -> Generator[tuple[str, list[Change]], None, None]:
        """Yields a cursor and a batch of changes to keys with a prefix, without end.

        It starts behind `after`, a cursor or a timestamp, or else when the iteration starts.
        """
        yield from _Background.iterate(self._client.watch(prefix, after))

    def query(self, name: str, arguments: object = None, mode: str = "strict") -> Any:
        """Runs a query function, and returns its output."""
        return _Background.run(self._client.query(name, arguments, mode))

    def live(self, name: str, arguments: object = None) -> Generator[Any, None, None]:
        """Yields the output of a query function, and again whenever it changes, without end."""
        yield from _Background.iterate(self._client.live(name, arguments))

    def status(self, id: str) -> Outcome:
        """Returns what one node knows of a transaction. After `none`, it may still take effect."""
        return _Background.run(self._client.status(id))

    def resolve(self, id: str) -> Outcome:
        """Returns a transaction's outcome. One that has none yet is cancelled for good."""
        return _Background.run(self._client.resolve(id))
