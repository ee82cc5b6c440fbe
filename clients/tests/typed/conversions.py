"""Uses the clients of `generate python`."""

import asyncio
import json
import math
import queue
import sys
from datetime import date, datetime, time, timezone
from decimal import Decimal

from plimsoll import Aborted
from sensors import AsyncClient, Bill, Client, Sensor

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


def check_dates_and_decimals(db: Client) -> None:
    bill: Bill = {
        "sent": datetime(2022, 6, 1, 12, tzinfo=timezone.utc),
        "payer": "SMITH",
        "due": (date(2022, 7, 1), time(8, 30, 0, 500_000)),
        "amount": Decimal("12345678901234567.89"),
    }
    charged = db.call("sensors.charge", {"bill": bill, "fee": Decimal("1E-2")})
    assert charged["amount"] == Decimal("12345678901234567.90") and charged["sent"] == bill["sent"]
    assert tuple(charged["due"] or ()) == bill["due"]
    # The key has a nanosecond, which must find the row again.
    [(key, row)] = db.scan(table="bills", index="bills.by-payer", starting_with="SM")
    assert [key.year, row["amount"]] == [2022, charged["amount"]]
    assert list(db.scan([key], table="bills")) == [(key, row)]
    assert not list(db.scan(table="bills", index="bills.by-payer", starting_with="SN"))

    [(payer, total)] = db.scan(table="bills.amount-by-payer")
    assert (payer, total["count"], total["sum"]) == ("SMITH", 1, charged["amount"])


def wrong(db: Client) -> None:
    db.put_row("bills.amount-by-payer", "SMITH", {"count": 0, "sum": Decimal(0)})  # type: ignore


async def check_with_asyncio(node: str) -> None:
    async with AsyncClient(node, deadline=90) as db:
        same(await db.call("sensors.mount", {"id": IDS[1]}), sensor(IDS[1], math.nan))
        same([entry async for entry in db.scan(table="sensors")], ROWS)
        assert math.isnan(await db.query("sensors.mean"))
        means = db.live("sensors.mean")
        assert math.isnan(await means.__anext__())
        await means.aclose()


check(Client(sys.argv[1], deadline=90))
check_dates_and_decimals(Client(sys.argv[1], deadline=90))
asyncio.run(check_with_asyncio(sys.argv[1]))
