"""A stopped subscription must not keep a newcomer out of a mock node that is at its limit."""

import asyncio
import json
import re
from contextlib import suppress

from plimsoll import AsyncPlimsoll

LIMIT = 400
# How many subscriptions each open stream holds.
HELD: dict[asyncio.StreamWriter, int] = {}


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError, EOFError):
        [length] = re.findall(rb"(?i)content-length: (\d+)", await reader.readuntil(b"\r\n\r\n"))
        count = len(json.loads(await reader.readexactly(int(length)))["subscriptions"])
        HELD[writer] = min(count, LIMIT - sum(HELD.values()))
        writer.write(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n")
        for n in range(count):
            said = {"output": 1} if n < HELD[writer] else {"status": 503, "reason": "full"}
            writer.write(f"data: {json.dumps({'subscription': n, **said})}\n\n".encode())
        while not reader.at_eof():
            writer.write(b"data: {}\n\n")
            with suppress(asyncio.TimeoutError):
                await asyncio.wait_for(reader.read(), 1)
    HELD.pop(writer, None)
    writer.close()


async def main() -> None:
    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with AsyncPlimsoll(f"127.0.0.1:{server.sockets[0].getsockname()[1]}", deadline=90) as db:
        iterators = [db.live("show") for _ in range(LIMIT)]
        await asyncio.gather(*(each.__anext__() for each in iterators))
        await iterators[0].aclose()
        assert await db.live("show").__anext__() == 1


asyncio.run(main())
