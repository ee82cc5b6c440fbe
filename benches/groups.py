#!/usr/bin/env python3
"""What a transfer costs the busiest node as groups are added, on local processes.

All nodes share this machine, so their throughput says nothing. Each cluster gets the same two
loads instead, which separate the cost of gossip from that of a commit. With `--cgroup`, each node
gets a tenth of a core, and the load rises until the cluster falls behind. Ticks are ten times as
long as usual, so latencies say nothing. Linux only.
"""

import argparse
import json
import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from postgres import BenchError, Plimsoll, stop

# Nodes, groups, and the shares of transfers over two groups. `None` leaves that to the hash.
CLUSTERS: list[tuple[int, int, list[float | None]]] = [
    (3, 1, [None]),
    (6, 2, [0, 0.1, 1]),
    (12, 4, [0, 0.1, 1, None]),
    (12, 1, [None]),
]


# Ticks are so many times as long as usual, and a node's quota is one core divided by this.
SLOWER = 10


def start(stack: ExitStack, program: Path, nodes: int, groups: int) -> Plimsoll:
    """Starts a cluster whose gossip takes the share of a quota that it would take of a whole core."""
    tick_us = SLOWER * max(1000, 400 * (nodes - 1) if groups > 1 else 0)
    timing = ["--profile=wan", f"--tick={tick_us // 1000}ms", "--suspect-after=5s"]
    return Plimsoll(stack, str(program.resolve()), nodes, groups, timing)


def limit(stack: ExitStack, cluster: Plimsoll, parent: Path) -> None:
    """Moves each node into a control group of its own below `parent`, of version 1 or 2."""
    for server, _ in cluster.programs.servers:
        own = parent / f"plimsoll-{server.pid}"
        own.mkdir()
        stack.callback(own.rmdir)
        stack.callback(stop, server, signal.SIGKILL)
        if (own / "cpu.max").exists():
            (own / "cpu.max").write_text(f"{20_000 // SLOWER} 20000")
        else:
            (own / "cpu.cfs_period_us").write_text("20000")
            (own / "cpu.cfs_quota_us").write_text(str(20_000 // SLOWER))
        (own / "cgroup.procs").write_text(str(server.pid))


def idle_s() -> float:
    """For how long the machine's processors have been idle, all together."""
    return float(Path("/proc/uptime").read_text().split()[1])


def saturate(cluster: Plimsoll, across: float | None, seconds: int) -> str:
    """The cells for the highest rate with which the cluster keeps up."""
    rate, best, idle = 500.0, 0.0, 0.0
    while True:
        began, idle_before = time.monotonic(), idle_s()
        commits = offer(cluster, round(rate), across, seconds)
        if commits > best:
            best, idle = commits, (idle_s() - idle_before) / (time.monotonic() - began)
        if commits < 0.9 * rate:
            return f"{best:,.0f} | {idle:.1f}"
        rate *= 1.5


def stored(cluster: Plimsoll) -> int:
    """The most bytes of rows that a node has on disk, once all are flushed."""
    time.sleep(6)
    status = cluster.programs.run(cluster.program, "status", "--json", "--cluster=credentials/client", *cluster.nodes)
    return max(sum(int(table["bytes"]) for table in node["tables"]) for node in json.loads(status)["nodes"])


def used(cluster: Plimsoll) -> list[tuple[float, float]]:
    """The processor microseconds of each node, and the bytes that it has written to files."""
    found = []
    for server, _ in cluster.programs.servers:
        fields = Path(f"/proc/{server.pid}/stat").read_text().rsplit(")", 1)[1].split()
        written = Path(f"/proc/{server.pid}/io").read_text().split("wchar:")[1].split()[0]
        found.append((1e6 * (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"), float(written)))
    return found


def offer(cluster: Plimsoll, rate: int, across: float | None, seconds: int) -> float:
    """Offers so many transfers a second, and returns how many have committed in each."""
    bench = [cluster.program, "bench", "--json", "--cluster=credentials/client", *cluster.nodes]
    bench += ["--clients=2048", "--reads=0", "--warm-up=0", f"--seconds={seconds}"]
    shares = [(1.0, [])] if across is None else [(1 - across, ["--parts=1"]), (across, ["--parts=2"])]

    def run(share: float, parts: list[str]) -> float:
        options = [f"--rate={rate * share}", f"--seed={int.from_bytes(os.urandom(4))}", *parts]
        return float(json.loads(cluster.programs.run(*bench, *options))["throughput"])

    with ThreadPoolExecutor() as pool:
        runs = [pool.submit(run, share, parts) for share, parts in shares if share]
        return sum(one.result() for one in runs)


def measure(cluster: Plimsoll, rate: int, across: float | None, seconds: int) -> str:
    """The cells for one load."""
    before = used(cluster)
    commits = offer(cluster, rate, across, seconds) * seconds
    costs = [(new[0] - old[0], new[1] - old[1]) for old, new in zip(before, used(cluster), strict=True)]
    times, written = zip(*costs, strict=True)
    return f"{commits / seconds:,.0f} | {max(times) / commits:.0f} | {max(written) / commits:,.0f}"


def main() -> None:
    """Reads the options, and prints a table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("plimsoll", type=Path, help="a release build")
    parser.add_argument("--rates", type=int, nargs="+", default=[500, 3000], help="(default: 500 3000)")
    parser.add_argument("--seconds", type=int, default=5, help="of each load (default: 5)")
    parser.add_argument("--cgroup", type=Path, help="a control group with the cpu controller, to make others in")
    options = parser.parse_args()
    # An exception, unlike the default action, stops the servers and removes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    loads = ["commits/s", "processor µs", "bytes written"] * len(options.rates)
    columns = ["commits/s", "idle cores"] if options.cgroup else [*loads, "kB stored"]
    print("| nodes | groups | across | " + " | ".join(columns) + " |")
    print("|---" * (3 + len(columns)) + "|")
    try:
        for nodes, groups, shares in CLUSTERS:
            for across in shares:
                with ExitStack() as stack:
                    cluster = start(stack, options.plimsoll, nodes, groups)
                    if options.cgroup:
                        limit(stack, cluster, options.cgroup)
                        cells = saturate(cluster, across, options.seconds)
                    else:
                        cells = " | ".join(measure(cluster, rate, across, options.seconds) for rate in options.rates)
                        cells += f" | {stored(cluster) // 1000:,}"
                    share = 1 - 1 / groups if across is None else across
                    print(f"| {nodes} | {groups} | {100 * share:.0f} % | {cells} |", flush=True)
    except (BenchError, OSError) as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
