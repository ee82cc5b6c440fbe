"""What a program tells of its own functions and tables: generated clients, figures and scans.

The program is `$FORUM`, built from `cli/tests/programs/forum.rs`.
"""

from __future__ import annotations

import json
import os
import pty
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest
from cluster import TIMEOUT, Cluster, eventually, run
from conftest import CLIENTS

Install = Callable[[str, str], Path]


@pytest.fixture(scope="module", params=[1, 2], ids=["plain", "groups"])
def forum(request: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("forum")
    with Cluster(directory, 3, groups=request.param, binary=os.environ["FORUM"]) as cluster:
        yield cluster


def call(forum: Cluster, thunk: str, arguments: object) -> int:
    command = forum.command("call", f"--deadline={TIMEOUT}", thunk, json.dumps(arguments))
    return subprocess.run(command, check=False).returncode


@pytest.fixture(scope="module")
def typescript(install: Install) -> Path:
    root = install("javascript", "checkout")
    (root / "api.ts").write_text(run(os.environ["FORUM"], "generate", "typescript"))
    shutil.copy(CLIENTS / "tests/typed/use.ts", root)
    tsc = Path(os.environ["CLIENT_TOOLS"], "node_modules/.bin/tsc")
    run(tsc, "--strict", "--module", "nodenext", "--target", "es2022", "use.ts", cwd=root)
    return root


@pytest.fixture(scope="module")
def python(install: Install) -> Path:
    root = install("python", "checkout")
    (root / "api.py").write_text(run(os.environ["FORUM"], "generate", "python"))
    shutil.copy(CLIENTS / "tests/typed/use.py", root)
    mypy = [sys.executable, "-m", "mypy", "--strict", "--python-executable", root / "bin/python"]
    run(*mypy, "--cache-dir", root.parent / "mypy", "use.py", cwd=root)
    return root


def test_typescript_rejects_wrong_calls_and_runs_right_ones(
    typescript: Path, forum: Cluster
) -> None:
    program = f'import {{ right }} from "./use.js"; await right("{forum.urls[0]}");'
    run("node", "--input-type=module", "-e", program, cwd=typescript)


def test_python_rejects_wrong_calls_and_runs_right_ones(python: Path, forum: Cluster) -> None:
    run(python / "bin/python", "use.py", forum.urls[0], cwd=python)


def test_equal_types_are_merged_and_built_in_and_internal_thunks_left_out() -> None:
    source = run(os.environ["FORUM"], "generate", "typescript")
    assert source.count("Quote:") == source.count("media-type") == 1
    assert '"plimsoll.' not in source and "workload" not in source and "sweep" not in source.lower()


def test_a_partly_known_type_fails_unless_it_is_allowed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FORUM_OPAQUE", "1")
    command = [os.environ["FORUM"], "generate", "typescript"]
    failed = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (failed.returncode, failed.stdout) == (1, "")
    assert "the rows of settings: forum::Setting" in failed.stderr
    assert '"settings": { key: string; row: unknown;' in run(*command, "--allow-unknown")


def test_openapi_has_rows_and_refusals_and_tokens_see_only_their_tables(tmp_path: Path) -> None:
    def described(token: str) -> Any:
        connection = HTTPConnection("127.0.0.1", cluster.ports[0], timeout=TIMEOUT)
        connection.request("GET", "/v1/openapi.json", headers={"Authorization": "Bearer " + token})
        return json.load(connection.getresponse())

    scopes = {
        "1" * 32: ("", ["table.counts", "table.notices", "table.posts"]),
        "2" * 32: ("counter keys=counts", ["table.counts"]),
        "3" * 32: ("page functions=forum.", []),
    }
    with Cluster(tmp_path, 1, secure=True, binary=os.environ["FORUM"]) as cluster:
        lines = [f"writer {token} {scope}\n" for token, (scope, _) in scopes.items()]
        (tmp_path / "tokens").write_text("".join(lines))
        cluster.restart(0)
        cluster.wait_until_ready()
        for token, (_, tables) in scopes.items():
            api = described(token)
            schemas = api["components"]["schemas"]
            assert [name for name in schemas if name.startswith("table.")] == tables
            assert ("PostRow" in schemas) == ("table.posts" in tables)
            responses = api["paths"]["/v1/call/forum.publish@1"]["post"]["responses"]
            assert "NotPosted" in str(responses["409"])


def figures(forum: Cluster, name: str) -> dict[str, Any]:
    functions = json.loads(run(*forum.command("functions", "--json")))["functions"]
    return next((one for one in functions if one["name"] == name), {})


def test_calls_aborts_and_panics_are_counted_and_a_costly_call_warns(forum: Cluster) -> None:
    name = 'forum."fill"'
    assert call(forum, name, {"key": "filled", "quarters": 30}) == 0
    before = figures(forum, name)
    assert not before["costly"]
    dry_run = "/v1/dry-run/call/forum.%22fill%22"
    assert forum.request(0, "POST", dry_run, b'{"key": "filled", "quarters": 0}')[0] == 200
    statuses = [call(forum, name, {"key": "filled", "quarters": n}) for n in (1, 34, 35, 0, 99)]
    assert statuses == [0, 0, 0, 1, 1]

    after = figures(forum, name)
    assert [after[part] - before[part] for part in ("calls", "aborts", "panics")] == [5, 2, 1]
    assert after["costly"] and after["time_ms"] > before["time_ms"]
    assert name in run(*forum.command("functions"))
    series = rb'plimsoll_function_panics_total{node="n1",kind="thunk",function="forum.\"fill\""} 1'
    eventually(lambda: series in forum.request(0, "GET", "/metrics")[1], "the metric")
    assert b'"costly":true' in forum.request(0, "GET", "/status/cluster")[1]
    assert (forum.directory / "node-1.log").read_text().count("half of its cost limit") == 1


def test_the_subscribers_of_all_nodes_add_up(forum: Cluster) -> None:
    streams = [HTTPConnection("127.0.0.1", port, timeout=TIMEOUT) for port in forum.ports]
    for stream in streams:
        stream.request("GET", "/v1/live/forum.title")
    eventually(lambda: figures(forum, "forum.title").get("subscribers") == 3, "subscribers")
    eventually(lambda: figures(forum, "forum.title")["calls"] >= 3, "their first results")
    for stream in streams:
        stream.close()
    eventually(lambda: figures(forum, "forum.title")["subscribers"] == 0, "their end")


def test_a_scan_takes_typed_bounds_and_shows_times_on_a_terminal(forum: Cluster) -> None:
    def numbers(*flags: str) -> list[int]:
        lines = run(*forum.command("scan", "--table=posts", *flags)).splitlines()
        return [json.loads(line)["key"][1] for line in lines]

    for author in "zoe", "xia", "yan":
        assert (
            call(forum, "forum.publish", {"room": "z", "from": author, "body": {"Text": ""}}) == 0
        )
    assert numbers("--prefix=z", "--reverse", "--limit=2") == [3, 2]
    assert numbers('--from=["z",2]', '--to=["z",3]') == [2]
    assert numbers("--index=posts.by-from", "--from=x") == [2, 3, 1]

    reader, terminal = pty.openpty()
    with open(reader) as screen, open(terminal, "w") as out:
        subprocess.run(forum.command("scan", "--table=posts", "--prefix=z"), stdout=out, check=True)
        assert screen.readline().endswith("}  # created: 2027-01-15T08:00:00.000Z\n")
