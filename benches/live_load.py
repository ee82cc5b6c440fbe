#!/usr/bin/env python3
"""Opens 10,000 subscriptions with results from 100 bytes to 1 MB, and measures writes and /livez beside them.

    cargo build --release -p plimsoll-schemas
    benches/live_load.py target/release/plimsoll-orders

Each node has 1 GiB of data segment (RLIMIT_DATA), and half of that as its budget. All requests go to
the first node. The five sizes are equally frequent, and no two subscriptions share a run. Once all
have an answer, every value changes. One further stream never reads.

It needs Linux. It fails unless each subscription gets both results or a refusal with status 503, and
each write and probe is answered with a p99 within the limit.
"""

import argparse
import collections
import contextlib
import http.client
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor

from http_load import connect, honest, insist, peak_bytes, probe, report

CAP_BYTES = 1 << 30
SIZES = [100, 1_000, 10_000, 100_000, 1_000_000]


class Stream:
    """One request with a list of subscriptions."""

    def __init__(self, port: int, viewers: range) -> None:
        self.sizes = [SIZES[viewer % len(SIZES)] for viewer in viewers]
        # For each subscription, the letter of which its value consists, or why it was refused.
        self.states = [""] * len(viewers)
        self.has_ended = False
        calls = [{"key": f"doc/{size}", "viewer": viewer} for size, viewer in zip(self.sizes, viewers)]
        listed = [{"query": "show", "arguments": arguments} for arguments in calls]
        self.connection = connect(port)
        self.connection.request("POST", "/v1/live", json.dumps({"subscriptions": listed}))

    def read(self) -> None:
        with contextlib.suppress(OSError, http.client.HTTPException):
            response = self.connection.getresponse()
            if response.status == 503:
                self.states = ["refused: " + json.load(response)["reason"]] * len(self.states)
            # Reading by lines is slow for a chunked response.
            pieces: list[bytes] = []
            while piece := response.read1(1 << 20):
                *ends, rest = piece.split(b"\n")
                for end in ends:
                    self.note(b"".join([*pieces, end]))
                    pieces.clear()
                pieces.append(rest)
        self.has_ended = True

    def note(self, line: bytes) -> None:
        event = json.loads(line[5:]) if line.startswith(b"data:") else {}
        if (position := event.get("subscription")) is None:
            return
        if event.get("status") == 503:
            self.states[position] = "refused: " + event["reason"]
        elif "output" in event and len(text := event["output"][1]) == self.sizes[position]:
            self.states[position] = text[0]
        else:
            self.states[position] = f"wrong: {line[:200]!r}"

    def is_done(self, letter: str) -> bool:
        return self.has_ended or all(state == letter or len(state) > 1 for state in self.states)


def write(port: int, letter: str) -> None:
    for size in SIZES:
        insist(port, "PUT", f"/v1/kv/doc/{size}", letter.encode() * size)


def await_answers(streams: list[Stream], letter: str, seconds: int) -> bool:
    """Prints what has become of the subscriptions, and returns whether all were served or refused."""
    began = time.monotonic()
    while not all(stream.is_done(letter) for stream in streams) and time.monotonic() < began + seconds:
        time.sleep(0.1)
    pairs = [pair for stream in streams for pair in zip(stream.sizes, stream.states)]
    served = collections.Counter(size for size, state in pairs if state == letter)
    by_size = ", ".join(f"{served[size]} of {size} B" for size in SIZES)
    print(f"after {time.monotonic() - began:.1f} s, {served.total()} of {len(pairs)} are current: {by_size}")
    others = (state if len(state) > 1 else "no answer" for _, state in pairs if state != letter)
    counted = collections.Counter(re.sub(r"\d{4,}", "N", state) for state in others)
    for state, count in counted.most_common():
        print(f"  {count} {state}")
    return served.total() > 0 and all(state.startswith("refused") for state in counted)


def run(port: int, count: int, per_stream: int, seconds: int, limit_ms: int) -> bool:
    write(port, "a")
    is_over = threading.Event()
    with ProcessPoolExecutor(2) as processes, ThreadPoolExecutor(2) as threads:
        # The processes are forked here, before there are threads and streams.
        processes.submit(time.sleep, 0).result()

        def measure(client: Callable[[int, float], tuple[list[float], int]]) -> tuple[list[float], int]:
            rounds: list[tuple[list[float], int]] = []
            while not rounds or not is_over.is_set():
                rounds.append(processes.submit(client, port, time.monotonic() + 1).result())
            return sorted(each for times, _ in rounds for each in times), sum(failed for _, failed in rounds)

        clients = {"/livez": threads.submit(measure, probe), "write and read": threads.submit(measure, honest)}
        try:
            unread = Stream(port, range(count, count + per_stream))
            streams = [Stream(port, range(n, min(n + per_stream, count))) for n in range(0, count, per_stream)]
            for stream in streams:
                threading.Thread(target=stream.read, daemon=True).start()
            is_good = await_answers(streams, "a", seconds)
            write(port, "b")
            is_good &= await_answers(streams, "b", seconds)
            unread.connection.close()
        finally:
            is_over.set()
        for name, client in clients.items():
            is_good &= report(name, *client.result(), limit_ms)
    return is_good


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=os.path.realpath, help="built from tests/schemas/orders.rs")
    parser.add_argument("--subscriptions", type=int, default=10_000)
    parser.add_argument("--per-stream", type=int, default=100)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=300, help="for the answers of each round")
    parser.add_argument("--limit-ms", type=int, default=1_000)
    parser.add_argument("--port", type=int, default=7660)
    arguments = parser.parse_args()
    program, count = arguments.program, arguments.nodes
    ports = {number: arguments.port + number for number in range(1, count + 1)}
    peers = " ".join(f"--peer {number}=127.0.0.1:{port}" for number, port in ports.items())
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        for command in [f"certs all --nodes {count} --out credentials", f"init --nodes {count} --out ."]:
            subprocess.run([program, *command.split()], cwd=folder, stdout=subprocess.DEVNULL, check=True)
        nodes = []
        for number, port in ports.items():
            serve = (
                f"serve --folder node-{number} --credentials credentials/node-{number} {peers} --log-level error "
                f"--listen 127.0.0.1:{port} --http 127.0.0.1:{port} --memory {CAP_BYTES >> 21}MiB"
            )
            limited = f'ulimit -d {CAP_BYTES >> 10} && ulimit -n 8192 && exec "$0" {serve}'
            nodes.append(stack.enter_context(subprocess.Popen(["sh", "-c", limited, program], cwd=folder)))
            stack.callback(nodes[-1].kill)
        for port in ports.values():
            insist(port, "GET", "/readyz")
        is_good = run(ports[1], arguments.subscriptions, arguments.per_stream, arguments.seconds, arguments.limit_ms)
        if any(node.poll() is not None for node in nodes):
            sys.exit("a node has exited")
        print("peak resident memory:", ", ".join(f"{peak_bytes(node) >> 20} MiB" for node in nodes))
    sys.exit(0 if is_good else "a subscription got no answer, a request failed, or a p99 is beyond its limit")


if __name__ == "__main__":
    main()
