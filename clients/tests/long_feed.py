"""A consumer keeps a SQLite copy of a table with expiring rows, through kills, a deploy and its
rollback, an absence and a restore. `.ci/long feed_faults` runs it.
"""

import json
import os
import random
import sqlite3
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from cluster import TIMEOUT, Cluster, eventually, run
from plimsoll import Failed, Plimsoll

ROWS, A_DAY = 5_000, 86_400


class Sink:
    def __init__(self, path):
        self.path, self.sql = path, sqlite3.connect(path, timeout=TIMEOUT, isolation_level=None)
        self.sql.executescript("""
            pragma journal_mode = wal;
            create table notices (id primary key, text);
            create table log (id);
            create table place as select null as mark;
        """)

    @contextmanager
    def consuming(self, cluster):
        program = [sys.executable, "-B", Path(__file__).with_name("sink.py")]
        with subprocess.Popen([*program, self.path, *cluster.urls]) as process:
            try:
                yield
                assert process.poll() is None
            finally:
                process.kill()

    def log(self):
        return [id for (id,) in self.sql.execute("select id from log")]

    def generation(self):
        return self.sql.execute("select mark from place").fetchone()[0].split(".")[0]

    def progresses(self):
        before = len(self.log())
        eventually(lambda: len(self.log()) > before + 50, "the consumer goes on")

    def reaches(self, db):
        table = {id: row["text"] for id, row in db.scan(table="notices")}
        eventually(lambda: dict(self.sql.execute("select * from notices")) == table, "equal copies")
        return table


def pin(db, ids, text, seconds=A_DAY):
    db.call("forum.pin", {"ids": list(ids), "text": text, "seconds": seconds})


@contextmanager
def writers(db):
    done = threading.Event()

    def write(draw):
        while not done.wait(0.1):
            text = draw.choice([None, *[str(draw.random())] * 4])
            pin(db, draw.sample(range(ROWS), 3), text, draw.choice([1, 2, A_DAY, A_DAY]))

    with ThreadPoolExecutor(8) as pool:
        running = pool.map(write, map(random.Random, range(8)))
        try:
            yield
        finally:
            done.set()
        list(running)
    time.sleep(5)  # The last short-lived rows expire.


def started(directory, nodes, groups):
    directory.mkdir()
    build = {"PLIMSOLL_BUILD_NAME": "first"}
    forum = os.environ["FORUM"]
    return Cluster(directory, nodes, groups=groups, binary=forum, environment=lambda _: build)


def has_switched(cluster):
    status = subprocess.run(cluster.command("status", "--json"), capture_output=True, check=False)
    build = status.returncode == 0 and json.loads(status.stdout)["nodes"][0]["build"]
    return build and build["id"] == build["active"]


@pytest.mark.parametrize(("nodes", "groups"), [(3, 1), (6, 2)])
def test_the_copy_ends_up_equal(tmp_path, nodes, groups):
    sink = Sink(tmp_path / "sink.db")
    with started(tmp_path / "old", nodes, groups) as cluster:
        db = Plimsoll(*cluster.urls, deadline=TIMEOUT)
        for first in range(0, ROWS, 250):
            pin(db, range(first, first + 250), "first")
        with writers(db):
            with sink.consuming(cluster):
                sink.progresses()
            generation = sink.generation()
            # The build that is rolled back to does not know the feed.
            for build, more in ("second", {}), ("first", {"FORUM_FIRST": "1"}):
                # Zone by zone, so that one build always has a node in every group.
                for node in sorted(range(nodes), key=lambda node: node % 3):
                    with sink.consuming(cluster):
                        sink.progresses()
                        cluster.processes[node].kill()
                        sink.progresses()
                        cluster.restart(node, PLIMSOLL_BUILD_NAME=build, **more)
                        cluster.wait_until_ready()
                eventually(lambda: has_switched(cluster), "the new build is active")
        with sink.consuming(cluster):
            sink.reaches(db)
            # The second is in a later round than all markers that the writers have left.
            for seconds in A_DAY, 20:
                pin(db, range(ROWS, ROWS + 10), f"lasts {seconds}", seconds)
                kept = sorted(sink.reaches(db))

        before, left_at = len(sink.log()), db.put("away", "yes")
        for text in "twice", "changed":
            pin(db, kept[:100], text)
        pin(db, kept[100:120], None)
        for _ in range(50):
            time.sleep(1)
            pin(db, [ROWS + 500], "tick")
        with pytest.raises(Failed, match="no longer kept"):
            next(db.watch("notices", left_at))
        with sink.consuming(cluster):
            backed_up = sink.reaches(db)
            assert sorted(sink.log()[before:]) == [*kept[:120], *range(ROWS, ROWS + 10), ROWS + 500]
            assert sink.generation() == generation
            print(f"after the absence: read {len(sink.log()) - before} of {len(backed_up)} rows")

            run(*cluster.command("backup", tmp_path / "archive"))
            pin(db, range(ROWS - 50, ROWS + 50), "lost in the restore")
            assert sink.reaches(db) != backed_up

    with started(tmp_path / "new", nodes, groups) as cluster:
        run(*cluster.command("restore", tmp_path / "archive"))
        db = Plimsoll(*cluster.urls, deadline=TIMEOUT)
        with sink.consuming(cluster):
            assert sink.reaches(db) == backed_up
            with writers(db):
                sink.progresses()
            sink.reaches(db)
        assert sink.generation() != generation
