"""Runs the suite's jobs on the Python client: `driver.py sync` or `driver.py async`.

Each line of input is a list of jobs, which run at once, and is answered by a line. A job makes a
client and runs its calls in order. `{"$bytes": HEX}` and `{"$int": DIGITS}` stand for what JSON
lacks. A watch takes the number of changes to collect as its last argument, and a live query
the calls to make, one after each result, where `[]` is none. A scan may end with keyword arguments.

`subscribe` takes a label first. `until` waits for an update of that label with the given fields,
which ends the list of updates that it returns, and `stop` ends the subscription. `skew` sets the
process's clock so many seconds ahead. `meet` takes a node and a key, which it writes there, and
waits until the test has deleted it. `late` makes a watch of a key, writes that key, and only then
takes the watch's first changes.
"""

import asyncio
import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from plimsoll import AsyncPlimsoll, Failed, Plimsoll


def decode(item):
    if "$bytes" in item:
        return bytes.fromhex(item["$bytes"])
    return int(item["$int"]) if "$int" in item else item


def failure(error):
    said = {"error": type(error).__name__, "message": str(error)}
    if isinstance(error, Failed):
        said.update(status=error.status, answer=error.answer, id=getattr(error, "id", None))
        said.update(detail=getattr(error, "detail", None))
    return said


TIME_NS = time.time_ns
# The updates of each label that `until` has not returned, and the function that stops them.
UPDATES, STOPS = {}, {}


def subscribe(db, label, name, arguments):
    def note(update):
        error = update.error and type(update.error).__name__
        said = {"output": update.output, "error": error, "connected": update.is_connected}
        UPDATES[label].append({**said, "status": update.error and update.error.status})

    UPDATES[label] = []
    STOPS[label] = db.subscribe(name, arguments, note)


def seen(label, fields):
    updates = UPDATES[label]
    count = next((n for n, each in enumerate(updates, 1) if fields.items() <= each.items()), 0)
    return [updates.pop(0) for _ in range(count)]


def meet(node, key):
    with Plimsoll(node, deadline=90) as direct:
        direct.put(key, "waiting")
        while direct.get(key):
            time.sleep(0.02)


def late(db, key):
    watch = db.watch(key)
    db.put(key, "late")
    return next(watch)[1]


async def late_async(db, key):
    watch = db.watch(key)
    await db.put(key, "late")
    return (await watch.__anext__())[1]


def invoke(db, method, arguments):
    if method == "subscribe":
        return subscribe(db, *arguments)
    if method == "stop":
        return STOPS[arguments[0]]()
    if method == "meet":
        return meet(*arguments) if isinstance(db, Plimsoll) else asyncio.to_thread(meet, *arguments)
    if method == "late":
        return (late if isinstance(db, Plimsoll) else late_async)(db, *arguments)
    if method == "skew":
        time.time_ns = lambda: TIME_NS() + arguments[0] * 10**9
        return None
    if method == "until":
        return seen(*arguments)
    if method == "operations":
        return db.operations(*arguments[0], id=(arguments[1:] or [None])[0])
    if method == "scan" and len(arguments) == 2 and isinstance(arguments[1], dict):
        return db.scan(arguments[0], **arguments[1])
    return getattr(db, method)(*(arguments[:-1] if method in ("watch", "live") else arguments))


def run_sync(job):
    results = []
    with Plimsoll(*job["nodes"], **job["options"]) as db:
        for method, *arguments in job["calls"]:
            try:
                value = invoke(db, method, arguments)
                if method == "scan":
                    value = list(value)
                elif method == "until":
                    while not value:
                        time.sleep(0.005)
                        value = seen(*arguments)
                elif method == "live":
                    outputs, value = value, [next(value)]
                    for call in arguments[-1]:
                        if call:
                            db.call(*call)
                        value.append(next(outputs))
                elif method == "watch":
                    batches, value = value, []
                    for cursor, changes in batches:
                        value += [{**change, "cursor": cursor} for change in changes]
                        if len(value) >= arguments[-1]:
                            break
                results.append({"value": value})
            except Exception as error:  # noqa: BLE001
                results.append(failure(error))
    return results


async def run_async(job):
    results = []
    async with AsyncPlimsoll(*job["nodes"], **job["options"]) as db:
        for method, *arguments in job["calls"]:
            try:
                value = invoke(db, method, arguments)
                if method == "scan":
                    value = [entry async for entry in value]
                elif method == "until":
                    while not value:
                        await asyncio.sleep(0.005)
                        value = seen(*arguments)
                elif method == "live":
                    outputs, value = value, [await value.__anext__()]
                    for call in arguments[-1]:
                        if call:
                            await db.call(*call)
                        value.append(await outputs.__anext__())
                    await outputs.aclose()
                elif method == "watch":
                    batches, value = value, []
                    async for cursor, changes in batches:
                        value += [{**change, "cursor": cursor} for change in changes]
                        if len(value) >= arguments[-1]:
                            break
                elif asyncio.iscoroutine(value):
                    value = await value
                results.append({"value": value})
            except Exception as error:  # noqa: BLE001
                results.append(failure(error))
    return results


async def run_all(jobs):
    return await asyncio.gather(*map(run_async, jobs))


for line in sys.stdin:
    jobs = json.loads(line, object_hook=decode)
    if sys.argv[1] == "async":
        answers = asyncio.run(run_all(jobs))
    else:
        with ThreadPoolExecutor(len(jobs)) as pool:
            answers = list(pool.map(run_sync, jobs))
    print(json.dumps(answers, default=lambda data: {"$bytes": data.hex()}), flush=True)
