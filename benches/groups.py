#!/usr/bin/env python3
"""What a transfer costs the busiest node as groups are added, on local processes.

All nodes share this machine, so their throughput says nothing. Each cluster gets the same two
loads instead, which separate the cost of gossip from that of a commit. Linux only.
"""

import argparse
import json
import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from postgres import BenchError, Plimsoll

# Nodes, groups, and the shares of transfers over two groups. `None` leaves that to the hash.
CLUSTERS: list[tuple[int, int, list[float | None]]] = [
    (3, 1, [None]),
    (6, 2, [0, 0.1, 1]),
    (12, 4, [0, 0.1, 1, None]),
    (12, 1, [None]),
]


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
    options = parser.parse_args()
    # An exception, unlike the default action, stops the servers and removes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    print("| nodes | groups | across |" + " commits/s | processor µs | bytes written |" * len(options.rates))
    print("|---" * (3 + 3 * len(options.rates)) + "|")
    try:
        for nodes, groups, shares in CLUSTERS:
            with ExitStack() as stack:
                cluster = Plimsoll(stack, str(options.plimsoll.resolve()), nodes, groups)
                for across in shares:
                    cells = " | ".join(measure(cluster, rate, across, options.seconds) for rate in options.rates)
                    share = 1 - 1 / groups if across is None else across
                    print(f"| {nodes} | {groups} | {100 * share:.0f} % | {cells} |", flush=True)
    except (BenchError, OSError) as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
