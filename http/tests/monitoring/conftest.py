"""The status page and the alerts, with real nodes: `.ci/run monitoring`."""

import os
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
from cluster import Cluster, run

ROOT = Path(__file__).resolve().parents[3]
SHIMS = ["cli/tests/cases/clock.c", "cli/tests/cases/full.c", "http/tests/monitoring/faults.c"]


class Harmable(Cluster):
    """A cluster whose nodes can be given a wrong clock, a full disk, a stall or a dead link."""

    def __init__(self, directory, shims, size=3, memory=None, **options):
        def environment(node):
            self.path(directory, "clock", node).write_text("0")
            files = {"CLOCK_OFFSET": "clock", "FULL": "full", "STALL": "stall", "CUT": "cut"}
            paths = {f"{name}_FILE": self.path(directory, one, node) for name, one in files.items()}
            variables = {"LD_PRELOAD": shims, **{name: str(path) for name, path in paths.items()}}
            if memory:
                variables["PLIMSOLL_MEMORY"] = memory
            return variables

        super().__init__(directory, size, environment=environment, **options)

    @staticmethod
    def path(directory, fault, node):
        return directory / f"{fault}-{node}"

    def harm(self, node, fault, text=""):
        self.path(self.directory, fault, node).write_text(str(text))

    def heal(self, node, fault):
        self.path(self.directory, fault, node).unlink()


@pytest.fixture(scope="session")
def shims(tmp_path_factory):
    directory = tmp_path_factory.mktemp("shims")
    libraries = [directory / f"{Path(source).stem}.so" for source in SHIMS]
    for source, library in zip(SHIMS, libraries):
        run(os.environ.get("CC", "cc"), "-shared", "-fPIC", "-o", library, ROOT / source, "-ldl")
    return ":".join(map(str, libraries))


@pytest.fixture(scope="session", autouse=True)
def idle(tmp_path_factory):
    """Starts with the first test, because nodes sleep only after a minute without traffic."""
    with Cluster(tmp_path_factory.mktemp("idle"), 3) as cluster:
        yield cluster


@pytest.fixture
def cluster(tmp_path, shims, request):
    with Harmable(tmp_path, shims, **getattr(request, "param", {})) as cluster:
        yield cluster


@pytest.fixture
def spawn():
    """Starts processes that end with the test."""
    with ExitStack() as stack:

        def spawn(command):
            process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
            stack.callback(process.kill)
            return process

        yield spawn
