"""Keeps a SQLite copy of the forum's notices: `sink.py FILE NODE...`. It also logs what it reads."""

import sqlite3
import sys

from plimsoll import Plimsoll

sink = sqlite3.connect(sys.argv[1], timeout=90)
(mark,) = sink.execute("select mark from place").fetchone()
for batch in Plimsoll(*sys.argv[2:], deadline=90).consume("board", mark):
    with sink:
        sink.execute("begin immediate")
        assert batch.follows(*sink.execute("select mark from place").fetchone())
        if batch.starts_over:
            sink.execute("delete from notices")
        written = [(key, row["text"]) for key, row in batch.rows]
        deleted = [(key,) for key in batch.deleted]
        sink.executemany("replace into notices values (?, ?)", written)
        sink.executemany("delete from notices where id = ?", deleted)
        sink.executemany("insert into log values (?)", [row[:1] for row in written + deleted])
        sink.execute("update place set mark = ?", [batch.mark])
    batch.acknowledge()
