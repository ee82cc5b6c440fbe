"""The asynchronous Python client reads a response however a gateway frames it and splits it."""

from __future__ import annotations

import asyncio
import importlib.util
import sys

import pytest
from conftest import CLIENTS

HEAD = b"HTTP/1.1 200 OK\r\nplimsoll-at: 1\r\n"
VALUE = b"one\r\n\r\ntwo"
CHUNKS = b"7\r\none\r\n\r\n\r\n3\r\ntwo\r\n0\r\n"
SIZED = HEAD + b"content-length: 10\r\n\r\n" + VALUE
CHUNKED = HEAD + b"transfer-encoding: chunked\r\n\r\n" + CHUNKS + b"\r\n"
UNTIL_CLOSE = HEAD + b"\r\n" + VALUE


@pytest.fixture(scope="module")
def plimsoll():
    spec = importlib.util.spec_from_file_location("framed", CLIENTS / "python" / "plimsoll.py")
    module = sys.modules["framed"] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


async def get_twice(plimsoll, response, piece, closes, deadline=60):
    """Returns the values, and how many connections have been made for them."""
    connections = []

    async def serve(reader, writer):
        connections.append(writer)
        while not writer.is_closing() and await reader.read(4096):
            for start in range(0, len(response), piece):
                writer.write(response[start : start + piece])
                await asyncio.sleep(0)
            if closes:
                writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    node = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    try:
        async with plimsoll.AsyncPlimsoll(node, deadline=deadline) as db:
            # A second attempt on a busy machine would make another connection.
            db._nodes._hedge = lambda _: deadline
            return [await db.get("key"), await db.get("key")], len(connections)
    finally:
        server.close()
        for writer in connections:
            writer.close()


@pytest.mark.parametrize("piece", [1, 1000])
def test_a_response_is_whole_and_its_connection_is_kept_if_it_can_be(plimsoll, piece):
    with_trailer = CHUNKED[:-2] + b"trailer: 1\r\n\r\n"
    for response, connections in [
        (SIZED, 1),
        (CHUNKED, 1),
        (with_trailer, 1),
        (UNTIL_CLOSE, 2),
        (SIZED.replace(HEAD, HEAD + b"connection: close\r\n"), 2),
    ]:
        found = asyncio.run(get_twice(plimsoll, response, piece, closes=connections > 1))
        assert found == ([VALUE] * 2, connections), response


def test_bytes_behind_a_response_are_not_taken_for_the_next_one(plimsoll):
    other = SIZED.replace(b"one", b"six")
    assert asyncio.run(get_twice(plimsoll, SIZED + other, 1000, closes=False)) == ([VALUE] * 2, 2)


@pytest.mark.parametrize("response", [HEAD, SIZED[:-1], CHUNKED[: CHUNKED.index(b"3\r\n")], b"?"])
def test_a_response_that_is_cut_short_is_no_value(plimsoll, response):
    with pytest.raises(plimsoll.Failed, match="no node answers"):
        asyncio.run(get_twice(plimsoll, response, 1000, closes=True, deadline=0.2))
