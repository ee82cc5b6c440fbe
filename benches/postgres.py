#!/usr/bin/env python3
"""A queue and an indexed update on three local processes of Plimsoll and of PostgreSQL, by turns.

Both answer a commit when two of their three processes have synced it. Plimsoll's clients use QUIC,
and PostgreSQL's use prepared statements over TCP. Run as root, it starts PostgreSQL as `nobody`.
docs/reference/performance.md says what can be compared.
"""

import argparse
import json
import os
import pwd
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from pathlib import Path

NODES = (1, 2, 3)
ROWS = 10
# How many queues or rows each workload of `plimsoll bench` gets.
KEYS = {"queue": 1, "indexed": ROWS}

SCHEMA = f"""
drop table if exists queue, scores;
create table queue (id bigserial primary key, item bigint not null);
create table scores (id int primary key, score bigint not null);
create index on scores (score);
insert into scores select generate_series(1, {ROWS}), 0;
"""
# pgbench picks one of a workload's scripts for each transaction, with equal weights.
SCRIPTS = {
    "queue": {
        "push": "insert into queue (item) values (1) returning id;",
        "pop": "delete from queue where id = "
        "(select id from queue order by id for update skip locked limit 1) returning item;",
    },
    "indexed": {
        "score": f"\\set id random(1, {ROWS})\n"
        "update scores set score = score + 1 where id = :id returning score;",
    },
}
# A pop of an empty queue writes nothing and is no commit on either side, so PostgreSQL's count
# comes from its tables: the pushes, and the pushed items that are gone.
WRITES = {
    "queue": "select 2 * (select case when is_called then last_value else 0 end "
    "from queue_id_seq) - count(*) from queue",
    "indexed": "select sum(score) from scores",
}


class BenchError(Exception):
    """A program failed, or its result cannot be used."""


class Programs:
    """Runs programs in one directory as one user, and stops its servers when the stack closes."""

    def __init__(self, stack: ExitStack, user: pwd.struct_passwd | None = None) -> None:
        self.stack = stack
        # Unlike /tmp, this directory is on a disk.
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
        self.user = user
        self.servers: list[tuple[subprocess.Popen[str], Path]] = []
        if user:
            os.chown(self.directory, user.pw_uid, user.pw_gid)

    def spawn(self, command: list[str], output: int) -> subprocess.Popen[str]:
        """Starts a program, without the variables that could point it at another database."""
        return subprocess.Popen(
            command,
            cwd=self.directory,
            env={k: v for k, v in os.environ.items() if not k.startswith(("PG", "PLIMSOLL_"))},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            text=True,
            user=self.user.pw_uid if self.user else None,
            group=self.user.pw_gid if self.user else None,
            extra_groups=[] if self.user else None,
        )

    def run(self, *command: str) -> str:
        """Runs a program to its end, and returns what it printed."""
        process = self.spawn(list(command), subprocess.PIPE)
        try:
            printed, errors = process.communicate()
        finally:
            stop(process, signal.SIGTERM)
        if process.returncode:
            raise BenchError(f"{' '.join(command)}: {errors or printed}")
        return printed

    def serve(self, *command: str, stop_with: signal.Signals) -> None:
        """Starts a server."""
        path = self.directory / f"server-{len(self.servers) + 1}.log"
        with path.open("w") as log:
            server = self.spawn(list(command), log.fileno())
        self.stack.callback(stop, server, stop_with)
        self.servers.append((server, path))

    def wait_until(self, is_ready: Callable[[], object]) -> None:
        """Repeats a check for up to a minute, as long as all servers run."""
        deadline, why = time.monotonic() + 60, "not ready"
        while time.monotonic() < deadline:
            for server, log in self.servers:
                if server.poll() is not None:
                    raise BenchError(f"a server has exited: {log.read_text()}")
            try:
                if is_ready():
                    return
            except BenchError as error:
                why = str(error)
            time.sleep(0.2)
        raise BenchError(f"the servers have not started: {why}")


