#!/usr/bin/env python3
"""Makes and compares the tables of `run` and of `../bulk/run count`.

    figures.py print [FIGURE ...]    prints the table of the callgrind profiles in the current directory
    figures.py groups                compares the profiles in the directories 1 and 4
    figures.py latency               prints the counts of a few clients, and fails if one exceeds its limit
    figures.py features              prints what a total and a history add to a write, and fails beyond the limits
    figures.py bulk [FIGURE ...]     prints the instructions for a row of whole tables, and fails beyond the limits
    figures.py compare OLD NEW       fails if the instructions of a figure have risen by 3 % or more
"""

import math
import os
import re
import shutil
import sys
from pathlib import Path

ALLOCATORS = "malloc|calloc|realloc|posix_memalign"
MERGERS = r".*::merge_if_there_is_room"
PROCESSES = {"embedded": ["embedded"], "cluster": ["client", "node1", "node2", "node3"]}
# Runs repeat within 1 %.
RISE_PERCENT = 3
LATENCY_LIMITS = {
    ("get_1", "wake-ups"): 4.4,
    ("get_64", "instructions"): 41_000,
    ("beside_1", "sends"): 6.5,
    ("mix_16", "virtual_us"): 1_150,
    ("update_1", "virtual_us"): 200,
    ("update_1", "wake-ups"): 14.5,
    ("update_4", "virtual_us"): 250,
    ("update_64", "syncs"): 0.07,
    ("update_64", "instructions"): 117_000,
}
# As multiples of the same write in a plain table.
FEATURE_LIMITS = {("total", "update"): 1.25, ("total", "insert"): 1.25, ("history", "update"): 1.5}
# Instructions for a row, with merges.
BULK_LIMITS = {
    "load": 24_000,
    "scan": 3_000,
    "sum": 3_300,
    "by_index": 7_400,
    "update_100": 17_000,
    "update_5000": 15_500,
    "delete": 18_000,
    "restore": 15_000,
    "index": 7_000,
    "unique": 9_500,
    "index_busy": 7_000,
    "drop_index": 5_000,
    "add_field": 1_000,
    "migrate": 15_000,
}


def calls_of(profile: str, names: str) -> list[tuple[int, int]]:
    """For each call site of these functions, the number of calls and their instructions."""
    ids = set(re.findall(rf"^c?fn=\((\d+)\) (?:{names})(?:'|$)", profile, re.MULTILINE))
    sites = re.findall(r"^cfn=\((\d+)\).*\ncalls=(\d+).*\n\S+ (\d+)", profile, re.MULTILINE)
    return [(int(times), int(cost)) for callee, times, cost in sites if callee in ids]


def read_counts() -> tuple[dict[tuple[str, str], list[int]], dict[tuple[str, str], int]]:
    """For each process and figure, the columns of the table, and the number of operations."""
    counts: dict[tuple[str, str], list[int]] = {}
    sizes: dict[tuple[str, str], int] = {}
    for path in sorted(Path().glob("counts.*.*"), key=lambda path: int(path.suffix[1:])):
        profile = path.read_text()
        who, name, operations, idle, wakes, calls, *_ = re.findall(r"Client Request: (.*)", profile)[0].split()
        merges = sum(cost for _, cost in calls_of(profile, MERGERS))
        total = int(re.findall(r"^totals: (\d+)", profile, re.MULTILINE)[0])
        found = [total - merges, sum(times for times, _ in calls_of(profile, ALLOCATORS)), int(wakes), int(calls)]
        counts[who, name] = [count - off for count, off in zip(found, counts.get((who, idle), [0] * 4))] + [merges]
        sizes[who, name] = int(operations)
        if keep := os.environ.get("KEEP"):
            shutil.copy(path, f"{keep}/{who}.{name}")
    return counts, sizes


def print_features() -> None:
    counts, sizes = read_counts()
    print(f"{'figure':18}instructions  allocations   merges   times")
    over = []
    for (kind, name), size in sizes.items():
        if size > 0:
            instructions, allocations, _, _, merges = (count / size for count in counts[kind, name])
            times = counts[kind, name][0] / counts["plain", name][0]
            print(f"{f'{kind}.{name}':18}{instructions:12.0f}{allocations:13.1f}{merges:9.0f}{times:8.2f}")
            if times > FEATURE_LIMITS.get((kind, name), times):
                over.append(f"{kind}.{name} > {FEATURE_LIMITS[kind, name]}")
    if over:
        sys.exit(f"above their limits: {', '.join(over)}")


def print_bulk(wanted: list[str]) -> None:
    counts, sizes = read_counts()
    print(f"{'figure':18}instructions    limit  SQLite's   times")
    over = []
    for (who, name), rows in sizes.items():
        if who == "ours" and name not in ("start", "restart") and (name in wanted or not wanted):
            instructions, *_, merges = counts[who, name]
            ours = (instructions + merges) / rows
            sqlite = counts.get(("peer", name), [math.nan])[0] / rows
            print(f"{name:18}{ours:12.0f}{BULK_LIMITS.get(name, '-'):>9}{sqlite:10.0f}{ours / sqlite:8.2f}")
            if ours > BULK_LIMITS.get(name, ours):
                over.append(f"{name} > {BULK_LIMITS[name]}")
    if over:
        sys.exit(f"above their limits: {', '.join(over)}")


