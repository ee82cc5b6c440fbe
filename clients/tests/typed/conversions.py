"""Uses the clients of `generate python`."""

import asyncio
import json
import math
import queue
import sys

from plimsoll import Aborted
from sensors import AsyncClient, Client, Sensor

# The stored bytes of the first are valid UTF-8, so a node shows them as text.
IDS = "41414141-4141-4141-4141-414141414141", "ff98f0c0-0000-7000-8000-000000000000"


def same(found: object, expected: object) -> None:
    """Unlike `==`, it takes NaN for NaN."""
    assert json.dumps(found, sort_keys=True) == json.dumps(expected, sort_keys=True), found


def sensor(id: str, last: float) -> Sensor:
    return {
        "id": id,
        "post": {"Above": (id, {"Pole": {"height": math.nan}})},
        "readings": [1.5, math.nan, last],
        "limit": None,
    }


ROWS = [(id, sensor(id, -math.inf)) for id in IDS]


def check(db: Client) -> None:
    for id in IDS:
        same(db.call("sensors.mount", {"id": id}), sensor(id, math.nan))
    same(list(db.scan(table="sensors")), ROWS)
    assert all(key.upper() == row["id"].upper() for key, row in db.scan(table="sensors"))
    try:
        db.call("sensors.mount", {"id": IDS[1]})
    except Aborted as error:
        refusal = db.refusal("sensors.mount", error)
    same(refusal, {"Twice": IDS[1]})

    assert math.isnan(db.query("sensors.mean")) and math.isnan(next(db.live("sensors.mean")))
    outputs: queue.Queue[object] = queue.Queue()
    stop = db.subscribe("sensors.mean", {}, lambda update: outputs.put(update.output))
    same(outputs.get(), math.nan)
    stop()

    feed = db.consume("mounted", None)
    first = next(feed)
    same(first.rows, ROWS)
    first.acknowledge()
    db.call("sensors.unmount", {"id": IDS[1]})
    same(next(feed).deleted, [IDS[1]])


async def check_with_asyncio(node: str) -> None:
    async with AsyncClient(node, deadline=90) as db:
        same(await db.call("sensors.mount", {"id": IDS[1]}), sensor(IDS[1], math.nan))
        same([entry async for entry in db.scan(table="sensors")], ROWS)
        assert math.isnan(await db.query("sensors.mean"))
        means = db.live("sensors.mean")
        assert math.isnan(await means.__anext__())
        await means.aclose()


check(Client(sys.argv[1], deadline=90))
asyncio.run(check_with_asyncio(sys.argv[1]))
