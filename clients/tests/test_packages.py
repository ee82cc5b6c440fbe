"""The packages as users get them. With `-s`, the README tests print their longest call."""

import os
import re
import shutil
import sys
from pathlib import Path

import pytest
from cluster import Cluster, run
from conftest import CLIENTS

METHODS = ["call", "operations", "put", "delete", "get", "status", "resolve"]

# Both freeze the first node at the last moment, and time every call.
PYTHON = f"""
import os, runpy, signal, sys, time, plimsoll
times = []
def timed(method):
    async def call(*arguments, **named):
        start = time.monotonic()
        try:
            return await method(*arguments, **named)
        finally:
            times.append(time.monotonic() - start)
    return call
for name in {METHODS}:
    setattr(plimsoll.AsyncPlimsoll, name, timed(getattr(plimsoll.AsyncPlimsoll, name)))
os.kill(int(sys.argv[1]), signal.SIGSTOP)
runpy.run_path("readme.py")
print(f"longest of {{len(times)}} calls: {{max(times) * 1000:.0f}} ms")
"""
JAVASCRIPT = f"""
import {{ Plimsoll }} from "plimsoll";
const times = [];
for (const name of {METHODS}) {{
  const method = Plimsoll.prototype[name];
  Plimsoll.prototype[name] = function (...args) {{
    const start = performance.now();
    return method.apply(this, args).finally(() => times.push(performance.now() - start));
  }};
}}
process.kill(Number(process.argv[1]), "SIGSTOP");
await import("./readme.js");
console.log(`longest of ${{times.length}} calls: ${{Math.round(Math.max(...times))}} ms`);
"""


def readme(language, fence, cluster):
    text = (CLIENTS / language / "README.md").read_text()
    code = "\n".join(re.findall(rf"^```{fence}\n(.*?)^```", text, re.MULTILINE | re.DOTALL))
    return re.sub(r"http://127\.0\.0\.1:748(\d)", lambda found: cluster.urls[int(found[1])], code)


@pytest.mark.parametrize("source", ["checkout", "git"])
@pytest.mark.parametrize("language", ["python", "javascript"])
def test_the_readme_type_checks_and_runs_with_a_frozen_node(install, tmp_path, language, source):
    root = install(language, source)
    with Cluster(tmp_path, 3) as cluster:
        if language == "python":
            python = root / "bin/python"
            (root / "readme.py").write_text(readme(language, "python", cluster))
            mypy = [sys.executable, "-m", "mypy", "--strict", "--python-executable", python]
            run(*mypy, "--cache-dir", root.parent / "mypy", "readme.py", cwd=root)
            command, counters = [python, "-I", "-c", PYTHON], {"visits": 2}
        else:
            (root / "readme.ts").write_text(readme(language, "ts", cluster))
            tsc = Path(os.environ["CLIENT_TOOLS"], "node_modules/.bin/tsc")
            run(
                tsc, "--strict", "--module", "nodenext", "--target", "es2022", "readme.ts", cwd=root
            )
            command, counters = ["node", "--input-type=module", "-e", JAVASCRIPT], {"big": 2**60}
        output = run(*command, cluster.processes[0].pid, cwd=root)
        print(f"\n{language} from {source}: {output.splitlines()[-1]}")
        # The requests that wait at the frozen node must not take effect again.
        cluster.thaw(0)
        assert "already ordered" in output and "order/7 open" in output and "committed" in output
        counters.update(orders=1, paid=30)
        assert {key: cluster.number(key) for key in counters} == counters


def test_the_single_files_work_when_copied(install, cluster, tmp_path, prefix):
    shutil.copy(CLIENTS / "python/plimsoll.py", tmp_path)
    shutil.copy(CLIENTS / "javascript/plimsoll.js", tmp_path / "plimsoll.mjs")
    operation = {"add": {"key": prefix, "number": 1}}
    python = f"""from plimsoll import *; import plimsoll
assert "site-packages" not in plimsoll.__file__
Plimsoll({cluster.urls[0].removeprefix("http://")!r}).operations({operation})"""
    run(install("python", "checkout") / "bin/python", "-c", python, cwd=tmp_path)
    javascript = f"""import {{ Plimsoll }} from "./plimsoll.mjs";
await new Plimsoll({cluster.urls}).operations([{operation}]);"""
    run("node", "--input-type=module", "-e", javascript, cwd=tmp_path)
    assert cluster.number(prefix) == 2


def test_a_synchronous_python_client_works_in_threads_forks_and_coroutines(
    install, cluster, prefix
):
    program = f"""
import asyncio, gc, os, pickle, time
from concurrent.futures import ThreadPoolExecutor
from plimsoll import Plimsoll, Unknown

db = Plimsoll(*{cluster.urls}, deadline=90)
def add(_=None):
    return db.operations({{"add": {{"key": "{prefix}", "number": 1}}}})[0]
with ThreadPoolExecutor(8) as pool:
    assert sorted(pool.map(add, range(40))) == list(range(1, 41))
if (child := os.fork()) == 0:
    os._exit(add())
assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 41
async def inside():
    return add()
assert asyncio.run(inside()) == 42
assert pickle.loads(pickle.dumps(Unknown(504, {{"id": "7"}}))).id == "7"

# Clients and watches that are dropped without `close` release their connections.
files = len(os.listdir("/proc/self/fd"))
for _ in range(20):
    start = Plimsoll(*{cluster.urls}, deadline=90).put("start", "")
    add()
    next(db.watch("{prefix}", start))
end = time.monotonic() + 90
while len(os.listdir("/proc/self/fd")) > files + 5:
    assert time.monotonic() < end, "connections leak"
    gc.collect()
    time.sleep(0.05)
"""
    run(install("python", "checkout") / "bin/python", "-I", "-c", program)
    assert cluster.number(prefix) == 62
