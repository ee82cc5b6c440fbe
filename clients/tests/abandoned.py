"""Whenever a request is given up, its connection to a mock node must end: `abandoned.py CASE`.

Each case is tried after every number of turns of the event loop, and without the cycle collector,
which an idle program may not run for hours.
"""

import asyncio
import gc
import sys
import time
from contextlib import suppress

from plimsoll import AsyncPlimsoll

HEAD = b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n"
RESULT = b'id: 1\ndata: {"subscription": 0, "output": 1, "changes": []}\n\n'
END = b'event: end\ndata: {"status": 403, "reason": "revoked"}\n\n'
# Far more than it takes from a new connection to its first event.
TURNS = 80


class Node:
    def __init__(self, head_end):
        self.head_end = head_end
        self.streams, self.may_answer = [], asyncio.Event()
        self.may_answer.set()
        self.has_answer = True

    async def serve(self, reader, writer):
        with suppress(OSError, EOFError):
            await reader.readuntil(self.head_end)
            self.streams.append(writer)
            await self.may_answer.wait()
            if self.has_answer:
                writer.write(HEAD + RESULT)
            await reader.read()
        writer.close()


async def take(turns):
    for _ in range(turns):
        await asyncio.sleep(0)


async def until(condition, what):
    end = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end, what
        await asyncio.sleep(0.001)


async def stopped(db, node, turns):
    stop = db.subscribe("show", {}, lambda _: None)
    await take(turns)
    stop()


async def hedged(db, node, turns):
    node.may_answer.clear()
    stop = db.subscribe("show", {}, lambda _: None)
    await until(lambda: len(node.streams) >= 2, "a second attempt")
    node.may_answer.set()
    await take(turns // 5)
    stop()


async def ended(db, node, turns):
    connected = asyncio.Event()
    stop = db.subscribe("show", {}, lambda _: connected.set())
    await connected.wait()
    for stream in node.streams:
        stream.write(END)
    await take(turns)
    stop()


async def cancelled(db, node, turns):
    async def first():
        watch = db.watch()
        await watch.__anext__()
        await watch.aclose()

    task = asyncio.ensure_future(first())
    await take(turns)
    task.cancel()
    return task  # Its traceback keeps the watch alive.


async def unused(db, node, turns):
    watch = db.watch()
    await take(turns)
    await watch.aclose()


async def closed(db, node, turns):
    async def follow():
        with suppress(RuntimeError):
            async for _ in db.watch(after="0"):
                pass

    task = asyncio.ensure_future(follow())
    await take(turns)
    await db.close()
    await task


async def interrupted(db, node, turns):
    task = asyncio.ensure_future(db.watch(after="0").__anext__())
    await take(4)  # It has begun to connect.
    await db.close()
    await take(turns)
    task.cancel()
    with suppress(asyncio.CancelledError, RuntimeError):
        await task


async def large(db, node, turns):
    task = asyncio.ensure_future(db.put("key", "x" * 20_000))
    await take(turns)
    task.cancel()


async def handshake(db, node, turns):
    node.has_answer = False
    await stopped(db, node, turns)


async def main(case):
    errors, reached = [], []
    # The node takes the first byte of a TLS handshake for a request.
    scheme, head_end = ("https", b"\x16") if case is handshake else ("http", b"\r\n\r\n")
    asyncio.get_running_loop().set_exception_handler(lambda _, error: errors.append(error))
    for turns in range(0, TURNS, 5 if case is hedged else 1):
        node = Node(head_end)
        server = await asyncio.start_server(node.serve, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        db = AsyncPlimsoll(f"{scheme}://127.0.0.1:{port}", deadline=90)
        _kept = await case(db, node, turns)
        await take(TURNS)
        # The node has a task for each connection.
        await until(lambda: len(asyncio.all_tasks()) == 1, f"a stream is open after {turns} turns")
        await db.close()
        server.close()
        reached.append(bool(node.streams))
    assert 2 * sum(reached) > len(reached), "most tries did not reach the node"
    assert not errors, errors


gc.disable()
asyncio.run(main(globals()[sys.argv[1]]))
