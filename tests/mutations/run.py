#!/usr/bin/env python3
"""Makes single changes of the code and sees which of them the checks notice.

All changes of both lists are built into one copy of the product, each behind a question that is answered by the
environment, so there is one build for all of them. Each is then put into force by itself, and the checks are run in the
order below until one fails: some seeds of the swarm, the tests, and the other sweeps of the gate.

With `--faults` the changes are those of `faults.toml`: each brings back what a known bad input once did. Only the test
that is named for it is run, which must pass without the change and fail with it; `target/mutations/fault-N.txt` keeps
what it said.

    tests/mutations/run.py                 all of them
    tests/mutations/run.py --only 3,17     some, by their numbers
    tests/mutations/run.py --jobs 1        one at a time; two if not given
    tests/mutations/run.py --faults        the faults of old, one at a time

Exit status: 0 if every change was noticed that is not said to be equivalent, 1 if not, 2 if the copy cannot be built or
fails without any change.
"""

import argparse
import concurrent.futures
import contextlib
import json
import os
import pathlib
import re
import resource
import signal
import subprocess
import sys
import time
import tomllib

ROOT = pathlib.Path(__file__).resolve().parents[2]
WORK = ROOT / "target" / "mutations"
SOURCE = WORK / "source"
# A check that takes longer has met a node that goes round in circles.
PATIENCE_S = 400
# The same for the one test of a fault, which may also take all the memory there is.
FAULT_PATIENCE_S = 120
# This bounds address space, of which the stacks of a few clusters take more than half.
FAULT_MEMORY_BYTES = 16 << 30
# What the scripts of the cases run.
PROGRAM = WORK / "build" / "debug" / "plimsoll"
# In the build, the faults are numbered from here on.
FAULTS_FROM = 1000
QUESTION = '''//! Which change is in force.

/// Whether it is this one.
pub fn is(number: u32) -> bool {
    static CHOSEN: std::sync::LazyLock<u32> =
        std::sync::LazyLock::new(|| std::env::var("MUTANT").map_or(0, |number| number.parse().expect("a number")));
    *CHOSEN == number
}
'''
# Beside the unit tests: those that drive the core, the executor and the stores. Those over real sockets take long, and find none of this.
TESTS = [
    "checkpoint", "clocks", "code", "epochs", "executor", "flush", "forwarding", "identity", "invariants", "lattice", "membership", "parking", "pipeline", "placement", "protocol", "pruning", "skip", "snapshots", "storage",
]
PRIVATE = ["core", "store", "protocol", "engine"]
# The program that has them.
ALL = "tests/all.rs"
OWN_PROGRAMS = ["tests/arrow.rs", "tests/codec_allocation.rs", "tests/house.rs"]
# The first seeds find most of it, and the tests most of the rest.
FIRST_SWEEP = ("swarm", "1..11")
SWEEPS = [("swarm", "11..51"), ("swarm-exceed", "1..21"), ("cycle", "1..16")]
SCENARIOS = ["all-replaced", "lost-disk", "recovery-five", "resign", "doubt"]


def copy_with(changes):
    """Copies the product, with all these numbered changes in it."""
    listed = subprocess.run(
        ["git", "ls-files", "-co", "--exclude-standard"], cwd=ROOT, check=True, capture_output=True, text=True
    )
    texts = {"crates/core/src/mutant.rs": QUESTION}
    for number, change in changes:
        for edit in change.get("edits", [change]):
            name, find = edit["file"], edit["find"]
            text = texts.get(name) or (ROOT / name).read_text()
            if text.count(find) != 1:
                sys.exit(f"{name}: this stands there {text.count(find)} times, and should once: {find}")
            library = "crate" if name.startswith("crates/core/") else "plimsoll_core"
            texts[name] = text.replace(find, edit["put"].replace("{M}", f"{library}::mutant::is({number})"))
    root = "crates/core/src/lib.rs"
    texts[root] = f"{texts.get(root) or (ROOT / root).read_text()}\npub mod mutant;\n"
    files = {SOURCE / name: (ROOT / name).read_bytes() for name in listed.stdout.splitlines() if (ROOT / name).is_file()}
    files |= {SOURCE / name: text.encode() for name, text in texts.items()}
    for path in list(SOURCE.rglob("*")):
        if path.is_file() and path not in files:
            path.unlink()
    for path, content in files.items():
        # What is not written again is not built again.
        if not path.is_file() or path.read_bytes() != content:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)


