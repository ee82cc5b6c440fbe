#!/usr/bin/env python3
"""Transfers on three local processes each of Plimsoll, Redis, PostgreSQL and etcd, by turns.

It builds Plimsoll and the load generator, and leaves out the peers that are not installed. Each
system answers when two of its three processes have synced, except that Redis does not wait for the
second sync. docs/reference/performance.md says what can be compared. Linux only.
"""

import argparse
import json
import os
import resource
import shutil
import signal
import socket
import statistics
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from postgres import (
    NODES,
    BenchError,
    Plimsoll,
    Postgres,
    Programs,
    free_ports,
    postgres_binaries,
)

ACCOUNTS = 100_000
# How long each load runs before it is measured, as in the load generator.
WARM_UP_S = 0.5
# How many transfers share a request where they are pipelined or batched.
DEPTH = 16


@dataclass
class Result:
    """What one turn has measured."""

    rate: float
    p50_ms: float
    p99_ms: float


@dataclass
class Contender:
    """One way to load one system. `load` takes the number of clients and the seconds."""

    name: str
    programs: Programs
    load: Callable[[int, int], Result]
    depth: int = 1


def reported(printed: str) -> Result:
    """Reads the JSON of `plimsoll bench` or of the load generator."""
    report = json.loads(printed)
    if report.get("unknown") or report.get("refused"):
        raise BenchError(f"calls have failed: {printed}")
    return Result(report["throughput"], report["latency_ms"]["p50"], report["latency_ms"]["p99"])


def generated(name: str, programs: Programs, command: list[str], depth: int = 1) -> Contender:
    """A contender under the load generator. `command` ends with the server's address."""

    def load(clients: int, seconds: int) -> Result:
        return reported(programs.run(*command, str(clients), str(depth), str(seconds)))

    return Contender(name, programs, load, depth)


def plimsoll(stack: ExitStack, program: str, generator: str) -> list[Contender]:
    """Plimsoll over QUIC, over HTTP, and over HTTP in batches."""
    cluster = Plimsoll(stack, program)
    bench = [program, "bench", "--json", "--cluster=credentials/client", *cluster.nodes]

    def load(clients: int, seconds: int) -> Result:
        options = [f"--clients={clients}", f"--seconds={seconds}", f"--warm-up={WARM_UP_S}"]
        # Another seed each time, so that no turn repeats the keys of the one before.
        options += [f"--keys={ACCOUNTS}", f"--seed={int.from_bytes(os.urandom(4))}"]
        return reported(cluster.programs.run(*bench, *options))

    http = [generator, "http", cluster.http]
    return [
        Contender("Plimsoll, QUIC", cluster.programs, load),
        generated("Plimsoll, HTTP", cluster.programs, http),
        generated(f"Plimsoll, HTTP batches of {DEPTH}", cluster.programs, http, DEPTH),
    ]


def redis(stack: ExitStack, generator: str) -> list[Contender]:
    """A primary and two replicas that sync every write, with and without pipelining."""
    programs, ports = Programs(stack), free_ports(socket.SOCK_STREAM)

    def says(port: int, text: str) -> bool:
        return text in programs.run("redis-cli", "-h", "127.0.0.1", "-p", str(port), "info")

    for n, port in ports.items():
        (programs.directory / f"node-{n}").mkdir()
        options = f"--bind 127.0.0.1 --port {port} --dir node-{n} --repl-diskless-sync-delay 0"
        options += " --appendonly yes --appendfsync always"
        options += f" --replicaof 127.0.0.1 {ports[1]}" if n > 1 else ""
        programs.serve("redis-server", *options.split(), "--save", "", stop_with=signal.SIGKILL)
        programs.wait_until(partial(says, port, "link_status:up" if n > 1 else "role:master"))
    command = [generator, "redis", f"127.0.0.1:{ports[1]}"]
    return [
        generated("Redis", programs, command),
        generated(f"Redis, pipelines of {DEPTH}", programs, command, DEPTH),
    ]


def etcd(stack: ExitStack, generator: str) -> list[Contender]:
    """Three members, of which the leader gets the load."""
    programs = Programs(stack)
    peers = {n: f"http://127.0.0.1:{port}" for n, port in free_ports(socket.SOCK_STREAM).items()}
    at = {n: f"127.0.0.1:{port}" for n, port in free_ports(socket.SOCK_STREAM).items()}
    for n in NODES:
        options = [f"--name=n{n}", "--initial-cluster=" + ",".join(f"n{m}={peers[m]}" for m in NODES)]
        options += [f"--{kind}-client-urls=http://{at[n]}" for kind in ("listen", "advertise")]
        options += [f"--{kind}-peer-urls={peers[n]}" for kind in ("listen", "initial-advertise")]
        programs.serve("etcd", *options, stop_with=signal.SIGKILL)

    def control(n: int, *words: str) -> str:
        return programs.run("etcdctl", f"--endpoints={at[n]}", *words)

    programs.wait_until(lambda: all(control(n, "put", "ready", "yes") for n in NODES))
    leader = next(n for n in NODES if ", true," in control(n, "endpoint", "status"))
    return [generated("etcd", programs, [generator, "etcd", at[leader]])]