def stop(process: subprocess.Popen[str], how: signal.Signals) -> None:
    """Ends a process, unless it has ended already."""
    process.send_signal(how)
    try:
        process.wait(timeout=20)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def free_ports(kind: socket.SocketKind, nodes: Iterable[int] = NODES) -> dict[int, int]:
    """Finds a free loopback port for each node."""
    with ExitStack() as stack:
        sockets = {n: stack.enter_context(socket.socket(type=kind)) for n in nodes}
        for each in sockets.values():
            each.bind(("127.0.0.1", 0))
        return {n: each.getsockname()[1] for n, each in sockets.items()}


class Plimsoll:
    """A cluster of `plimsoll serve` processes."""

    def __init__(self, stack: ExitStack, program: str) -> None:
        self.program, self.programs = program, Programs(stack)
        self.programs.run(program, "certs", "all", f"--nodes={len(NODES)}", "--out=credentials")
        self.programs.run(program, "init", f"--nodes={len(NODES)}", "--out=data")
        at = {n: f"127.0.0.1:{port}" for n, port in free_ports(socket.SOCK_DGRAM).items()}
        peers = [f"--peer={n}={at[n]}" for n in NODES]
        self.nodes = [f"--node={n}={at[n]}" for n in NODES]
        http = free_ports(socket.SOCK_STREAM)
        self.http = f"127.0.0.1:{http[1]}"
        for n in NODES:
            own = [f"--folder=data/node-{n}", f"--credentials=credentials/node-{n}"]
            own += [f"--listen={at[n]}", f"--http=127.0.0.1:{http[n]}", "--http-open"]
            self.programs.serve(program, "serve", *own, *peers, stop_with=signal.SIGKILL)
        put = [program, "put", "--cluster=credentials/client", *self.nodes, "ready", "yes"]
        self.programs.wait_until(lambda: self.programs.run(*put) is not None)

    def measure(self, workload: str, clients: int, seconds: int) -> float:
        """Returns commits per second."""
        cluster = ["--cluster=credentials/client", *self.nodes]
        load = [f"--workload={workload}", f"--keys={KEYS[workload]}", f"--clients={clients}"]
        length = [f"--seconds={seconds}", "--warm-up=0.5"]
        printed = self.programs.run(self.program, "bench", "--json", *cluster, *load, *length)
        report = json.loads(printed)
        if report["unknown"] or report["refused"]:
            raise BenchError(f"calls of {workload} have failed: {printed}")
        return float(report["throughput"])


