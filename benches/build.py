#!/usr/bin/env python3
"""What Plimsoll costs to build. Fails if a figure is beyond its limit.

    benches/build.py [PART ...]

    start     the README's program in a new project with Cargo's defaults, and its start with a data directory
    profile   the same project with the profile that the README offers
    types     the lines of LLVM code that one more thunk, and one more table, add to a program
    app       the release build of a program with 10 tables and 40 thunks, beside the same on redb
    crates    the machine code of the library and its four private crates
    edit      the optimised rebuild of the simulator after one new statement in the protocol

Times are processor time. Everything is built outside the checkout, except its release libraries.
KEEP=DIR builds there and keeps it, in which case only the first run is cold.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
README = (ROOT / "README.md").read_text()
# Settings of the checkout or the gate must not reach a user's project.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not re.match("CARGO_(TARGET_DIR|INCREMENTAL|PROFILE_)", name)}
exceeded: list[str] = []


def report(what: str, figure: float, limit: float | None = None) -> None:
    print(f"{figure:10.{2 if figure < 100 else 0}f}  {what}" + (f", at most {limit:g}" if limit else ""), flush=True)
    if limit and figure > limit:
        exceeded.append(what)


def timed(*command: str | Path, cwd: Path, **variables: str) -> float:
    process = subprocess.Popen(command, cwd=cwd, env=ENVIRONMENT | variables)
    _, status, usage = os.wait4(process.pid, 0)
    if status:
        sys.exit(f"{command[0]} has failed in {cwd}")
    return usage.ru_utime + usage.ru_stime


def blocks(language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", README, re.MULTILINE | re.DOTALL)


def build_readme(project: Path, settings: str) -> Path:
    """Builds the README's program with a data directory, and returns the executable."""
    (project / "src").mkdir(parents=True, exist_ok=True)
    dependencies = blocks("toml")[0].replace("../plimsoll", str(ROOT))
    (project / "Cargo.toml").write_text(f'[package]\nname = "bank"\nedition = "2024"\n\n[workspace]\n\n{dependencies}\n{settings}')
    shutil.copy(ROOT / "Cargo.lock", project)
    program, count = re.subn(r"\.replicas\(3\)", r'\g<0>.folder("bank")', blocks("rust")[0])
    assert count == 1, "the README's program opens one database"
    (project / "src/main.rs").write_text(program)
    report(f"s to build it in {project.name}", timed("cargo", "build", "--quiet", cwd=project))
    return project / "target/debug/bank"


def run_readme(executable: Path) -> float:
    with tempfile.TemporaryDirectory() as directory:
        return timed(executable, cwd=Path(directory))


def megabytes(path: Path) -> float:
    return int(subprocess.check_output(["du", "-sk", path]).split()[0]) * 1024 / 1e6


def start(work: Path) -> None:
    executable = build_readme(work / "defaults", "")
    report("MB in the executable", megabytes(executable))
    report("MB in target/", megabytes(executable.parents[1]))
    report("s to run it with a data directory", min(run_readme(executable) for _ in range(3)), 0.5)


def profile(work: Path) -> None:
    executable = build_readme(work / "offered", next(block for block in blocks("toml") if "[profile.dev" in block))
    run_readme(executable)
    report("MB in the executable", megabytes(executable))
    report("MB in target/ with the README's profile", megabytes(executable.parents[1]), 1200)


@cache
def libraries() -> dict[str, Path]:
    """The release build of the library, with the features that the programs here need."""
    command = ["cargo", "build", "--release", "--locked", "-pplimsoll", "-pplimsoll-features", "--message-format=json-render-diagnostics"]
    messages = map(json.loads, subprocess.check_output(command, cwd=ROOT).splitlines())
    optimised = [one for one in messages if one["reason"] == "compiler-artifact" and one["profile"]["opt_level"] != "0"]
    return {one["target"]["name"]: Path(file) for one in optimised for file in one["filenames"] if file.endswith(".rlib")}


