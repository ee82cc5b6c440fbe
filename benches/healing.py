#!/usr/bin/env python3
"""Measures how a node catches up under load, and what scrubbing costs.

    benches/healing.py target/release/plimsoll

One of three real nodes is away while ten times its memory budget is written as fast as possible.
It returns while writes go on at half of that rate. It needs Linux and about 15 GB of disk.
"""

import argparse
import os
import subprocess
import tempfile
import time
from pathlib import Path

from memory import NODES, VALUE_BYTES, Cluster

BATCH = 1_000
SCRUBBED_PER_SECOND = 4 << 20


def write(cluster: Cluster, first: int) -> None:
    value = os.urandom(VALUE_BYTES // 2).hex()
    lines = "".join(f'{{"key":"row/{row:08}","value":"{value}"}}\n' for row in range(first, first + BATCH))
    while True:
        process = cluster.spawn("import", subprocess.PIPE)
        process.communicate(lines.encode())
        if process.returncode == 0:
            return


def metric(cluster: Cluster, node: int, name: str) -> float:
    lines = (cluster.get(node, "metrics") or b"").decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(f"plimsoll_{name}{{"))


def catch_up(cluster: Cluster) -> None:
    cluster.nodes[3].terminate()
    cluster.nodes[3].wait()
    rows, began = 10 * (cluster.budget_mib << 20) // VALUE_BYTES, time.monotonic()
    for first in range(0, rows, BATCH):
        write(cluster, first)
    peak = rows / (time.monotonic() - began)
    print(f"peak rate: {peak * VALUE_BYTES / 1e6:.0f} MB/s", flush=True)
    cluster.serve(3)
    written, began = 0, time.monotonic()
    while cluster.get(3, "readyz") is None:
        if written > 5 * rows:
            raise SystemExit("the node does not catch up")
        write(cluster, written % rows)
        written += BATCH
        time.sleep(max(0, began + 2 * written / peak - time.monotonic()))
    passed = time.monotonic() - began
    cluster.report(f"ready after {passed:.0f} s, at {written / passed / peak:.2f} of the peak")


def scrub(cluster: Cluster) -> None:
    """A few percent of a rate are lost in its noise, so this measures processor time for each byte."""

    def used() -> tuple[float, float]:
        stats = [Path(f"/proc/{process.pid}/stat").read_text().split() for process in cluster.nodes.values()]
        seconds = sum(int(stat[13]) + int(stat[14]) for stat in stats) / os.sysconf("SC_CLK_TCK")
        return seconds, sum(metric(cluster, node, "scrubbed_bytes_total") for node in NODES)

    before = used()
    cluster.spawn("scrub --cluster credentials/admin").wait()
    seconds, read = (after - earlier for after, earlier in zip(used(), before))
    print(f"scrubbing at its usual pace takes {100 * SCRUBBED_PER_SECOND * seconds / read:.2f}% of a core on each node")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=os.path.realpath)
    parser.add_argument("--budget-mib", type=int, default=256)
    parser.add_argument("--port", type=int, default=7600)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(arguments.program, Path(folder), arguments.budget_mib, arguments.port)
        try:
            cluster.begin()
            catch_up(cluster)
            scrub(cluster)
        finally:
            cluster.end()


if __name__ == "__main__":
    main()
