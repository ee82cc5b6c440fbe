#!/usr/bin/env python3
"""How a cluster scales with its groups, on local processes and in the simulator.

All nodes share this machine and its disk, so their plain throughput would say nothing. Instead:

1. Each cluster gets the same two loads, which separate the cost of gossip from that of a commit.
2. Each cluster gets as much load as it takes, on the whole machine and with a tenth of a core a node.
3. The simulator predicts these runs from a calibration without groups.

Ticks and timeouts of the real nodes are ten times as long as usual, so latencies say nothing.
"""

import argparse
import json
import math
import signal
import statistics
import sys
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import asdict, replace
from pathlib import Path

from bank import Bank, Load, Result, Shape
from postgres import BenchError
from predictions import BUNDLED, Simulator

# The last two are controls.
SHAPES = [Shape(3, 1), Shape(6, 2), Shape(12, 4), Shape(12, 4, by_tenant=False), Shape(12, 1)]
KEYS = ["declared", "found", "staged"]
RATES = [500, 3000]
# A commit takes longer in a larger cluster, so a fixed number of clients would measure its latency.
CLIENTS_PER_NODE = 128
FULL_CLIENTS = 2048
# With fewer idle cores than this, the machine may have been the limit.
IDLE_MIN = 0.1


def usual(shape: Shape) -> Load:
    """The full load by which clusters are compared."""
    return Load("declared", 0.1 if shape.groups > 1 and shape.by_tenant else 0, CLIENTS_PER_NODE * shape.nodes)


def full(shape: Shape) -> Load:
    """The load that fills the machine if there are no quotas."""
    return replace(usual(shape), clients=FULL_CLIENTS)


