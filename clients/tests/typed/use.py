"""Uses the generated clients. `mypy --strict` fails unless each ignored line has an error."""

import asyncio
import sys
from typing import Any

from api import AsyncClient, Body, Client, Post
from plimsoll import Aborted, Failed, Update


def right(db: Client) -> None:
    body: Body = {"Quote": {"of": 'it\'s "gone"\n\\ */ é'}}
    post: Post = db.call("forum.publish", {"room": "py", "from": "ann", "body": body})
    db.call("forum.publish", {"room": "py", "from": "bob", "body": post["body"]})
    assert (post["number"] + 1, post["ip"].count("."), post["votes"]["5"]) == (2, 3, 1)
    db.call('forum."fill"', {"key": b"\xfe", "quarters": 1})

    wide = db.call("forum.double", {"number": 10**20})
    assert int(db.call("forum.double@2", {"number": wide})) == 4 * 10**20

    first = db.query("forum.history", {"room": "py", "size": 1})
    second = db.query("forum.history", {"room": "py", "size": 1, "after": first["next"]})
    assert [row["from"] for _, row in second["rows"]] == ["bob"]
    assert next(db.live("forum.title")).upper() == "FORUM"
    db.subscribe("forum.title", {}, lambda update: update.output and update.output.upper())()

    key, row = next(db.scan(["py"], table="posts"))
    assert (key[1], sum(row["ip"]), dict(row["votes"])) == (1, 128, {5: 1})
    assert next(db.scan(["bob", "py"], table="posts", index="posts.by-from"))[1]["number"] == 2

    row["room"] = "py/.."
    db.put_row("posts", ("py/..", 1), row)
    db.update_row("posts", ("py/..", 1), {"from": "cy"})
    written = next(db.scan(["cy", "py/.."], table="posts", index="posts.by-from"))[1]
    assert dict(written) == {**row, "from": "cy"}
    count = next(db.scan(["py"], table="counts"))[1]
    db.put_row("counts", "copy", count)
    assert next(db.scan(["copy"], table="counts"))[1] == count

    try:
        db.call("forum.publish", {"room": "py", "from": "ann", "body": {"Text": "far too long"}})
    except Aborted as error:
        refusal = db.refusal("forum.publish", error)
    assert isinstance(refusal, dict) and "TooLong" in refusal and refusal["TooLong"]["most"] == 10

    misspelt: Any = {"room": "py", "size": 1, "aftr": first["next"]}
    try:
        db.query("forum.history", misspelt)
    except Failed as error:
        status = error.status
    assert status == 400


def consume(db: Client) -> None:
    db.call("forum.pin", {"ids": [1, 2], "text": "py", "seconds": 9999})
    feed = db.consume("board", None)
    first = next(feed)
    assert first.starts_over and first.follows(None)
    assert [(key + 1, row["text"]) for key, row in first.rows] == [(2, "py"), (3, "py")]
    first.acknowledge()
    db.call("forum.pin", {"ids": [1], "seconds": 0})
    second = next(db.consume("board", first.mark))
    assert (second.rows, second.deleted, second.starts_over) == ([], [1], False)
    assert second.follows(first.mark) and not first.follows(second.mark)
    second.acknowledge()
    try:
        next(feed)
    except Failed as error:
        status = error.status
    assert status == 409


async def right_with_asyncio(node: str) -> None:
    async with AsyncClient(node, deadline=90) as db:
        assert await db.call("forum.double@1", {"small": 2}) + 1 == 5
        assert [row.hex()[:2] async for _, row in db.scan(["py"], table="counts")] == ["02"]
        batch = await db.consume("board", None).__anext__()
        assert [row["id"] for _, row in batch.rows] == [2]
        await batch.acknowledge()


def untyped(update: Update) -> None:
    update.output.anything()


async def wrong(db: Client, other: AsyncClient, error: Failed) -> None:
    db.call("forum.duble", {"number": 1})  # type: ignore
    db.call("forum.title", {})  # type: ignore
    db.call("forum.double", {"small": 1})  # type: ignore
    db.call("forum.publish", {"room": "py", "from": "ann", "body": {"Text": 1}})  # type: ignore
    db.query("forum.history")  # type: ignore
    db.query("forum.history", {"room": "py", "size": 1, "aftr": None})  # type: ignore
    db.query("forum.history", {"room": "py", "size": 1})["next"].upper()  # type: ignore
    (await other.call("forum.double@1", {"small": 1})).upper()  # type: ignore
    db.subscribe("forum.title", {}, lambda update: update.output.rows)  # type: ignore
    db.scan(table="post")  # type: ignore
    db.scan(table="posts", index="posts.to")  # type: ignore
    next(db.scan(table="posts"))[1]["to"]  # type: ignore
    db.put_row("notices", 1, {"id": 1})  # type: ignore
    db.update_row("notices", 1, {"txt": ""})  # type: ignore
    db.consume("bored", None)  # type: ignore
    next(db.consume("board", None)).rows[0][1]["title"]  # type: ignore
    assert db.refusal("forum.publish", error) == 7  # type: ignore


right(Client(sys.argv[1], deadline=90))
consume(Client(sys.argv[1], deadline=90))
asyncio.run(right_with_asyncio(sys.argv[1]))
