"""A cluster of `plimsoll-bank` processes with its clients, and what its nodes use. Linux only."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from postgres import BenchError, Programs, free_ports, stop

# Ticks and timeouts are so many times as long as usual, and a quota is one core divided by this.
SLOWER = 10
PERIOD_US = 20_000


@dataclass(frozen=True)
class Shape:
    """A cluster. Accounts are placed by their tenants, or else hashed singly."""

    nodes: int
    groups: int
    by_tenant: bool = True

    def timing(self) -> list[str]:
        """The settings with which gossip takes the share of a quota that it would take of a core."""
        tick = max(1, 0.4 * (self.nodes - 1) if self.groups > 1 else 0)
        usual = {"active_tick": tick, "quiet_tick": 8, "retransmit_min": 20, "retransmit_max": 1000}
        usual |= {"gap_grace": 2, "fetch_after": 50, "suspect_after": 500}
        return [f"{name}_ms={round(SLOWER * ms)}" for name, ms in usual.items()]


@dataclass(frozen=True)
class Load:
    """Transfers, of which a share is made to span two groups. Without a rate the loop is closed."""

    keys: str
    across: float
    clients: int
    rate: float = float("inf")


@dataclass(frozen=True)
class Result:
    """Commits a second, idle cores, and the most that any node has used for each of all commits."""

    rate: float
    idle: float
    used: dict[str, float]


class Bank:
    """The processes of a cluster. `build` is the directory with the programs."""

    def __init__(self, stack: ExitStack, build: Path, shape: Shape) -> None:
        self.programs, self.tool = Programs(stack), str(build / "plimsoll")
        run, directory = self.programs.run, self.programs.directory
        (directory / "rules.toml").write_text('[[place]]\ntable = "accounts"\nhashed_by = "u32"\n')
        divided = [f"--groups={shape.groups}"] + ["--place=rules.toml"] * shape.by_tenant
        run(self.tool, "certs", "all", f"--nodes={shape.nodes}", "--out=credentials")
        run(self.tool, "init", f"--nodes={shape.nodes}", *(divided if shape.groups > 1 else []), "--out=data")
        run("cc", "-shared", "-fPIC", "-O2", "-o", "sent.so", str(Path(__file__).resolve().with_name("sent.c")), "-ldl")
        ports = free_ports(socket.SOCK_DGRAM, range(1, shape.nodes + 1))
        self.access = ["--cluster=credentials/client", *(f"--node={n}=127.0.0.1:{port}" for n, port in ports.items())]
        bank = [str(build / "plimsoll-bank"), ",".join(f"127.0.0.1:{port}" for port in ports.values())]
        for number in ports:
            node = [*bank, "node", str(number), *shape.timing()]
            self.programs.serve("env", "LD_PRELOAD=./sent.so", *node, stop_with=signal.SIGKILL)
        self.programs.wait_until(lambda: run(self.tool, "put", *self.access, "ready", "yes") is not None)
        self.clients = subprocess.Popen(
            [*bank, "clients"], cwd=directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        stack.callback(stop, self.clients, signal.SIGKILL)
        self.order("count")

    def order(self, line: str) -> int:
        """Gives the clients an order, and returns how many transfers have committed so far."""
        assert self.clients.stdin and self.clients.stdout
        print(line, file=self.clients.stdin, flush=True)
        match self.clients.stdout.readline().split():
            case [committed, "0"]:
                return int(committed)
            case _:
                raise BenchError("clients have failed")

    def limit(self, parent: Path) -> None:
        """Moves each node into a control group of its own below `parent`, of version 1 or 2."""
        for server, _ in self.programs.servers:
            own = parent / f"plimsoll-{server.pid}"
            own.mkdir()
            self.programs.stack.callback(own.rmdir)
            self.programs.stack.callback(stop, server, signal.SIGKILL)
            if (own / "cpu.max").exists():
                (own / "cpu.max").write_text(f"{PERIOD_US // SLOWER} {PERIOD_US}")
            else:
                (own / "cpu.cfs_period_us").write_text(str(PERIOD_US))
                (own / "cpu.cfs_quota_us").write_text(str(PERIOD_US // SLOWER))
            (own / "cgroup.procs").write_text(str(server.pid))

    def used(self, pid: int) -> Counter[str]:
        """A node's microseconds (`cores`, `protocol`, `evaluation`) and bytes (`sent`, `logged`)."""
        sent = (self.programs.directory / f"sent-{pid}").read_bytes()
        fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
        used = Counter(sent=int.from_bytes(sent, sys.byteorder))
        used["cores"] = 1_000_000 * (int(fields[11]) + int(fields[12])) // os.sysconf("SC_CLK_TCK")
        for thread in Path(f"/proc/{pid}/task").iterdir():
            # A thread may end meanwhile. Linux keeps 15 letters of a name like plimsoll-n12-log.
            with suppress(FileNotFoundError, ProcessLookupError):
                kind = "".join((thread / "comm").read_text().split("-")[2:])[:2]
                time_us = int((thread / "schedstat").read_text().split()[0]) // 1000
                if kind == "lo":
                    used["logged"] += int((thread / "io").read_text().split("wchar:")[1].split()[0])
                elif kind in ("pr", "ex"):
                    used["protocol" if kind == "pr" else "evaluation"] += time_us
        return used

    def measure(self, load: Load, warm_up_s: float, seconds: float) -> Result:
        """Runs a load."""
        self.order(f"{load.keys} {load.across} {load.clients} {load.rate}")
        looks = []
        for pause in (warm_up_s, seconds):
            time.sleep(pause)
            committed, clock = self.order("count"), Path("/proc/uptime").read_text().split()
            nodes = [self.used(server.pid) for server, _ in self.programs.servers]
            looks.append(([committed, *map(float, clock)], nodes))
        self.order("stop")
        commits, passed_s, idle_s = (new - old for old, new in zip(looks[0][0], looks[1][0], strict=True))
        if not commits:
            raise BenchError(f"nothing has committed under {load}")
        nodes = [new - old for old, new in zip(looks[0][1], looks[1][1], strict=True)]
        most = {what: max(node[what] for node in nodes) / commits for what in looks[1][1][0]}
        return Result(commits / passed_s, idle_s / passed_s, most)

    def stored(self) -> int:
        """The most bytes of rows that a node has on disk, once all are flushed."""
        time.sleep(6)
        status = json.loads(self.programs.run(self.tool, "status", "--json", *self.access))
        return max(sum(int(table["bytes"]) for table in node["tables"]) for node in status["nodes"])