def paced(shape: Shape) -> list[Load]:
    """The loads that all clusters get alike."""
    return [replace(usual(shape), clients=rate // 2, rate=rate) for rate in RATES]


def shares(shape: Shape) -> list[float]:
    """The shares of transfers that are made to span two groups."""
    return [0, 0.1, 1] if usual(shape).across else [0]


def counts(load: Load, result: Result) -> bool:
    """Whether the cluster has kept up with its rate, or else its quotas were the limit."""
    if load.clients == FULL_CLIENTS:
        return True
    return result.idle >= IDLE_MIN if math.isinf(load.rate) else result.rate >= 0.9 * load.rate


class Measurements:
    """The results of all rounds. A file keeps them, so that a later call can add to them."""

    def __init__(self, path: Path | None) -> None:
        self.path = path
        kept = json.loads(path.read_text()) if path and path.exists() else {"runs": {}, "stored": {}}
        self.runs = {name: [Result(**one) for one in runs] for name, runs in kept["runs"].items()}
        self.stored: dict[str, int] = kept["stored"]

    def add(self, shape: Shape, load: Load, result: Result) -> None:
        """Keeps one result."""
        print(f"{shape} {load}: {result.rate:,.0f}/s, {result.idle:.1f} idle cores", file=sys.stderr)
        self.runs.setdefault(f"{shape} {load}", []).append(result)
        if self.path:
            self.path.write_text(json.dumps({"runs": self.runs, "stored": self.stored}, default=asdict))

    def median(self, shape: Shape, load: Load, what: str = "rate") -> float:
        """The median of the rate or of something used. It is NaN if no run counts."""
        runs = [one for one in self.runs.get(f"{shape} {load}", []) if counts(load, one)]
        return statistics.median([one.rate if what == "rate" else one.used[what] for one in runs] or [math.nan])


def measure(shape: Shape, options: argparse.Namespace, found: Measurements) -> None:
    """Runs the loads on a new cluster."""
    with ExitStack() as stack:
        bank = Bank(stack, options.build.resolve(), shape)
        for load in [*paced(shape), full(shape)]:
            found.add(shape, load, bank.measure(load, 1, options.seconds))
        if str(shape) not in found.stored:
            found.stored[str(shape)] = bank.stored()
        if options.cgroup:
            bank.limit(options.cgroup)
            # Crossing comes last, because its contributions are deleted during the next load.
            loads = [replace(usual(shape), keys=keys, across=across) for across in shares(shape) for keys in KEYS]
            for load in [usual(shape)] if options.brief else loads:
                found.add(shape, load, bank.measure(load, 2, options.seconds))


def table(title: str, columns: list[str], rows: Iterable[tuple[Shape, float, list[str]]]) -> None:
    """Prints the cells for some clusters and shares."""
    print(f"\n{title}\n\n| nodes | groups | across | {' | '.join(columns)} |\n{'|---' * (3 + len(columns))}|")
    for shape, across, cells in rows:
        share = f"{100 * across:.0f} %" if shape.by_tenant else "hashed singly"
        print(f"| {shape.nodes} | {shape.groups} | {share} | {' | '.join(cells)} |", flush=True)


def report(found: Measurements) -> None:
    """Prints what was measured."""

    def work(shape: Shape) -> list[str]:
        used = [[found.median(shape, load, what) for load in paced(shape)] for what in ("cores", "sent", "logged")]
        return [*(f"{low:,.0f}; {high:,.0f}" for low, high in used), f"{found.stored[str(shape)] // 1000:,}"]

    def rates(shape: Shape, across: float) -> list[str]:
        return [f"{found.median(shape, replace(usual(shape), keys=keys, across=across)):,.0f}" for keys in KEYS]

    columns = ["processor µs", "bytes sent", "bytes logged", "kB stored"]
    title = f"The busiest node's work for each commit, at {RATES[0]} and {RATES[1]} a second"
    table(title, columns, ((shape, usual(shape).across, work(shape)) for shape in SHAPES))
    rows = ((shape, across, rates(shape, across)) for shape in SHAPES for across in shares(shape))
    table("Commits a second under equal quotas", KEYS, rows)


def predict(simulator: Simulator, found: Measurements) -> None:
    """Prints the errors of the simulator."""

    def errors(shape: Shape) -> list[str]:
        ratios = [simulator.here(shape, one).used["cores"] / found.median(shape, one, "cores") for one in paced(shape)]
        ratios.append(simulator.together(shape, full(shape)).rate / found.median(shape, full(shape)))
        ratios.append(simulator.here(shape, usual(shape)).rate / found.median(shape, usual(shape)))
        return [f"{100 * ratio - 100:+.0f} %" for ratio in ratios]

    columns = [*(f"processor time at {rate}/s" for rate in RATES), "rate", "rate under quotas"]
    table("Errors of the simulator", columns, ((shape, usual(shape).across, errors(shape)) for shape in SHAPES))


def main() -> None:
    """Reads the options, measures, and prints the tables."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("build", type=Path, help="a directory with plimsoll, plimsoll-bank and plimsoll-sim")
    parser.add_argument("--cgroup", type=Path, help="a control group with the cpu controller, to make others in")
    parser.add_argument("--seconds", type=float, default=5, help="of each load (default: 5)")
    parser.add_argument("--rounds", type=int, default=1, help="how often the clusters take turns (default: 1)")
    parser.add_argument("--brief", action="store_true", help="under quotas, only declared keys with a tenth across")
    parser.add_argument("--measurements", type=Path, help="a file to whose results the rounds are added")
    parser.add_argument("--predict", action="store_true", help="run the simulator too")
    parser.add_argument("--calibration", type=Path, default=BUNDLED, help="its file (default: that of two-cores)")
    options = parser.parse_args()
    # An exception, unlike the default action, stops the servers and removes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    try:
        found = Measurements(options.measurements)
        for shape in SHAPES * options.rounds:
            measure(shape, options, found)
        if len(found.stored) < len(SHAPES):
            raise BenchError("not all clusters are measured: give --rounds 1 or more")
        report(found)
        if options.predict:
            with ExitStack() as stack:
                predict(Simulator(stack, options.build.resolve(), options.calibration), found)
    except (BenchError, OSError) as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
