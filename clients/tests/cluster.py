"""Real nodes on loopback, each a process of the binary `$PLIMSOLL`."""

from __future__ import annotations

import http.client
import os
import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

# Generous, since the machine may be loaded. No test that passes waits this long.
TIMEOUT = 90.0
READER, WRITER = "a3bf4f1b2b0b822cd15d6c15b0f00a08", "9f86d081884c7d659a2feaa0c55ad015"


def run(*command: object, cwd: Path | None = None) -> str:
    words = [str(word) for word in command]
    done = subprocess.run(words, cwd=cwd, capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 0, f"{words}\n{done.stdout}{done.stderr}"
    return done.stdout


def eventually(condition: Callable[[], object], what: str) -> None:
    end = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < end, f"timed out: {what}"
        time.sleep(0.02)


def free_ports(count: int) -> list[int]:
    """Below the ephemeral range, so that no outgoing connection takes one in the meantime."""
    ports: set[int] = set()
    while len(ports) < count:
        port = random.randrange(12_000, 20_000)
        with (
            socket.socket() as tcp,
            socket.socket(type=socket.SOCK_DGRAM) as udp,
            suppress(OSError),
        ):
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            ports.add(port)
    return list(ports)


class Cluster:
    """Nodes count from 0. A secure cluster requires tokens, and also serves HTTPS."""

    def __init__(
        self,
        directory: Path,
        size: int,
        secure: bool = False,
        days: int = 365,
        groups: int = 1,
        environment: Callable[[int], dict[str, str]] = lambda _: {},
        binary: str | None = None,
    ) -> None:
        self.directory, self.binary = directory, binary or os.environ["PLIMSOLL"]
        ports = free_ports(2 * size)
        self.ports, tls_ports = ports[:size], ports[size:]
        self.urls = [f"http://127.0.0.1:{port}" for port in self.ports]
        self.tls_urls = [f"https://127.0.0.1:{port}" for port in tls_ports]
        self.authority = directory / "credentials/client/authority.pem"
        certificates = ["certs", "all", "--nodes", size, "--host", "127.0.0.1", "--days", days]
        run(self.binary, *certificates, "--out", "credentials", cwd=directory)
        run(self.binary, "init", "--nodes", size, f"--groups={groups}", "--out=data", cwd=directory)
        (directory / "tokens").write_text(f"reader {READER}\nwriter {WRITER}\n")
        (directory / "tokens").chmod(0o600)
        # QUIC uses the same port numbers as HTTP, but over UDP.
        self.addresses = [f"{n}=127.0.0.1:{port}" for n, port in enumerate(self.ports, 1)]
        self.processes: list[subprocess.Popen[bytes]] = []
        for n, (port, tls_port) in enumerate(zip(self.ports, tls_ports), 1):
            command = [self.binary, "serve", f"--folder=data/node-{n}"]
            command += [f"--peer={address}" for address in self.addresses]
            command += [f"--credentials=credentials/node-{n}"]
            command += [f"--listen=127.0.0.1:{port}", f"--http=127.0.0.1:{port}", "--http-open"]
            if secure:
                command += [f"--https=127.0.0.1:{tls_port}", "--http-tokens=tokens"]
            self.processes.append(self._start(n - 1, command, environment(n - 1)))

    def _start(self, node: int, command: Any, variables: dict[str, str]) -> subprocess.Popen[bytes]:
        with (self.directory / f"node-{node + 1}.log").open("a") as log:
            variables = {**os.environ, **variables}
            return subprocess.Popen(command, cwd=self.directory, env=variables, stderr=log)

    def restart(self, node: int, **variables: str) -> None:
        """Stops a node if it runs, and starts it with these further environment variables."""
        process = self.processes[node]
        process.terminate()
        process.wait(TIMEOUT)
        self.processes[node] = self._start(node, process.args, variables)

    def command(self, *arguments: object) -> list[str]:
        """A command line that reaches the cluster as its administrator."""
        access = [f"--cluster={self.directory}/credentials/admin"]
        access += [f"--node={address}" for address in self.addresses]
        return [self.binary, *map(str, arguments), *access]

    def __enter__(self) -> Cluster:  # noqa: PYI034
        try:
            self.wait_until_ready()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    def request(self, node: int, method: str, path: str, body: bytes = b"") -> tuple[int, bytes]:
        """Asks a node without the clients under test."""
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[node], timeout=TIMEOUT)
        try:
            connection.request(method, path, body or None)
            response = connection.getresponse()
            return response.status, response.read()
        except OSError:
            return 503, b""
        finally:
            connection.close()

    def number(self, key: str) -> int:
        """A counter's value, by a strict read."""
        end = time.monotonic() + TIMEOUT
        while (answer := self.request(0, "GET", f"/v1/kv/{key}?number=true"))[0] not in (200, 404):
            assert time.monotonic() < end, answer
            time.sleep(0.02)
        return int(answer[1]) if answer[0] == 200 else 0

    def wait_until_ready(self) -> None:
        nodes = range(len(self.ports))
        eventually(lambda: all(self.request(n, "GET", "/readyz")[0] == 200 for n in nodes), "ready")

    @contextmanager
    def frozen(self, *nodes: int) -> Iterator[None]:
        for node in nodes:
            self.processes[node].send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.thaw(*nodes)

    def thaw(self, *nodes: int) -> None:
        for node in nodes:
            self.processes[node].send_signal(signal.SIGCONT)
        self.wait_until_ready()