def cargo(*arguments):
    """Builds something of the copy. Gives what cargo says of it."""
    environment = {**os.environ, "CARGO_INCREMENTAL": "0", "CARGO_TARGET_DIR": str(WORK / "build")}
    command = ["cargo", "--quiet", *arguments, "--message-format=json"]
    built = subprocess.run(command, cwd=SOURCE, env=environment, stdout=subprocess.PIPE, text=True)
    messages = [json.loads(line) for line in built.stdout.splitlines() if line.startswith("{")]
    if built.returncode:
        print(*(message["message"]["rendered"] for message in messages if "message" in message), file=sys.stderr)
        sys.exit(2)
    return messages


def build():
    """Builds the tests as the gate does. Gives their programs by the files they begin with."""
    hot = [f"plimsoll-{name}" for name in (*PRIVATE, "invariants", "sim", "workload")]
    builds = [["--workspace", "--tests", *(f"--exclude={package}" for package in hot)], ["--workspace", "--test", "all"]]
    builds += [["-p", package, "--lib", f"--config=profile.test.package.{package}.opt-level=0"] for package in hot]
    return {
        str(pathlib.Path(message["target"]["src_path"]).relative_to(SOURCE)): message["executable"]
        for arguments in builds
        for message in cargo("test", "--no-run", *arguments)
        if message.get("executable") and message["profile"]["test"]
    }


def checks(simulator, tests, jobs):
    def sweep(scenario, seeds):
        return f"sweep {scenario} {seeds}", [simulator, "sweep", scenario, "--seeds", seeds, "--jobs", str(jobs)]

    yield sweep(*FIRST_SWEEP)
    for library in *(f"crates/{name}/src/lib.rs" for name in PRIVATE), "src/lib.rs":
        yield f"unit tests of {library}", [tests[library], "--test-threads", str(jobs)]
    for name in TESTS:
        yield f"test {name}", [tests[ALL], f"{name}::", "--test-threads", str(jobs)]
    for scenario in SCENARIOS:
        yield f"run {scenario}", [simulator, "run", scenario, "--seed", "1"]
    for scenario, seeds in SWEEPS:
        yield sweep(scenario, seeds)


def noticed(number, simulator, tests, jobs):
    """Which check fails first with this change, and after how long; none if all pass."""
    begun = time.monotonic()
    for name, command in checks(simulator, tests, jobs):
        try:
            ended = subprocess.run(
                command,
                cwd=SOURCE,
                env={**os.environ, "MUTANT": str(number), "RUST_BACKTRACE": "0"},
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                timeout=PATIENCE_S,
            )
            has_failed = ended.returncode != 0
        except subprocess.TimeoutExpired:
            has_failed = True
        if has_failed:
            return name, time.monotonic() - begun
    return None, time.monotonic() - begun


def place_of(test):
    """Where a named test is: the file that its program begins with."""
    file = test.split("::")[0]
    if (ROOT / file).with_name("Cargo.toml").is_file():
        return file
    crate, inside = re.fullmatch(r"(?:([\w/]+?)/)??((?:src|tests)/.+)", file).groups()
    root = pathlib.Path(crate or "")
    # A file that is no program of its own belongs to the one that has all tests of its package.
    has_all = (ROOT / root / ALL).is_file() and inside not in OWN_PROGRAMS
    firsts = ["src/lib.rs", "src/main.rs"] if inside.startswith("src/") else [ALL if has_all else inside]
    first = next(root / first for first in firsts if (ROOT / root / first).is_file())
    return str(first)