def postgresql(stack: ExitStack, clients_max: int) -> list[Contender]:
    """A primary and two standbys under pgbench, with one statement for a transfer."""
    cluster = Postgres(stack, clients_max)
    cluster.sql("create table a (id int primary key, n bigint) with (fillfactor = 70)")
    cluster.sql(f"insert into a select generate_series(1, {ACCOUNTS}), 0; analyze a")
    script = cluster.programs.directory / "transfer"
    draws = "".join(f"\\set {name} random(1, {ACCOUNTS})\n" for name in "xy")
    script.write_text(draws + "update a set n = n + (id = :y)::int - (id = :x)::int where id in (:x, :y);")
    script.chmod(0o644)

    def load(clients: int, seconds: int) -> Result:
        options = ["--no-vacuum", "--log", "--protocol=prepared", "--file=transfer"]
        options += [f"--client={clients}", f"--time={seconds}"]
        cluster.run("pgbench", *cluster.primary, *options, "postgres")
        (log,) = cluster.programs.directory.glob("pgbench_log.*")
        ends = [line.split()[2] for line in log.read_text().splitlines()]
        log.unlink()
        ms = sorted(int(end) / 1e3 for end in ends if end.isdigit())
        if not ms:
            raise BenchError("pgbench has committed nothing")
        return Result(len(ms) / seconds, ms[len(ms) // 2], ms[len(ms) * 99 // 100])

    return [Contender("PostgreSQL", cluster.programs, load)]


def processor_seconds(programs: Programs) -> float:
    """What these servers with their children have used, and all clients that have ended."""
    pids, ticks = {str(server.pid) for server, _ in programs.servers}, 0
    for stat in Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = stat.read_text().rsplit(")", 1)[1].split()
        except OSError:
            continue
        if stat.parent.name in pids or fields[1] in pids:
            ticks += sum(map(int, fields[11:15]))
    clients = resource.getrusage(resource.RUSAGE_CHILDREN)
    return ticks / os.sysconf("SC_CLK_TCK") + clients.ru_utime + clients.ru_stime


def compare(contenders: list[Contender], clients: int, seconds: int, rounds: int) -> None:
    """Prints the rows for one number of clients: medians over rounds, also of the ratios."""
    able = [one for one in contenders if clients % one.depth == 0]
    turns: dict[str, list[tuple[float, float, float, float]]] = {one.name: [] for one in able}
    for number in range(rounds):
        for one in reversed(able) if number % 2 else able:
            before = processor_seconds(one.programs)
            result = one.load(clients, seconds)
            used = processor_seconds(one.programs) - before
            loaded_s = seconds + (0 if one.name == "PostgreSQL" else WARM_UP_S)
            cost_us = 1e6 * used / (result.rate * loaded_s)
            turns[one.name].append((result.rate, result.p50_ms, result.p99_ms, cost_us))
    for name, rows in turns.items():
        rate, p50, p99, cost = map(statistics.median, zip(*rows, strict=True))
        ratios = [own[0] / of_redis[0] for own, of_redis in zip(rows, turns.get("Redis", []), strict=False)]
        ratio = f"{statistics.median(ratios):.2f}" if ratios else ""
        print(f"| {name} | {clients} | {rate:,.0f} | {ratio} | {p50:.2f} | {p99:.1f} | {cost:,.0f} |", flush=True)


def build(package: str, program: str) -> str:
    """Makes a release build of a program of this repository, and returns its path."""
    command = ["cargo", "build", "--release", "--message-format=json-render-diagnostics", "-p", package]
    printed = subprocess.check_output(command, cwd=Path(__file__).parent, text=True)
    built = (json.loads(line).get("executable") for line in printed.splitlines())
    return str(next(path for path in built if path and Path(path).name == program))


def has_postgres() -> bool:
    """Whether PostgreSQL's server is installed."""
    try:
        return postgres_binaries().exists()
    except BenchError:
        return False


def run(options: argparse.Namespace) -> None:
    """Starts the systems, and compares them."""
    program = options.plimsoll or build("plimsoll-cli", "plimsoll")
    generator = build("plimsoll-load", "plimsoll-load")
    with ExitStack() as stack:
        contenders = plimsoll(stack, str(Path(program).resolve()), generator)
        peers: list[tuple[str, object, Callable[[], list[Contender]]]] = [
            ("redis", shutil.which("redis-server"), partial(redis, stack, generator)),
            ("postgresql", has_postgres(), partial(postgresql, stack, max(options.clients))),
            ("etcd", shutil.which("etcd"), partial(etcd, stack, generator)),
        ]
        for name, is_installed, start in peers:
            if name in options.peers and is_installed:
                contenders += start()
            elif name in options.peers:
                print(f"{name} is not installed, and is left out", file=sys.stderr)
        for one in contenders:
            # This writes most accounts.
            one.load(max(one.depth, max(options.clients) // one.depth * one.depth), 2)
        print("| | clients | commits/s | by Redis's | p50 ms | p99 ms | processor µs |")
        print("|---|---|---|---|---|---|---|")
        for clients in options.clients:
            compare(contenders, clients, options.seconds, options.rounds)


def main() -> None:
    """Reads the options, and compares."""
    parser = argparse.ArgumentParser(description=__doc__)
    peers = ["redis", "postgresql", "etcd"]
    parser.add_argument("--plimsoll", metavar="PATH", help="a release build (default: build one)")
    parser.add_argument("--peers", nargs="*", choices=peers, default=peers, help="(default: all)")
    parser.add_argument("--clients", type=int, nargs="+", default=[1, 256], help="(default: 1 256)")
    parser.add_argument("--seconds", type=int, default=3, help="of each turn (default: 3)")
    parser.add_argument("--rounds", type=int, default=5, help="turns of each system (default: 5)")
    options = parser.parse_args()
    if min(options.seconds, options.rounds, *options.clients) < 1:
        parser.error("--seconds, --rounds and --clients must be at least 1")
    # An exception, unlike the default action, stops the servers and removes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    try:
        run(options)
    except (BenchError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit("interrupted")


if __name__ == "__main__":
    main()
