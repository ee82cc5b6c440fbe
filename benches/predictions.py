"""The clusters of benches/groups.py in the simulator."""

import json
import math
import tomllib
from contextlib import ExitStack
from pathlib import Path

from bank import SLOWER, Load, Result, Shape
from postgres import Programs

BUNDLED = Path(__file__).resolve().parent.parent / "sim/data/two-cores.toml"
SCENARIO = """
[world]
regions = ["here"]
client = "library"
network = { transport = "quic", jitter_ms = 0.02, bandwidth_mbit_per_s = 10_000 }
machine = { calibration = "machine.toml" }
profile = { base = "lan" }
[workload]
keys = 100_000
"""


class Simulator:
    """Runs declared transfers on machines with the calibration in a file."""

    def __init__(self, stack: ExitStack, build: Path, calibration: Path) -> None:
        self.programs, self.program = Programs(stack), str(build / "plimsoll-sim")
        self.calibration = tomllib.loads(calibration.read_text())
        (self.programs.directory / "machine.toml").write_text(calibration.read_text())
        (self.programs.directory / "scenario.toml").write_text(SCENARIO)

    def here(self, shape: Shape, load: Load) -> Result:
        """Predicts a run of the local processes. Those in a closed loop have quotas."""
        settings = [f"world.profile.{setting}" for setting in shape.timing()]
        if math.isinf(load.rate):
            # A real quota is not charged for the time that the machine's host takes.
            factor = SLOWER * self.calibration["usable"]
            settings.append(f"faults.slow=[{{place='here', part='quota', factor={factor}, from_s=0, until_s=5}}]")
            return self.run(shape, load, ["world.warm_up_s=2", "world.load_s=5", *settings])
        settings.append(f"workload.arrivals.open.rate_per_s={load.rate / load.clients}")
        return self.run(shape, load, ["world.warm_up_s=0.5", "world.load_s=2.5", *settings])

    def together(self, shape: Shape, load: Load) -> Result:
        """Predicts a run without quotas, in which nodes and clients fill the machine."""
        settings = [f"world.profile.{setting}" for setting in shape.timing()]
        return self.run(shape, load, ["world.machine.layout=together", "world.warm_up_s=1", "world.load_s=3", *settings])

    def run(self, shape: Shape, load: Load, settings: list[str]) -> Result:
        """Simulates one seed."""
        settings = [*settings, f"world.nodes_per_region={shape.nodes}", f"workload.clients_per_region={load.clients}"]
        if shape.groups > 1:
            # Without spans the simulated audits, which the real clients lack, would touch all groups.
            across = load.across if shape.by_tenant else 1 - 1 / shape.groups
            spans = [1 - across, across]
            settings.append(f"world.groups={{count={shape.groups}, replicas=3, spans={spans}}}")
        self.programs.run(self.program, "run", "scenario.toml", "--json=run.json", *(f"--set={one}" for one in settings))
        report = json.loads((self.programs.directory / "run.json").read_text())
        rate, busy = report["throughput_per_virtual_second"], {one["part"]: one["share"] for one in report["busiest"]}
        busy["cores"] *= self.calibration["probes"]["cores"]
        usable = self.calibration["usable"]
        return Result(rate, math.inf, {part: 1e6 * usable * share / rate for part, share in busy.items()})
