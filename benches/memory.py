#!/usr/bin/env python3
"""Measures the resident memory and the disk use of three real nodes with a small budget.

    benches/memory.py target/release/plimsoll
    benches/memory.py target/release/plimsoll --loads overwrites --seconds 1200
    benches/memory.py target/release/plimsoll --loads overload --groups 12 --budget-mib 128

It needs Linux and about 10 GB of disk, and fails if the peak of a node exceeds the budget.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

LOADS = ["overwrites", "dead-peer", "data", "scans", "overload"]
NODES = [1, 2, 3]
VALUE_BYTES = 10_000
OVERLOAD_CLIENTS = 2_560


class Cluster:
    """Three nodes on loopback."""

    def __init__(self, program: str, folder: Path, budget_mib: int, port: int) -> None:
        self.program, self.folder, self.budget_mib, self.port = program, folder, budget_mib, port
        places = ",".join(f"{node}=127.0.0.1:{port + node}" for node in NODES)
        self.environment = {
            **os.environ,
            "PLIMSOLL_PEERS": places,
            "PLIMSOLL_NODES": places,
            "PLIMSOLL_CREDENTIALS": "credentials/client",
        }
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}

    def spawn(self, arguments: str, stdin: int | None = None) -> subprocess.Popen[bytes]:
        command = [self.program, *arguments.split()]
        return subprocess.Popen(command, cwd=self.folder, env=self.environment, stdin=stdin, stdout=subprocess.DEVNULL)

    def begin(self, groups: int = 1) -> None:
        self.spawn("certs all --nodes 3 --out credentials").wait()
        self.spawn("init --nodes 3 --out ." + (f" --groups {groups}" if groups > 1 else "")).wait()
        for node in NODES:
            self.serve(node)
        self.until_ready()

    def end(self) -> None:
        for process in self.nodes.values():
            process.kill()
            process.wait()

    def serve(self, node: int) -> None:
        self.nodes[node] = self.spawn(
            f"serve --folder node-{node} --credentials credentials/node-{node} --listen 127.0.0.1:{self.port + node} "
            f"--http 127.0.0.1:{self.port + 10 + node} --memory {self.budget_mib}MiB --log-level error"
        )

    def get(self, node: int, path: str) -> bytes | None:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(f"http://127.0.0.1:{self.port + 10 + node}/{path}", timeout=30) as answer:
                return bytes(answer.read())
        except urllib.error.URLError:
            return None

    def until_ready(self) -> None:
        for node, process in self.nodes.items():
            while self.get(node, "readyz") is None:
                if process.poll() is not None:
                    sys.exit(f"node {node} has ended")
                time.sleep(0.1)

    def mib(self, node: int, field: str) -> int:
        status = Path(f"/proc/{self.nodes[node].pid}/status").read_text()
        return int(status.split(f"{field}:")[1].split()[0]) >> 10

    def report(self, what: str) -> None:
        """Prints a line, and ends the program if a node has exceeded its budget."""
        resident, peaks = ([self.mib(node, field) for node in self.nodes] for field in ["VmRSS", "VmHWM"])
        used = subprocess.run(["du", "-sm", self.folder / "node-1"], capture_output=True, check=False).stdout
        print(f"{what}: resident {resident} MiB, peaks {peaks} MiB, disk {int(used.split()[0])} MiB", flush=True)
        if max(peaks) > self.budget_mib:
            sys.exit("a node has exceeded its budget")

    def write(self, what: str, rows: int, keys: int, rate: int) -> None:
        """Writes so many rows round the keys, at most `rate` a second. Refused rows are not repeated."""
        value, began, reported = os.urandom(VALUE_BYTES // 2).hex(), time.monotonic(), 0
        for first in range(0, rows, 500):
            lines = (f'{{"key":"{what}/{row % keys:08}","value":"{value}"}}\n' for row in range(first, first + 500))
            self.spawn("import", subprocess.PIPE).communicate("".join(lines).encode())
            passed = time.monotonic() - began
            time.sleep(max(0, first / rate - passed))
            if passed // 60 > reported or first + 500 >= rows:
                reported += 1
                self.report(f"{what}, {passed:.0f} s, {(first + 500) / passed:.0f} rows/s")

    def scan(self, seconds: int) -> None:
        """Scans over HTTP at one node with many clients, beside an export."""
        until = time.monotonic() + seconds

        def client(_: int) -> int:
            after, read = "", 0
            while time.monotonic() < until:
                if page := self.get(1, f"v1/scan?limit=10000&after={after}"):
                    after, read = json.loads(page)["next"] or "", read + len(page)
            return read

        export = self.spawn("export")
        with ThreadPoolExecutor(32) as clients:
            read = sum(clients.map(client, range(32)))
        export.kill()
        export.wait()
        self.report(f"scans, {read >> 20} MiB")

    def overload(self, seconds: int) -> None:
        """Makes small transfers with far more callers than the nodes need, and reads all accounts."""
        bench = f"bench --cluster credentials/client --clients {OVERLOAD_CLIENTS} --seconds {seconds} --deadline 60"
        if self.spawn(f"{bench} --node {self.environment['PLIMSOLL_NODES']}").wait() != 0:
            sys.exit("the bench has failed")
        self.report("overload")

    def run(self, load: str, seconds: int) -> None:
        if load == "dead-peer":
            dead = self.nodes.pop(3)
            dead.kill()
            dead.wait()
        if load == "scans":
            self.scan(seconds)
        elif load == "overload":
            self.overload(seconds)
        elif load == "data":
            rows = 10 * (self.budget_mib << 20) // VALUE_BYTES
            self.write(load, rows, rows, 100_000)
        else:
            self.write(load, 2_000 * seconds, 1_024, 2_000)
        if load == "dead-peer":
            self.serve(3)
            self.until_ready()
            self.report("the peer is back")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=os.path.realpath)
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=LOADS)
    parser.add_argument("--seconds", type=int, default=60, help="of each load but `data`")
    parser.add_argument("--budget-mib", type=int, default=256)
    parser.add_argument("--groups", type=int, default=1)
    parser.add_argument("--port", type=int, default=7600)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(arguments.program, Path(folder), arguments.budget_mib, arguments.port)
        try:
            cluster.begin(arguments.groups)
            for load in arguments.loads:
                cluster.run(load, arguments.seconds)
        finally:
            cluster.end()


if __name__ == "__main__":
    main()