def compile_program(work: Path, source: str, *flags: str) -> float:
    (work / "shop.rs").write_text(source)
    # Cargo gives each crate and each build script a directory of its own.
    outputs = libraries()["redb"].parents[3].glob("*/*/out")
    externs = [f"--extern={name}={libraries()[name]}" for name in ("plimsoll", "redb", "serde", "serde_json", "tokio")]
    paths = [f"-L{path}" for path in outputs]
    return timed("rustc", "shop.rs", "--edition=2024", "--cap-lints=allow", "-Copt-level=3", *externs, *paths, *flags, cwd=work)


# In the templates of the two programs, <t> is the number of a table, and <n> that of a transaction.
ROW_FIELDS = "buyer: String, total: i64, count<t>: u32, remark: Option<String>, labels: Vec<String>"
NEW_ROW = "Order<t> { id, buyer: buyer.to_owned(), total: 0, count<t>: 0, remark: None, labels: Vec::new() }"
ON_PLIMSOLL = {
    "table": f"""
        #[derive(serde::Serialize, serde::Deserialize, Row)]
        #[row(table = "orders<t>", key = id)]
        struct Order<t> {{ id: u64, #[row(index)] {ROW_FIELDS} }}""",
    "transaction": f"""
        #[thunk]
        fn add<n>(tx: &mut Evaluation<'_>, id: u64, buyer: &str, price<n>: i64) -> Result<i64, Abort> {{
            let mut order = Order<t>::load(tx, id)?.unwrap_or_else(|| {NEW_ROW});
            order.total += price<n> + <n>;
            order.save(tx)?;
            Ok(order.total)
        }}
        fn handler<n>(db: &Plimsoll) -> std::pin::Pin<Box<dyn Future<Output = i64> + '_>> {{
            Box::pin(async {{ db.submit(&add<n>(<n>, "ann", 1)).await.unwrap().output }})
        }}""",
    "main": """
        use plimsoll::prelude::*;
        #[tokio::main]
        async fn main() {
            let db = Plimsoll::builder().in_memory()<tables><thunks>.open().await.unwrap();
            <calls>
            db.shutdown().await;
        }""",
    "tables": ".table(Order<t>::TABLE)",
    "thunks": ".thunk::<Add<n>>()",
    "calls": "assert_eq!(handler<n>(&db).await, <n> + 1);",
}
ON_REDB = {
    "table": f"""
        #[derive(serde::Serialize, serde::Deserialize)]
        struct Order<t> {{ id: u64, {ROW_FIELDS} }}""",
    "transaction": f"""
        #[derive(serde::Serialize, serde::Deserialize)]
        struct Add<n> {{ id: u64, buyer: String, price<n>: i64 }}
        fn add<n>(db: &Database, call: &Add<n>) -> Result<i64, Box<dyn std::error::Error>> {{
            let Add<n> {{ id, buyer, price<n> }} = serde_json::from_slice(&serde_json::to_vec(call)?)?;
            let tx = db.begin_write()?;
            let total = {{
                let mut orders = tx.open_table(TableDefinition::<u64, &[u8]>::new("orders<t>"))?;
                let stored = orders.get(id)?.map(|row| serde_json::from_slice(row.value())).transpose()?;
                let mut order = stored.unwrap_or_else(|| {NEW_ROW});
                order.total += price<n> + <n>;
                orders.insert(id, serde_json::to_vec(&order)?.as_slice())?;
                tx.open_table(TableDefinition::<(&str, u64), ()>::new("buyers<t>"))?.insert((&*order.buyer, id), ())?;
                order.total
            }};
            tx.commit()?;
            Ok(total)
        }}""",
    "main": """
        use redb::{Database, ReadableTable, TableDefinition, backends::InMemoryBackend};
        fn main() {
            let db = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
            <calls>
        }""",
    "calls": 'assert_eq!(add<n>(&db, &Add<n> { id: <n>, buyer: "ann".into(), price<n>: 1 }).unwrap(), <n> + 1);',
}


def shop(templates: dict[str, str], tables: int, thunks: int) -> str:
    def repeated(part: str, count: int) -> str:
        template = templates.get(part, "")
        return "".join(template.replace("<t>", str(n % tables)).replace("<n>", str(n)) for n in range(count))

    source = templates["main"] + repeated("table", tables) + repeated("transaction", thunks)
    for part, count in ("tables", tables), ("thunks", thunks), ("calls", thunks):
        source = source.replace(f"<{part}>", repeated(part, count))
    return source


