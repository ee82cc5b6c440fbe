"""The conformance suite: `bash .ci/run client_tools client_tests`.

Every test that takes `client` runs against the synchronous and the asynchronous Python client and
the JavaScript client, each installed into an empty environment and driven through a pipe.
"""

from __future__ import annotations

import functools
import json
import os
import select
import shutil
import socket
import subprocess
import sys
import uuid
from pathlib import Path

import pytest
from cluster import TIMEOUT, Cluster, eventually, run

CLIENTS = Path(__file__).resolve().parent.parent


def encode(item):
    if isinstance(item, bytes):
        return {"$bytes": item.hex()}
    if isinstance(item, int) and abs(item) >= 2**53:
        return {"$int": str(item)}
    if isinstance(item, dict):
        return {key: encode(value) for key, value in item.items()}
    return [encode(value) for value in item] if isinstance(item, (list, tuple)) else item


def decode(item):
    if "$bytes" in item:
        return bytes.fromhex(item["$bytes"])
    return int(item["$int"]) if "$int" in item else item


class Client:
    """One client in a process of its own. A call is a tuple of a method and its arguments."""

    def __init__(self, name, command, authority):
        self.name, self._authority = name, str(authority)
        environment = {**os.environ, "NODE_EXTRA_CA_CERTS": self._authority}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = subprocess.Popen(command, env=environment, text=True, **pipes)

    def start(self, jobs, **options):
        """Starts jobs, each a list of nodes and a list of calls, at once."""
        options = {"deadline": TIMEOUT, **options}
        if options.pop("trusting", False):
            options["authority"] = self._authority
        jobs = [{"nodes": nodes, "options": options, "calls": calls} for nodes, calls in jobs]
        print(json.dumps(encode(jobs)), file=self.process.stdin, flush=True)

    def finish(self):
        """Returns for each call of each job its `value`, or its `error` with details."""
        assert select.select([self.process.stdout], [], [], 2 * TIMEOUT)[0], "the client hangs"
        return json.loads(self.process.stdout.readline(), object_hook=decode)

    def results(self, nodes, *calls, **options):
        self.start([(nodes, calls)], **options)
        return self.finish()[0]

    def values(self, nodes, *calls, **options):
        results = self.results(nodes, *calls, **options)
        assert not [result for result in results if "error" in result]
        return [result["value"] for result in results]


@pytest.fixture(scope="session")
def install(tmp_path_factory):
    """Installs a package into an empty environment, and returns its directory."""

    @functools.cache
    def repository():
        # Made of the working tree, so that uncommitted changes are tested too.
        root = tmp_path_factory.mktemp("repository")
        shutil.copytree(CLIENTS, root / "clients", ignore=shutil.ignore_patterns("node_modules"))
        shutil.copy(CLIENTS.parent / "package.json", root)
        git = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.org"]
        for command in (["init"], ["add", "."], ["commit", "--no-gpg-sign", "-m", "Clients"]):
            run(*git, *command, cwd=root)
        return "git+" + root.as_uri()

    @functools.cache
    def install(language, source):
        root = tmp_path_factory.mktemp(f"{language}-{source}")
        part = {"python": "#subdirectory=clients/python", "javascript": ""}[language]
        package = CLIENTS / language if source == "checkout" else repository() + part
        if language == "python":
            run(sys.executable, "-m", "venv", "--without-pip", root)
            run(sys.executable, "-m", "pip", "--python", root / "bin/python", "install", package)
        else:
            (root / "package.json").write_text('{"type": "module"}')
            run("npm", "install", "--install-links", "--no-audit", package, cwd=root)
        return root

    return install


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster"), 3) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def secure(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("secure"), 1, secure=True) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def shop(tmp_path_factory):
    """A cluster of the program `tests/schemas/orders.rs`."""
    binary = os.environ["PLIMSOLL"] + "-orders"
    with Cluster(tmp_path_factory.mktemp("shop"), 3, binary=binary) as shop:
        index = "/v1/scan?table=orders&index=orders.by-city"
        eventually(lambda: shop.request(0, "GET", index)[0] == 200, "the index is ready")
        yield shop


@pytest.fixture(params=["sync", "async", "javascript"])
def client(request, install, secure):
    if request.param == "javascript":
        driver = shutil.copy(CLIENTS / "tests/driver.mjs", install("javascript", "checkout"))
        command = ["node", driver]
    else:
        python = install("python", "checkout") / "bin/python"
        command = [python, "-I", CLIENTS / "tests/driver.py", request.param]
    client = Client(request.param, command, secure.authority)
    with client.process:
        yield client
        client.process.kill()


@pytest.fixture
def prefix():
    """A prefix of keys that no other test uses."""
    return uuid.uuid4().hex[:8] + "/"


@pytest.fixture
def dead():
    """An address that refuses connections."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{bound.getsockname()[1]}"
