"""What generated clients convert, for the sensors of `cli/tests/programs/forum.rs`."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cluster import Cluster, run
from conftest import CLIENTS

Install = Callable[[str, str], Path]


@pytest.fixture(autouse=True)
def sensors(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FORUM_SENSORS", "1")


@pytest.fixture
def node(sensors: None, tmp_path: Path) -> Iterator[str]:
    with Cluster(tmp_path, 1, binary=os.environ["FORUM"]) as cluster:
        yield cluster.urls[0]


def generate(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [os.environ["FORUM"], "generate", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=True)


def test_typescript_gets_uuids_as_text_and_floats_as_numbers(install: Install, node: str) -> None:
    root = install("javascript", "checkout")
    (root / "sensors.ts").write_text(generate("typescript").stdout)
    shutil.copy(CLIENTS / "tests/typed/conversions.ts", root)
    tsc = Path(os.environ["CLIENT_TOOLS"], "node_modules/.bin/tsc")
    strict = "--strict", "--noImplicitOverride", "--noUncheckedIndexedAccess", "--declaration"
    run(tsc, *strict, "--module", "nodenext", "--target", "es2022", "conversions.ts", cwd=root)
    program = f'import {{ check }} from "./conversions.js"; await check("{node}");'
    run("node", "--input-type=module", "-e", program, cwd=root)


def test_python_gets_uuids_as_text_and_floats_as_numbers(install: Install, node: str) -> None:
    root = install("python", "checkout")
    (root / "sensors.py").write_text(generate("python").stdout)
    shutil.copy(CLIENTS / "tests/typed/conversions.py", root)
    mypy = [sys.executable, "-m", "mypy", "--strict", "--python-executable", root / "bin/python"]
    run(*mypy, "--cache-dir", root.parent / "mypy", "conversions.py", cwd=root)
    run(root / "bin/python", "conversions.py", node, cwd=root)


def test_types_of_one_name_are_named_after_their_modules() -> None:
    generated = generate("typescript")
    assert generated.stderr == ""
    assert "type SensorsPost =" in generated.stdout and "interface Post {" in generated.stdout
    assert "id: plimsoll.Bytes" not in generated.stdout
