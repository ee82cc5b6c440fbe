"""The clusters of benches/groups.py in the simulator, with prices that are fitted to them."""

import json
import math
import statistics
import tomllib
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from bank import SLOWER, Load, Result, Shape
from postgres import BenchError, Programs

BUNDLED = Path(__file__).resolve().parent.parent / "sim/data/two-cores.toml"
# The parts of a node that are measured separately, with their simulated threads.
THREADS = {"protocol": ["protocol"], "evaluation": ["executor"], "rest": ["log", "flush"]}
CLIENTS_PER_MACHINE = 512
SCENARIO = """
[world]
regions = ["here"]
client = "library"
network = { transport = "quic", jitter_ms = 0.02, bandwidth_mbit_per_s = 10_000 }
machine = { calibration = "fitted.toml" }
profile = { base = "lan" }
[workload]
keys = 100_000
"""


def parts(used: Callable[[str], float]) -> dict[str, float]:
    """Divides the processor time of a node."""
    named = {part: used(part) for part in ("protocol", "evaluation")}
    return named | {"rest": used("cores") - sum(named.values())}


class Simulator:
    """Runs declared transfers, with a factor on the bundled prices for each part of a node."""

    def __init__(self, stack: ExitStack, build: Path) -> None:
        self.programs, self.program = Programs(stack), str(build / "plimsoll-sim")
        self.factors = dict.fromkeys(THREADS, 1.0)
        self.bundled = tomllib.loads(BUNDLED.read_text())
        (self.programs.directory / "scenario.toml").write_text(SCENARIO)

    def fit(self, trials: list[tuple[Shape, Load]], measured: Callable[[Shape, Load, str], float]) -> None:
        """Makes each part take its measured time, in the geometric mean of the trials."""

        def ratios(shape: Shape, load: Load) -> dict[str, float]:
            real = parts(lambda what: measured(shape, load, what))
            if not all(time_us > 0 for time_us in real.values()):
                raise BenchError(f"no run of {load} on {shape} counts: measure again on an idle machine")
            return {part: real[part] / us for part, us in parts(self.here(shape, load).used.__getitem__).items()}

        # How often a thread wakes depends on its prices.
        for _ in range(2):
            found = [ratios(*trial) for trial in trials]
            for part, factor in self.factors.items():
                self.factors[part] = round(factor * statistics.geometric_mean(one[part] for one in found), 2)

    def here(self, shape: Shape, load: Load) -> Result:
        """Predicts a run of the local processes. Those in a closed loop have quotas."""
        settings = [f"world.profile.{setting}" for setting in shape.timing()]
        if math.isinf(load.rate):
            # A real quota is not charged for the time that the machine's host takes.
            factor = SLOWER * self.bundled["usable"]
            settings.append(f"faults.slow=[{{place='here', part='quota', factor={factor}, from_s=0, until_s=5}}]")
            return self.run(shape, load, ["world.warm_up_s=2", "world.load_s=5", *settings])
        settings.append(f"workload.arrivals.open.rate_per_s={load.rate / load.clients}")
        return self.run(shape, load, ["world.warm_up_s=0.5", "world.load_s=2.5", *settings])

    def apart(self, shape: Shape, load: Load) -> Result:
        """Predicts a cluster with the usual timing, and two cores for each node."""
        full = replace(load, clients=CLIENTS_PER_MACHINE * shape.nodes)
        return self.run(shape, full, ["world.warm_up_s=0.15", "world.load_s=0.45"])

    def calibration(self) -> str:
        """The bundled calibration with the factors."""
        lines = [f"usable = {self.bundled['usable']}", "embedded = {}"]
        lines += [f"probes.{name} = {value}" for name, value in self.bundled["probes"].items()]
        for part, threads in THREADS.items():
            for thread in threads:
                prices = self.bundled["quic"][thread].items()
                lines += [f"quic.{thread}.{name} = {us * self.factors[part]}" for name, us in prices]
        return "\n".join(lines)

    def run(self, shape: Shape, load: Load, settings: list[str]) -> Result:
        """Simulates one seed."""
        (self.programs.directory / "fitted.toml").write_text(self.calibration())
        settings = [*settings, f"world.nodes_per_region={shape.nodes}", f"workload.clients_per_region={load.clients}"]
        if shape.groups > 1:
            spans = [1 - load.across, load.across] if shape.by_tenant else []
            settings.append(f"world.groups={{count={shape.groups}, replicas=3, spans={spans}}}")
        self.programs.run(self.program, "run", "scenario.toml", "--json=run.json", *(f"--set={one}" for one in settings))
        report = json.loads((self.programs.directory / "run.json").read_text())
        rate, busy = report["throughput_per_virtual_second"], {one["part"]: one["share"] for one in report["busiest"]}
        busy["cores"] *= self.bundled["probes"]["cores"]
        return Result(rate, math.inf, {part: 1e6 * self.bundled["usable"] * share / rate for part, share in busy.items()})