def passes(test, programs, number, timeout_s):
    """Whether this one test passes with this fault in force. What it says is kept."""
    is_script = test.endswith(".sh")
    command = ["bash", test] if is_script else [programs[place_of(test)], test.split("::")[1], "--nocapture"]

    def bound():
        resource.setrlimit(resource.RLIMIT_AS, (FAULT_MEMORY_BYTES, FAULT_MEMORY_BYTES))
        # nohup has it ignored, by all that is started as well.
        signal.signal(signal.SIGHUP, signal.SIG_DFL)

    said = WORK / f"fault-{number}.txt"
    with said.open("w") as output:
        running = subprocess.Popen(
            command,
            cwd=SOURCE,
            env={**os.environ, "MUTANT": str(FAULTS_FROM + number), "RUST_BACKTRACE": "0", "PLIMSOLL": str(PROGRAM)},
            stdout=output,
            stderr=subprocess.STDOUT,
            preexec_fn=bound,
            start_new_session=True,
        )
        with contextlib.suppress(subprocess.TimeoutExpired):
            running.wait(timeout_s)
        # Nodes that it has started may outlive it.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(running.pid, signal.SIGKILL)
    # The name may select its twin with groups too.
    is_run = is_script or bool(re.search(r"test result: ok\. [1-9]", said.read_text(errors="replace")))
    return running.wait() == 0 and is_run


def try_faults(faults, numbers):
    """Runs the named test of each fault without it and with it. Gives how many were not noticed."""
    programs = build()
    sound, timeouts, missed = {}, {}, 0
    for number in numbers:
        what, test, begun = faults[number - 1]["what"], faults[number - 1]["test"], time.monotonic()
        if test not in sound:
            sound[test] = passes(test, programs, 0, PATIENCE_S)
            if not sound[test]:
                (WORK / "fault-0.txt").rename(WORK / f"fault-{number}.txt")
            # A timeout counts as noticed, so a test that is slow anyway must not run into it.
            timeouts[test] = max(FAULT_PATIENCE_S, 3 * (time.monotonic() - begun))
        if not sound[test]:
            verdict = "FAILS WITHOUT IT"
        else:
            verdict = "NOT NOTICED" if passes(test, programs, number, timeouts[test]) else "noticed"
        missed += verdict != "noticed"
        print(f"{number:3} {time.monotonic() - begun:5.0f} s  {what}: {verdict} by {test}", flush=True)
    print(f"{len(numbers) - missed} of {len(numbers)} faults noticed by their tests")
    return missed


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", help="numbers of changes, with commas between them")
    parser.add_argument("--jobs", type=int, default=2, help="how many changes are tried side by side")
    parser.add_argument("--faults", action="store_true", help="try the faults of old, each with its own test")
    arguments = parser.parse_args()
    changes, faults = (
        tomllib.loads((pathlib.Path(__file__).parent / name).read_text())["change"]
        for name in ("changes.toml", "faults.toml")
    )
    copy_with([*enumerate(changes, 1), *enumerate(faults, FAULTS_FROM + 1)])
    changes = faults if arguments.faults else changes
    numbers = [int(number) for number in arguments.only.split(",")] if arguments.only else range(1, len(changes) + 1)
    if arguments.faults:
        sys.exit(1 if try_faults(changes, numbers) else 0)
    simulator, tests = PROGRAM.with_name("plimsoll-sim"), build()
    name, _ = noticed(0, simulator, tests, os.cpu_count())
    if name:
        print(f"without any change `{name}` fails", file=sys.stderr)
        sys.exit(2)
    survivors = equivalent = 0
    with concurrent.futures.ThreadPoolExecutor(arguments.jobs) as pool:
        tried = {number: pool.submit(noticed, number, simulator, tests, 1) for number in numbers}
        for number, result in tried.items():
            change = changes[number - 1]
            name, seconds = result.result()
            if name:
                verdict = f"noticed by {name}"
            elif "equivalent" in change:
                verdict, equivalent = f"equivalent: {change['equivalent']}", equivalent + 1
            else:
                verdict, survivors = "NOT NOTICED", survivors + 1
            print(f"{number:3} {seconds:5.0f} s  {change['what']}: {verdict}", flush=True)
    total = len(tried)
    print(f"{total - survivors - equivalent} of {total} changes noticed, {equivalent} equivalent, {survivors} not noticed")
    sys.exit(1 if survivors else 0)


if __name__ == "__main__":
    main()
