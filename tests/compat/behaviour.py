#!/usr/bin/env python3
"""Runs the tests of a released commit, unchanged, against the working tree.

    behaviour.py COMMIT [SUITE[:FILTER] ...]

behaviour.toml names the suites, and the tests that are left out. The Rust tests are linked against
the workspace's own build, so the libraries are not compiled again. PROFILE selects that build (test).
The client tests need `.ci/run tools client_tools`.
"""

import json
import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
SETTINGS = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
SUITE_SECONDS_MAX = 3600

Suite = dict[str, Any]


def output(*command: str | Path) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


class Build:
    """The compiler flags and variables with which Cargo would link a test against the working tree."""

    def __init__(self, targets: list[str]) -> None:
        host = output("rustc", "--print", "host-tuple").strip()
        metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", host))
        members = set(metadata["workspace_members"])
        direct = members.union(*(node["dependencies"] for node in metadata["resolve"]["nodes"] if node["id"] in members))
        version = next(package["version"] for package in metadata["packages"] if package["name"] == "plimsoll")
        self.variables = {"CARGO_PKG_VERSION": version}
        self.flags = ["--edition=2024", "--cap-lints=allow", '--cfg=feature="macros"', '--cfg=feature="planted"']
        self.flags.append(f"-Ldependency={TARGET}/debug/deps")
        command = ["cargo", "build", "--locked", "--workspace", "--profile", os.environ.get("PROFILE", "test")]
        messages = output(*command, "--bins", "--examples", *targets, "--message-format=json-render-diagnostics")
        libraries = []
        for message in map(json.loads, messages.splitlines()):
            self.flags += [f"-L{path}" for path in message.get("linked_paths", [])]
            if message["reason"] == "compiler-artifact" and message["package_id"] in direct:
                name, kind = message["target"]["name"], message["target"]["kind"]
                if kind == ["bin"]:
                    self.variables[f"CARGO_BIN_EXE_{name}"] = message["executable"]
                libraries += [(len(message["features"]), name, file) for file in message["filenames"] if file.endswith((".rlib", ".so"))]
        # A crate that a macro uses too is built twice, and the library's copy has more features.
        externs = {name: file for _, name, file in sorted(libraries)}
        self.flags += [f"--extern={name}={file}" for name, file in externs.items()]


class Release:
    """The files of a released commit."""

    def __init__(self, commit: str, build: Build) -> None:
        self.build, self.source = build, TARGET / "released" / f"tests-{commit}"
        self.left_out = [entry for entry in SETTINGS["left_out"] if commit in entry["releases"]]
        if not all(entry.get("reason") for entry in self.left_out):
            sys.exit("behaviour.toml leaves tests out without a reason")
        shutil.rmtree(self.source, ignore_errors=True)
        (self.source / "tmp").mkdir(parents=True)
        output("git", "archive", "--output", self.source / "source.tar", commit)
        output("tar", "-xf", self.source / "source.tar", "-C", self.source)
        for entry in self.left_out:
            for file in entry.get("files", []):
                os.truncate(self.source / file, 0)

    def call(self, *command: str | Path, package: str = ".") -> None:
        manifest = tomllib.loads((self.source / package / "Cargo.toml").read_text())
        variables = self.build.variables | {
            "CARGO_PKG_NAME": manifest["package"]["name"],
            "CARGO_MANIFEST_DIR": str(self.source / package),
            "CARGO_TARGET_TMPDIR": str(self.source / "tmp"),
            "PLIMSOLL": self.build.variables["CARGO_BIN_EXE_plimsoll"],
            "FORUM": str(TARGET / "debug/examples/forum"),
            "CLIENT_TOOLS": str(TARGET / "clients"),
        }
        subprocess.run(command, cwd=self.source / package, env=os.environ | variables, check=True, timeout=SUITE_SECONDS_MAX)

    def run(self, name: str, suite: Suite, wanted: str) -> None:
        skipped = [test for entry in self.left_out for test in entry.get("tests", {}).get(name, [])]
        if "roots" in suite:
            self.integration_tests(name, suite, wanted, skipped)
        elif "pages" in suite:
            self.examples(suite["pages"], wanted, skipped)
        else:
            self.client_tests(wanted, skipped)

    def integration_tests(self, name: str, suite: Suite, wanted: str, skipped: list[str]) -> None:
        package, program = suite["package"], self.source / "tmp" / name
        root = next(root for root in suite["roots"] if (self.source / package / root).exists())
        self.call("rustc", "--test", root, "-o", program, *self.build.flags, package=package)
        tests = [line.removesuffix(": test") for line in output(program, "--list", "--format=terse").splitlines()]
        if unknown := set(skipped) - set(tests):
            sys.exit(f"behaviour.toml leaves out tests that suite {name} does not have: {sorted(unknown)}")
        chosen = [test for test in tests if wanted in test and test not in skipped]
        if not chosen:
            sys.exit(f"no test of suite {name} is selected")
        self.call(program, "--exact", *chosen, package=package)

    def examples(self, pages: list[str], wanted: str, skipped: list[str]) -> None:
        """Those of the module `guide`, and of further pages."""
        modules = [f'#[doc = include_str!("../{page}")] mod page_{number} {{}}' for number, page in enumerate(pages)]
        (self.source / "src/examples.rs").write_text("\n".join(["mod guide;", *modules]))
        filters = " ".join([wanted, *(f"--skip={test}" for test in skipped)])
        self.call("rustdoc", "--test", "src/examples.rs", *self.build.flags, f"--test-args={filters}")

    def client_tests(self, wanted: str, skipped: list[str]) -> None:
        """The packages are today's, but their READMEs stay, because the tests run the examples in them."""
        for package in "clients/python", "clients/javascript":
            ignored = shutil.ignore_patterns("README.md", "node_modules", "build")
            shutil.copytree(ROOT / package, self.source / package, ignore=ignored, dirs_exist_ok=True)
        shutil.copy(ROOT / "package.json", self.source)
        filters = ["-k", wanted, *(f"--deselect=clients/tests/{test}" for test in skipped)]
        self.call(TARGET / "python/bin/python", "-m", "pytest", "-q", "--rootdir=.", "clients/tests", *filters)


def main(commit: str, selection: list[str]) -> None:
    if commit not in SETTINGS["releases"]:
        sys.exit(f"behaviour.toml has no release {commit}, only {', '.join(SETTINGS['releases'])}")
    suites = {name: suite for name, suite in SETTINGS["suites"].items() if commit not in suite.get("absent_in", [])}
    chosen = [word.partition(":")[::2] for word in selection or suites]
    if unknown := [name for name, _ in chosen if name not in suites]:
        sys.exit(f"{commit} has no suite {unknown[0]}, only {', '.join(suites)}")
    release = Release(commit, Build([target for name, _ in chosen for target in suites[name].get("needs", [])]))
    failed = []
    for name, wanted in chosen:
        print(f"-- {name} of {commit}", flush=True)
        try:
            release.run(name, suites[name], wanted)
        except subprocess.CalledProcessError:
            failed.append(name)
        except subprocess.TimeoutExpired:
            failed.append(f"{name} (timed out)")
    if failed:
        sys.exit(f"tests of {commit} fail against the working tree: {', '.join(failed)}")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    main(sys.argv[1], sys.argv[2:])