def types(work: Path) -> None:
    def instructions(tables: int, thunks: int) -> int:
        compile_program(work, shop(ON_PLIMSOLL, tables, thunks), "--emit=llvm-ir", "-Cno-prepopulate-passes", "-Ccodegen-units=1")
        return len(re.findall(r"^  \S", (work / "shop.ll").read_text(), re.MULTILINE))

    with_thunks = instructions(1, 3)
    report("lines for one more thunk", (with_thunks - instructions(1, 1)) / 2, 14_500)
    report("lines for one more table", (instructions(3, 3) - with_thunks) / 2, 20_000)


def app(work: Path) -> None:
    seconds = {}
    for name, templates in ("redb", ON_REDB), ("Plimsoll", ON_PLIMSOLL):
        seconds[name] = compile_program(work, shop(templates, 10, 40), "-Cstrip=symbols")
        timed(work / "shop", cwd=work)
        report(f"s to build the shop on {name}", seconds[name])
    report("times as long as on redb", seconds["Plimsoll"] / seconds["redb"], 4.5)
    report("MB in its stripped executable", megabytes(work / "shop"), 23.6)


def machine_code_mb(crate: str) -> float:
    command = ["nm", "--print-size", "--radix=d", "--defined-only", str(libraries()[crate])]
    symbols = [line.split() for line in subprocess.run(command, capture_output=True, text=True, check=False).stdout.splitlines()]
    sizes = [int(symbol[1]) for symbol in symbols if len(symbol) == 4 and symbol[2] in "tTW"]
    assert sizes, f"nm lists the functions of {crate}"
    return sum(sizes) / 1e6


def crates(_: Path) -> None:
    names = ["plimsoll_core", "plimsoll_store", "plimsoll_protocol", "plimsoll_engine", "plimsoll"]
    sizes = {name: machine_code_mb(name) for name in names}
    for name, size in sizes.items():
        report(f"MB of machine code in {name}", size)
    report("MB of machine code in all five", sum(sizes.values()), 18.2)


def edit(work: Path, build: tuple[str, ...] = ("--profile=test", "-pplimsoll-sim")) -> None:
    copy, wrapper, log = work / "checkout", work / "timed-rustc", work / "seconds"
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(ROOT, copy, ignore=shutil.ignore_patterns(".git", "target", "node_modules"))
    # Cargo compiles only our own crates through this wrapper.
    wrapper.write_text(f'#!/usr/bin/env bash\nTIMEFORMAT="%U %S"\n{{ time "$@" 2>&3; }} 3>&2 2>>"{log}"\n')
    wrapper.chmod(0o755)

    def our_seconds() -> float:
        log.write_text("")
        timed("cargo", "build", "--quiet", "--locked", *build, cwd=copy, RUSTC_WORKSPACE_WRAPPER=str(wrapper), LC_ALL="C")
        return sum(map(float, log.read_text().split()))

    first = our_seconds()
    report("s for the first build of our crates", first)
    handler = copy / "crates/protocol/src/node/requests.rs"
    edited, count = re.subn(r"fn on_submit\([^{]*\{\n", r"\g<0>std::hint::black_box(());\n", handler.read_text())
    assert count == 1, "the handler of submissions is in that file"
    handler.write_text(edited)
    report("of that after an edit", our_seconds() / first, 0.33)


def main(names: list[str]) -> None:
    parts = {part.__name__: part for part in (start, profile, types, app, crates, edit)}
    if not set(names) <= set(parts):
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory(dir=os.environ.get("SCRATCH", "/var/tmp")) as scratch:
        work = Path(os.environ.get("KEEP", scratch)).resolve()
        work.mkdir(parents=True, exist_ok=True)
        for name in names or parts:
            parts[name](work)
    if exceeded:
        sys.exit(f"beyond the limit: {'; '.join(exceeded)}")


if __name__ == "__main__":
    main(sys.argv[1:])