class Postgres:
    """A primary and two standbys, of which one must have synced a commit."""

    def __init__(self, stack: ExitStack, clients: int) -> None:
        self.binaries = postgres_binaries()
        self.programs = Programs(stack, pwd.getpwnam("nobody") if os.geteuid() == 0 else None)
        ports = free_ports(socket.SOCK_STREAM)
        self.primary = ["--host=127.0.0.1", f"--port={ports[1]}", "--username=bench"]
        settings = [
            "--listen_addresses=127.0.0.1",
            "--unix_socket_directories=",
            f"--max_connections={clients + 10}",
            "--fsync=on",
            "--synchronous_commit=on",
            "--synchronous_standby_names=ANY 1 (*)",
        ]
        self.run("initdb", "--no-sync", "--no-locale", "--auth=trust", "--username=bench", "node-1")
        for n in NODES:
            if n > 1:
                copy = ["--write-recovery-conf", "--checkpoint=fast", f"--pgdata=node-{n}"]
                self.run("pg_basebackup", *self.primary, *copy)
            server = [str(self.binaries / "postgres"), "-D", f"node-{n}", f"--port={ports[n]}"]
            # SIGQUIT is the immediate shutdown, which waits for no client and no standby.
            self.programs.serve(*server, *settings, stop_with=signal.SIGQUIT)
            self.wait_for_standbys(n - 1)

    def run(self, name: str, *arguments: str) -> str:
        """Runs one of PostgreSQL's programs."""
        return self.programs.run(str(self.binaries / name), *arguments)

    def sql(self, text: str) -> str:
        """Runs statements on the primary, and returns the result."""
        return self.run("psql", *self.primary, "-XAtq", "-c", text, "postgres").strip()

    def wait_for_standbys(self, count: int) -> None:
        """Waits until the primary answers, and so many standbys count for its quorum."""
        query = "select count(*) from pg_stat_replication where sync_state = 'quorum'"
        self.programs.wait_until(lambda: self.sql(query) == str(count))

    def measure(self, workload: str, clients: int, seconds: int) -> float:
        """Returns commits per second, on new tables that have no dead rows of an earlier round."""
        self.sql(SCHEMA)
        load = ["--no-vacuum", "--protocol=prepared", f"--client={clients}", f"--time={seconds}"]
        load.append(f"--jobs={min(clients, os.cpu_count() or 1)}")
        for name, script in SCRIPTS[workload].items():
            path = self.programs.directory / name
            path.write_text(script + "\n")
            path.chmod(0o644)
            load.append(f"--file={name}")
        printed = self.run("pgbench", *self.primary, *load, "postgres")
        count = re.search(r"actually processed: ([1-9]\d*)", printed)
        # This rate leaves out the time that the clients took to connect.
        rate = re.search(r"tps = ([\d.]+) \((?:without|excluding)", printed)
        if not count or not rate:
            raise BenchError(f"pgbench has reported no transactions: {printed}")
        return float(rate[1]) * int(self.sql(WRITES[workload])) / int(count[1])


def postgres_binaries() -> Path:
    """Finds the directory of PostgreSQL's programs, by pg_config or on the PATH."""
    if shutil.which("pg_config"):
        directory = Path(subprocess.check_output(["pg_config", "--bindir"], text=True).strip())
        if (directory / "initdb").exists():
            return directory
    if initdb := shutil.which("initdb"):
        return Path(initdb).resolve().parent
    raise BenchError("PostgreSQL's server is not installed, or its programs are not on the PATH")


def compare(program: str, clients: int, seconds: int, rounds: int) -> None:
    """Prints the median rates of each workload, and their ratio."""
    with ExitStack() as stack:
        plimsoll, postgres = Plimsoll(stack, program), Postgres(stack, clients)
        print(f"Commits/s with {clients} clients, medians of {rounds} rounds of {seconds} s\n")
        print("| workload | Plimsoll | PostgreSQL | ratio |\n|---|---|---|---|", flush=True)
        for workload in KEYS:
            ours, theirs = [], []
            for _ in range(rounds):
                ours.append(plimsoll.measure(workload, clients, seconds))
                theirs.append(postgres.measure(workload, clients, seconds))
            our, their = statistics.median(ours), statistics.median(theirs)
            print(f"| {workload} | {our:,.0f} | {their:,.0f} | {our / their:.2f} |", flush=True)


def main() -> None:
    """Reads the options, and compares."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--plimsoll", default="plimsoll", metavar="PATH", help="a release build")
    parser.add_argument("--seconds", type=int, default=4, help="of each measurement (default: 4)")
    parser.add_argument("--rounds", type=int, default=3, help="of each workload (default: 3)")
    parser.add_argument("--clients", type=int, default=64, help="of each system (default: 64)")
    options = parser.parse_args()
    if min(options.seconds, options.rounds, options.clients) < 1:
        parser.error("--seconds, --rounds and --clients must be at least 1")
    program = shutil.which(options.plimsoll)
    if not program:
        parser.error(f"{options.plimsoll} is not a program: give its path with --plimsoll")
    # An exception, unlike the default action, stops the servers and removes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    try:
        compare(str(Path(program).resolve()), options.clients, options.seconds, options.rounds)
    except (BenchError, OSError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit("interrupted")


if __name__ == "__main__":
    main()
