#!/usr/bin/env python3
"""The median write in each of three regions, of Plimsoll and of etcd, over the same delayed links.

All regions write at once, each with one client beside its own node. etcd's leader is in the first
region, and etcd is left out if it is not installed. Linux only, as root.
"""

import argparse
import json
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from links import PAIRS, REGIONS, address, inside, isolate, join
from postgres import BenchError, Programs

# etcd would send its requests to a proxy that the environment names.
WITHOUT_PROXY = ["env", "NO_PROXY=*", "no_proxy=*"]

# etcd's client, which runs in a region: it writes for some seconds, and prints the median in ms.
ETCD_CLIENT = """
import http.client, statistics, sys, time
server, end, times = http.client.HTTPConnection(sys.argv[1]), time.monotonic() + int(sys.argv[2]), []
while (began := time.monotonic()) < end:
    server.request("POST", "/v3/kv/put", '{"key": "aw==", "value": "dg=="}')
    response = server.getresponse()
    if (body := response.read()) and response.status != 200:
        sys.exit(body.decode())
    times.append(time.monotonic() - began)
print(1e3 * statistics.median(times))
"""


def in_all_regions(measure: Callable[[int], float]) -> list[float]:
    """Runs a client in each region at the same time."""
    with ThreadPoolExecutor(len(REGIONS)) as pool:
        return list(pool.map(measure, REGIONS))


def plimsoll(program: str, seconds: int) -> list[float]:
    """Every client has the same list of nodes, as with one configuration for all regions."""
    with ExitStack() as stack:
        programs = Programs(stack)
        programs.run(program, "certs", "all", "--nodes=3", "--out=credentials")
        programs.run(program, "init", "--nodes=3", "--out=data")
        at = {n: f"{address(n)}:7500" for n in REGIONS}
        peers = [f"--peer={n}={at[n]}" for n in REGIONS]
        for n in REGIONS:
            own = [f"--folder=data/node-{n}", f"--credentials=credentials/node-{n}", f"--listen={at[n]}"]
            programs.serve(*inside(n), program, "serve", "--profile=wan", *own, *peers, stop_with=signal.SIGKILL)
        cluster = ["--cluster=credentials/client", *(f"--node={n}={at[n]}" for n in REGIONS)]
        programs.wait_until(lambda: programs.run(*inside(1), program, "status", *cluster))

        def median(region: int) -> float:
            load = ["--workload=put2", "--keys=100", "--clients=1", "--warm-up=3", f"--seconds={seconds}"]
            report = json.loads(programs.run(*inside(region), program, "bench", "--json", *cluster, *load))
            return float(report["latency_ms"]["p50"])

        return in_all_regions(median)


def etcd(seconds: int) -> list[float]:
    """Its timeouts are those that its manual advises for such round trips."""
    with ExitStack() as stack:
        programs = Programs(stack)
        at, peers = ({n: f"{address(n)}:{port}" for n in REGIONS} for port in (2379, 2380))
        members = ",".join(f"n{n}=http://{peers[n]}" for n in REGIONS)
        for n in REGIONS:
            options = [f"--name=n{n}", f"--initial-cluster={members}"]
            options += ["--heartbeat-interval=200", "--election-timeout=2000"]
            options += [f"--{kind}-client-urls=http://{at[n]}" for kind in ("listen", "advertise")]
            options += [f"--{kind}-peer-urls=http://{peers[n]}" for kind in ("listen", "initial-advertise")]
            programs.serve(*inside(n), *WITHOUT_PROXY, "etcd", *options, stop_with=signal.SIGKILL)

        def control(*words: str) -> str:
            endpoints = "--endpoints=" + ",".join(at.values())
            return programs.run(*inside(1), *WITHOUT_PROXY, "etcdctl", endpoints, *words)

        programs.wait_until(lambda: control("put", "ready", "yes"))
        listed = (line.split(", ") for line in control("member", "list").splitlines())
        control("move-leader", next(member[0] for member in listed if member[2] == "n1"))
        client = [sys.executable, "-c", ETCD_CLIENT]
        return in_all_regions(lambda n: float(programs.run(*inside(n), *client, at[n], str(seconds))))


def main() -> None:
    """Reads the options, and compares."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("plimsoll", type=Path, help="the command-line tool")
    links = "round trips in ms between regions 1 and 2, 1 and 3, and 2 and 3 (default: 70 150 200)"
    parser.add_argument("--rtt", type=float, nargs=3, default=[70, 150, 200], help=links)
    parser.add_argument("--seconds", type=int, default=6, help="for each system (default: 6)")
    options = parser.parse_args()
    # An exception, unlike the default action, stops the servers and removes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    try:
        isolate()
        join(options.rtt)
        limits = [min(ms for pair, ms in zip(PAIRS, options.rtt, strict=True) if n in pair) for n in REGIONS]
        rows = {"nearest majority": limits, "Plimsoll": plimsoll(str(options.plimsoll.resolve()), options.seconds)}
        if shutil.which("etcd"):
            rows["etcd"] = etcd(options.seconds)
    except (BenchError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"error: {error}")
    print("| median write, ms | region 1 | region 2 | region 3 |\n|---|---|---|---|")
    for name, figures in rows.items():
        print(f"| {name} | " + " | ".join(f"{ms:.0f}" for ms in figures) + " |")


if __name__ == "__main__":
    main()