def print_table(wanted: list[str]) -> None:
    counts, operations = read_counts()
    sizes = {
        name: size
        for (who, name), size in operations.items()
        if (who == "sqlite" or name == "order") and (name in wanted or not wanted)
    }
    print(f"{'figure':18}instructions  allocations  wake-ups  syscalls   merges  SQLite's   times  of which client, nodes")
    for part, processes in PROCESSES.items():
        if (processes[0], "load") in counts:
            for name, size in sizes.items():
                each = [[count / size for count in counts[who, name]] for who in processes]
                print(row(f"{part}.{name}", each, counts.get(("sqlite", name), [0])[0] / size))


def row(figure: str, processes: list[list[float]], sqlite: float) -> str:
    instructions, allocations, wakes, calls, merges = (sum(column) for column in zip(*processes))
    client, *nodes = (process[0] for process in processes)
    shares = "".join(f"{share:9.0f}" for share in [client, *sorted(nodes, reverse=True)]) if nodes else ""
    ours = f"{instructions:12.0f}{allocations:13.1f}{wakes:10.2f}{calls:10.2f}{merges:9.0f}"
    theirs = f"{sqlite:10.0f}{instructions / sqlite:8.2f}" if sqlite else f"{'-':>10}{'-':>8}"
    return f"{figure:18}{ours}{theirs}{shares}"


def counts_of_nodes(groups: int) -> dict[str, list[int]]:
    """For each figure, the instructions of each node divided by all commits of its cluster."""
    counts: dict[str, list[int]] = {}
    for path in sorted(Path(str(groups)).glob("counts.*.*"), key=lambda path: int(path.suffix[1:])):
        profile = path.read_text()
        who, name, operations, *_ = re.findall(r"Client Request: (.*)", profile)[0].split()
        if who != "client":
            total = int(re.findall(r"^totals: (\d+)", profile, re.MULTILINE)[0])
            counts.setdefault(name, []).append(total // int(operations))
        if keep := os.environ.get("KEEP"):
            shutil.copy(path, f"{keep}/{groups}.{who}.{name}")
    return counts


def print_groups() -> None:
    three, twelve = counts_of_nodes(1), counts_of_nodes(4)
    print(f"{'figure':18}busiest of 12  busiest of 3   ratio    all 12     all 3")
    for name, few in three.items():
        many = twelve[name]
        print(f"{name:18}{max(many):13}{max(few):14}{max(many) / max(few):8.2f}{sum(many):10}{sum(few):10}")


def print_latency() -> None:
    """Counts are for one call, summed over the client and all nodes."""
    columns = ["instructions", "wake-ups", "sends", "syncs", "virtual_us"]
    figures: dict[str, dict[str, float]] = {}
    for path in sorted(Path().glob("counts.*.*"), key=lambda path: int(path.suffix[1:])):
        profile = path.read_text()
        who, name, operations, waited, wakes, _, sends, syncs = re.findall(r"Client Request: (.*)", profile)[0].split()
        total = re.findall(r"^totals: (\d+)", profile, re.MULTILINE)[0]
        figure = figures.setdefault(name, dict.fromkeys(columns, 0.0))
        for column, count in zip(columns, [total, wakes, sends, syncs, waited if who == "client" else 0]):
            figure[column] += int(count) / int(operations)
    print(f"{'figure':12}" + "".join(f"{column:>14}" for column in columns))
    for name, figure in figures.items():
        print(f"{name:12}" + "".join(f"{count:14.{0 if count > 100 else 2}f}" for count in figure.values()))
    limits = LATENCY_LIMITS.items()
    if over := [f"{name} {column} > {limit}" for (name, column), limit in limits if figures[name][column] > limit]:
        sys.exit(f"above their limits: {', '.join(over)}")


def read_instructions(table: str) -> dict[str, int]:
    return {words[0]: int(words[1]) for words in map(str.split, Path(table).read_text().splitlines()[1:])}


def compare(old: dict[str, int], new: dict[str, int]) -> None:
    if not old or old.keys() != new.keys():
        sys.exit(f"expected the same figures in both tables, but found {list(old)} and {list(new)}")
    for figure, before in old.items():
        print(f"{figure:18}{before:9}{new[figure]:9}{new[figure] / before - 1:+9.1%}")
    if risen := [figure for figure in old if new[figure] * 100 >= old[figure] * (100 + RISE_PERCENT)]:
        sys.exit(f"instructions have risen by {RISE_PERCENT} % or more: {', '.join(risen)}")


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["print", *figures]:
            print_table(figures)
        case ["groups"]:
            print_groups()
        case ["latency"]:
            print_latency()
        case ["features"]:
            print_features()
        case ["bulk", *figures]:
            print_bulk(figures)
        case ["compare", before, after]:
            compare(read_instructions(before), read_instructions(after))
        case _:
            sys.exit(__doc__)
