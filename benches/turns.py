#!/usr/bin/env python3
"""Compares runs of `plimsoll bench` on a machine whose speed varies within seconds.

All runs go on at once, but only one has the processors: the others are stopped. Turns are short, so
each run meets the same moods of the machine. Latencies include the stops, and are not shown.

    benches/turns.py "old/plimsoll bench" "new/plimsoll bench" "new/plimsoll bench --groups 4"

It is for databases in one process. Rate and time are also given as ratios to the first command.
"""

import argparse
import itertools
import re
import shlex
import signal
import statistics
import subprocess
import sys
import time

# Long beside a commit, and short beside the silence after which a node is suspected.
TURN_S = 0.08
# The runs open their databases side by side, before the turns begin.
OPENING_S = 1
WARM_UP_S = 3


def one_round(commands, seconds):
    """The commits a second and the processor us a commit of each command."""
    times = ["--seconds", str(seconds), "--warm-up", str(WARM_UP_S)]
    runs = [subprocess.Popen(shlex.split(command) + times, stdout=subprocess.PIPE, text=True) for command in commands]
    try:
        time.sleep(OPENING_S)
        end = time.monotonic() + WARM_UP_S + seconds
        for run in runs:
            run.send_signal(signal.SIGSTOP)
        for run in itertools.takewhile(lambda _: time.monotonic() < end, itertools.cycle(runs)):
            run.send_signal(signal.SIGCONT)
            time.sleep(TURN_S)
            run.send_signal(signal.SIGSTOP)
    finally:
        for run in runs:
            run.send_signal(signal.SIGCONT)
    figures = []
    for command, run, text in [(command, run, run.communicate()[0]) for command, run in zip(commands, runs)]:
        found = re.search(r"^committed .*: (\d+)/s$.*^processor +([\d.]+) us", text, re.M | re.S)
        if run.returncode or not found:
            sys.exit(f"`{command}` has failed, or is no `plimsoll bench`:\n{text}")
        figures.append((int(found[1]) * len(runs), float(found[2])))
    return figures


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commands", nargs="+", help="without --seconds and --warm-up")
    parser.add_argument("--seconds", type=int, default=12, help="of a round, for all commands together")
    parser.add_argument("--rounds", type=int, default=5)
    given = parser.parse_args()
    rounds = [one_round(given.commands, given.seconds) for _ in range(given.rounds)]
    print(f"{'commits/s':>9} {'us':>6} {'rate':>5} {'time':>5}  least to most")
    for place, command in enumerate(given.commands):
        rate, cost = (statistics.median(figures[place][kind] for figures in rounds) for kind in (0, 1))
        rates, costs = ([figures[place][kind] / figures[0][kind] for figures in rounds] for kind in (0, 1))
        ratios = f"{statistics.median(rates):5.2f} {statistics.median(costs):5.2f}  {min(costs):.2f} to {max(costs):.2f}"
        print(f"{rate:9.0f} {cost:6.1f} {ratios}   {command}")


if __name__ == "__main__":
    main()
