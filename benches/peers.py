#!/usr/bin/env python3
"""Transfers on three local processes of Plimsoll, PostgreSQL, Redis and etcd, by turns.

Each system answers when two of its three processes have synced. Only Redis does not wait for the
second sync. The programs must be on the PATH, and PostgreSQL does not run as root.
docs/reference/performance.md says what can be compared. Linux only.
"""

import argparse
import asyncio
import base64
import json
import os
import random
import re
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ACCOUNTS = 100_000
NODES = (1, 2, 3)


def run(command, *more):
    done = subprocess.run([*command.split(), *more], capture_output=True, text=True, timeout=600)
    if done.returncode:
        raise RuntimeError(f"{command}: {done.stderr}")
    return done.stdout


def until(expected, *command):
    """Repeats a command until it prints this text."""
    for _ in range(150):
        try:
            if expected in (said := run(*command)):
                return
        except RuntimeError as error:
            said = error
        time.sleep(0.2)
    raise RuntimeError(f"the servers have not started: {said}")


def closed_loop(port, call, clients, seconds):
    """Each client makes one call after the other. Returns the count, and the median in ms."""
    latencies = []

    async def client(end):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        while (began := time.monotonic()) < end:
            await call(reader, writer, *random.sample(range(ACCOUNTS), 2))
            latencies.append(time.monotonic() - began)
        writer.close()

    async def everybody():
        await asyncio.gather(*(client(time.monotonic() + seconds) for _ in range(clients)))

    asyncio.run(everybody())
    return len(latencies), 1e3 * statistics.median(latencies)


def plimsoll(start):
    run("plimsoll certs all --nodes 3 --out credentials")
    run("plimsoll init --nodes 3 --out data")
    peers = " ".join(f"--peer {n}=127.0.0.1:741{n}" for n in NODES)
    for n in NODES:
        start(f"plimsoll serve --folder data/node-{n} --credentials credentials/node-{n} --listen 127.0.0.1:741{n} {peers}")

    def load(clients, seconds):
        nodes = peers.replace("--peer", "--node")
        said = run(f"plimsoll bench --cluster credentials/client {nodes} --keys {ACCOUNTS} --clients {clients} --seconds {seconds} --warm-up 0")
        return int(re.search(r"committed +(\d+)", said)[1]), float(re.search(r"p50 (\S+)", said)[1])

    return load


def postgresql(start):
    at = "-h 127.0.0.1 -p 7421"
    run("initdb --no-sync pg-1")
    for n in NODES:
        if n > 1:
            run(f"pg_basebackup {at} -R -c fast --no-sync -D pg-{n}")
        start(f"postgres -D pg-{n} -p 742{n} -k . -N 1100 -c", "synchronous_standby_names=ANY 1 (*)")
        until("accepting", f"pg_isready -h 127.0.0.1 -p 742{n}")
    table = "create table a (id int primary key, n bigint) with (fillfactor = 70)"
    run(f"psql {at} postgres -c", f"{table}; insert into a select generate_series(1, {ACCOUNTS}), 0; analyze a")
    draws = "".join(f"\\set {name} random(1, {ACCOUNTS})\n" for name in "xy")
    Path("transfer").write_text(draws + "update a set n = n + (id = :y)::int - (id = :x)::int where id in (:x, :y);")

    def load(clients, seconds):
        run(f"pgbench {at} -n -l -M prepared -f transfer -c {clients} -T {seconds} postgres")
        (log,) = Path().glob("pgbench_log.*")
        ends = [line.split()[2] for line in log.read_text().splitlines()]
        log.unlink()
        latencies = [int(end) / 1e3 for end in ends if end.isdigit()]
        return len(latencies), statistics.median(latencies)

    return load


def redis(start):
    for n in NODES:
        Path(f"redis-{n}").mkdir()
        role = "--repl-diskless-sync-delay 0" if n == 1 else "--replicaof 127.0.0.1 7431"
        start(f"redis-server --bind 127.0.0.1 --port 743{n} --dir redis-{n} --appendonly yes --appendfsync always {role}")
        until("role:master" if n == 1 else "link_status:up", f"redis-cli -p 743{n} info replication")

    async def call(reader, writer, x, y):
        writer.write(b"MULTI\r\nDECR %d\r\nINCR %d\r\nEXEC\r\nWAIT 1 0\r\n" % (x, y))
        said = b""
        while said.count(b"\n") < 7:
            said += await reader.read(256) or b"-ERR closed"
            assert b"-ERR" not in said, said

    return lambda clients, seconds: closed_loop(7431, call, clients, seconds)


def etcd(start):
    cluster = ",".join(f"n{n}=http://127.0.0.1:745{n}" for n in NODES)
    for n in NODES:
        client, peer = f"http://127.0.0.1:744{n}", f"http://127.0.0.1:745{n}"
        urls = f"--listen-client-urls {client} --advertise-client-urls {client} --listen-peer-urls {peer}"
        start(f"etcd --name n{n} {urls} --initial-advertise-peer-urls {peer} --initial-cluster {cluster}")
    until("OK", "etcdctl --endpoints 127.0.0.1:7441 put ready yes")
    leader = next(n for n in NODES if ", true," in run(f"etcdctl --endpoints 127.0.0.1:744{n} endpoint status"))

    async def call(reader, writer, *accounts):
        keys = (base64.b64encode(b"%d" % account).decode() for account in accounts)
        body = json.dumps({"success": [{"requestPut": {"key": key, "value": key}} for key in keys]})
        writer.write(f"POST /v3/kv/txn HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        head = await reader.readuntil(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 200"), head
        await reader.readexactly(int(re.search(rb"Content-Length: (\d+)", head)[1]))

    return lambda clients, seconds: closed_loop(7440 + leader, call, clients, seconds)


def processor_seconds(servers):
    """What these processes and their children have used."""
    pids, ticks = {str(server.pid) for server in servers}, 0
    for stat in Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = stat.read_text().rsplit(")", 1)[1].split()
        except OSError:
            continue
        if stat.parent.name in pids or fields[1] in pids:
            ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def compare(servers, arguments):
    loads = {}
    for system, own in servers.items():

        def start(command, *more):
            own.append(subprocess.Popen([*command.split(), *more], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))

        loads[system] = system(start)
        loads[system](16, 1)
    print("| | clients | commits/s | p50 ms | servers' processor us |\n|---|---|---|---|---|")
    for clients in arguments.clients:
        rows = {system: [] for system in loads}
        for system in list(loads) * arguments.rounds:
            before = processor_seconds(servers[system])
            count, middle = loads[system](clients, arguments.seconds)
            used = processor_seconds(servers[system]) - before
            rows[system].append((count / arguments.seconds, middle, 1e6 * used / count))
        for system, measured in rows.items():
            rate, middle, cost = map(statistics.median, zip(*measured))
            print(f"| {system.__name__} | {clients} | {rate:,.0f} | {middle:.2f} | {cost:,.0f} |", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, nargs="+", default=[1, 256])
    parser.add_argument("--seconds", type=int, default=10)
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    servers = {system: [] for system in (plimsoll, postgresql, redis, etcd)}
    # Unlike /tmp, this folder is on a disk.
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        os.chdir(folder)
        try:
            compare(servers, arguments)
        except (RuntimeError, OSError) as error:
            sys.exit(f"error: {error}")
        finally:
            started = sum(servers.values(), [])
            for server in started:
                server.terminate()
            for server in started:
                server.wait()


if __name__ == "__main__":
    main()
