"""The Python client's part of `clients`: clients.py ORIGIN..."""

import asyncio
import http.client
import statistics
import sys
import time
from collections.abc import Callable

from plimsoll import AsyncPlimsoll, Plimsoll

CALLS = 320
AT_ONCE = 32
# As a multiple of the floor.
LIMIT = 2.5

Work = Callable[[], object]


def microseconds(work: Work) -> float:
    began = time.process_time()
    work()
    return (time.process_time() - began) * 1e6 / CALLS


def repeated(call: Work) -> Work:
    return lambda: [call() for _ in range(CALLS)]


def times_floor(name: str, ours: Work, floor: Work) -> float:
    _warm_up, *turns = [(microseconds(ours), microseconds(floor)) for _ in range(4)]
    own = statistics.median(turn[0] for turn in turns)
    least = statistics.median(turn[1] for turn in turns)
    print(f"python.{name} {own:.0f} {least:.0f} {own / least:.2f}", flush=True)
    return own / least


async def get_together(db: AsyncPlimsoll) -> None:
    async def get_some() -> None:
        assert {await db.get("key") for _ in range(CALLS // AT_ONCE)} == {b"value"}

    await asyncio.gather(*[get_some() for _ in range(AT_ONCE)])


def main(origins: list[str]) -> None:
    kept = http.client.HTTPConnection(origins[0].removeprefix("http://"))

    def request(method: str, body: bytes | None = None) -> bytes:
        kept.request(method, "/v1/kv/key", body)
        return kept.getresponse().read()

    gets, puts = repeated(lambda: request("GET")), repeated(lambda: request("PUT", b"value"))
    with Plimsoll(*origins) as db:
        assert db.get("key") == request("GET") == b"value"
        ratios = [
            times_floor("get", repeated(lambda: db.get("key")), gets),
            times_floor("put", repeated(lambda: db.put("key", "value")), puts),
        ]
    with asyncio.Runner() as runner:
        other = AsyncPlimsoll(*origins)
        ratios.append(times_floor(f"get_{AT_ONCE}", lambda: runner.run(get_together(other)), gets))
        runner.run(other.__aexit__(None, None, None))
    if max(ratios) > LIMIT:
        sys.exit(f"a call of the Python client costs more than {LIMIT} times the floor")


if __name__ == "__main__":
    main(sys.argv[1:])
