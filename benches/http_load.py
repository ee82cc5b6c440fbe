#!/usr/bin/env python3
"""Measures an honest client and /livez beside the largest scan, silent connections and stalled uploads.

    benches/http_load.py target/release/plimsoll

The node has 512 MiB of data segment (RLIMIT_DATA), half of that as its budget, and 1,024 open
files. It needs Linux, and fails if a request fails or a p99 exceeds the limit.
"""

import argparse
import contextlib
import http.client
import json
import os
import resource
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

CAP_BYTES = 512 << 20
VALUE = b"x" * 1_000_000
UPLOAD_BYTES = 6_000_000


def connect(port: int) -> http.client.HTTPConnection:
    return http.client.HTTPConnection("127.0.0.1", port, timeout=30)


def ask(connection: http.client.HTTPConnection, method: str, path: str, body: bytes | None = None) -> tuple[int, bytes]:
    """The status is 0 if the connection failed."""
    try:
        connection.request(method, path, body)
        response = connection.getresponse()
        return response.status, response.read()
    except (OSError, http.client.HTTPException):
        connection.close()
        return 0, b""


def insist(port: int, method: str, path: str, body: bytes | None = None) -> None:
    until = time.monotonic() + 60
    while ask(connect(port), method, path, body)[0] != 200:
        if time.monotonic() > until:
            sys.exit(f"{method} {path} keeps failing")
        time.sleep(0.1)


def measure(request: Callable[[], int], until: float) -> tuple[list[float], int]:
    """Returns the sorted milliseconds of the requests, and how many failed."""
    times, failed = [], 0
    while (began := time.monotonic()) < until:
        failed += request() != 200
        times.append((time.monotonic() - began) * 1e3)
        time.sleep(0.01)
    return sorted(times), failed


def probe(port: int, until: float) -> tuple[list[float], int]:
    """Opens a connection for each request, as a liveness probe does."""
    return measure(lambda: ask(connect(port), "GET", "/livez")[0], until)


def honest(port: int, until: float) -> tuple[list[float], int]:
    """Writes a value that is large enough to need memory for bodies, and reads it back."""
    connection = connect(port)

    def request() -> int:
        status = ask(connection, "PUT", "/v1/kv/honest", VALUE[:10_000])[0]
        return ask(connection, "GET", "/v1/kv/honest")[0] if status == 200 else status

    return measure(request, until)


def scan(port: int, until: float) -> str:
    connection, after, read, refused = connect(port), "", 0, 0
    while time.monotonic() < until:
        status, page = ask(connection, "GET", f"/v1/scan?prefix=doc/&limit=10000&after={after}")
        if status == 200:
            after, read = json.loads(page)["next"] or "", read + len(page)
        else:
            refused += 1
            time.sleep(0.05)
    if not read:
        sys.exit("the scan got no page")
    return f"scanned {read >> 20} MiB, {refused} pages refused"


def stall(port: int, until: float) -> str:
    """Replaces all connections every five seconds, so that the timeouts bring no relief."""
    rounds = 0
    while (began := time.monotonic()) < until:
        with contextlib.ExitStack() as held:
            for number in range(1_100):
                stream = held.enter_context(socket.create_connection(("127.0.0.1", port), timeout=30))
                if number % 11 == 0:
                    head = f"PUT /v1/kv/slow HTTP/1.1\r\nHost: x\r\nContent-Length: {UPLOAD_BYTES}\r\n\r\n"
                    # The node may close a connection whose upload it has refused.
                    with contextlib.suppress(OSError):
                        stream.sendall(head.encode() + VALUE * 5)
            time.sleep(max(0, min(began + 5, until) - time.monotonic()))
        rounds += 1
    return f"{rounds} rounds of 1,000 silent connections and 100 stalled uploads"


def peak_bytes(node: subprocess.Popen[bytes]) -> int:
    return int(Path(f"/proc/{node.pid}/status").read_text().split("VmHWM:")[1].split()[0]) << 10


def report(name: str, times: list[float], failed: int, limit_ms: int) -> bool:
    """Prints what `measure` has returned, and returns whether it is good."""
    p50, p99 = times[len(times) // 2], times[len(times) * 99 // 100]
    print(f"{name}: p50 {p50:.1f}, p99 {p99:.1f}, max {times[-1]:.1f} ms; {failed} of {len(times)} failed")
    return p99 < limit_ms and not failed


def run(node: subprocess.Popen[bytes], port: int, values: int, seconds: int, limit_ms: int) -> bool:
    insist(port, "GET", "/readyz")
    for number in range(values):
        insist(port, "PUT", f"/v1/kv/doc/{number:04}", VALUE)
    until, is_good = time.monotonic() + seconds, True
    with ProcessPoolExecutor(4) as pool:
        loads = [pool.submit(load, port, until) for load in [scan, stall]]
        clients = {"/livez": pool.submit(probe, port, until), "write and read": pool.submit(honest, port, until)}
        for load in loads:
            print(load.result())
        for name, client in clients.items():
            is_good &= report(name, *client.result(), limit_ms)
    if node.poll() is not None:
        sys.exit("the node has exited")
    peak = peak_bytes(node)
    print(f"peak resident memory: {peak >> 20} MiB")
    return is_good and peak < CAP_BYTES


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=os.path.realpath)
    parser.add_argument("--values", type=int, default=600, help="of 1 MB each, for the scan")
    parser.add_argument("--seconds", type=int, default=30)
    parser.add_argument("--limit-ms", type=int, default=100)
    parser.add_argument("--port", type=int, default=7650)
    arguments = parser.parse_args()
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    program, port = arguments.program, arguments.port
    with tempfile.TemporaryDirectory() as folder:
        for command in ["certs all --nodes 1 --out credentials", "init --nodes 1 --out ."]:
            subprocess.run([program, *command.split()], cwd=folder, stdout=subprocess.DEVNULL, check=True)
        serve = (
            f"serve --folder node-1 --credentials credentials/node-1 --listen 127.0.0.1:{port} "
            f"--http 127.0.0.1:{port} --memory {CAP_BYTES >> 21}MiB --log-level error"
        )
        limited = f'ulimit -d {CAP_BYTES >> 10} && ulimit -n 1024 && exec "$0" {serve}'
        node = subprocess.Popen(["sh", "-c", limited, program], cwd=folder)
        try:
            is_good = run(node, port, arguments.values, arguments.seconds, arguments.limit_ms)
        finally:
            node.kill()
            node.wait()
    sys.exit(0 if is_good else "a request failed, or a p99 or the memory is beyond its limit")


if __name__ == "__main__":
    main()
