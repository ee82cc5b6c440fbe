//! The house reads itself: floors, crates, purity and unfinished business.
//!
//! The rules are those of `docs/internals/architecture.md`. Each is a function of one file's path
//! and text, so that planted violations show that it can fail. What a file names is read by
//! `tests/paths`.

mod circles;
mod paths;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use circles::circles;
use paths::{Named, named_paths};

/// The floors, lowest first; a module may name those of its own floor and below.
const FLOORS: &[&[&str]] = &[
    &[
        "encoding", "id", "key", "time", "limits", "maps", "names", "query", "role", "rules", "testing",
    ],
    &["quorum", "lattice", "codec"],
    &[
        "transaction",
        "record",
        "thunk",
        "table",
        "schedule",
        "action",
        "capture",
        "feed",
        "groups",
        "handoff",
    ],
    &["store"],
    &["protocol", "executor"],
    &["client", "replica"],
    &["engine", "legacy"],
];

/// The roof: it may name every floor, and what is impure.
const ROOF: &[&str] = &[
    "blocking", "net", "runtime", "prelude", "guide", "text", "internal", "bin",
];

/// What no file below the roof names, nor anything in it.
const IMPURE: &[&str] = &[
    "tokio",
    "quinn",
    "std::time::SystemTime",
    "std::time::Instant",
    "std::time::UNIX_EPOCH",
    "std::thread",
    "std::net",
    "rand::rng",
    "rand::thread_rng",
    "rand::random",
];

/// Names that are impure wherever they come from: a module may be imported, and its items named by
/// less than their path.
const IMPURE_NAMES: &[&str] = &[
    "tokio",
    "quinn",
    "SystemTime",
    "Instant",
    "thread_rng",
    "ThreadRng",
    "OsRng",
    "SysRng",
];

/// Modules of the protocol that are no machines: doors, words, what routes between the machines,
/// and what watches them.
const NO_MACHINES: &[&str] = &[
    "mod",
    "node",
    "host",
    "message",
    "config",
    "frame",
    "invariants",
    "testing",
];

/// Modules of the protocol that its machines may name.
const WORDS_OF_THE_PROTOCOL: &[&str] = &[
    "asking",
    "stream",
    "delay",
    "change",
    "config",
    "message",
    "decree",
    "hello",
    "placement",
    "node_map",
    "testing",
];

/// What the driver drives: no shell around it names this.
const DRIVEN: &[&[&str]] = &[
    &["protocol", "node", "Node"],
    &["protocol", "host", "Host"],
    &["executor", "SerialExecutor"],
    &["replica", "ReplicaLog"],
    &["store", "MemoryVersions"],
    &["store", "versions", "DiskVersions"],
];

/// The shells around the driver.
const SHELLS: &[&str] = &["src/runtime/", "src/net/", "sim/src/"];

/// Where a shell opens what is driven, and what stands for a whole cluster in tests of clients.
const OPENS: &[&str] = &[
    "src/runtime/open/",
    "src/runtime/setup/",
    "src/runtime/offline/",
    "sim/src/world/storage",
    "sim/src/client/fake.rs",
];

/// Circles that are left inside rooms. There may be fewer, and none that is not here.
const CIRCLES_LEFT: &[(&str, &[&str])] = &[
    ("codec", &["envelope", "error"]),
    ("executor", &["changes", "recent", "serial"]),
    ("net", &["endpoint", "frames", "requests", "service"]),
    ("store", &["disk", "error"]),
    ("thunk", &["builtin", "legacy", "registry"]),
];

/// The crates that may not be named in a manifest, by the path of the manifest: the simulator lies
/// above the workloads, and the command line links nothing of it.
const NOT_BELOW: &[(&str, &[&str])] = &[
    ("crates/core/Cargo.toml", &["tokio", "quinn", "rustls"]),
    ("crates/store/Cargo.toml", &["tokio", "quinn", "rustls"]),
    ("crates/protocol/Cargo.toml", &["tokio", "quinn", "rustls"]),
    ("crates/engine/Cargo.toml", &["tokio", "quinn", "rustls"]),
    ("sim/model/Cargo.toml", &["plimsoll", "tokio"]),
    ("sim/workload/Cargo.toml", &["plimsoll-sim", "plimsoll-cli"]),
    (
        "backup/Cargo.toml",
        &["plimsoll-sim", "plimsoll-cli", "plimsoll-workload"],
    ),
    (
        "http/Cargo.toml",
        &["plimsoll-sim", "plimsoll-cli", "plimsoll-workload"],
    ),
    ("cli/Cargo.toml", &["plimsoll-sim"]),
    ("sim/Cargo.toml", &["plimsoll-cli"]),
    ("sim/nemesis/Cargo.toml", &["plimsoll-sim", "plimsoll-cli"]),
];

/// The place of a module; none, if it stands nowhere.
fn floor_of(module: &str) -> Option<usize> {
    let floor = FLOORS.iter().position(|floor| floor.contains(&module));
    floor.or_else(|| ROOF.contains(&module).then_some(FLOORS.len()))
}

/// The directories of the library's crates, each with its place in the one tree of modules that the
/// rules speak of.
const CRATES: &[(&str, &str)] = &[
    ("src/", ""),
    ("crates/core/src/", ""),
    ("crates/store/src/", "store/"),
    ("crates/protocol/src/", "protocol/"),
    ("crates/engine/src/", ""),
    ("sim/invariants/src/", "protocol/invariants/"),
];

/// The path and the text that a source file of the library has in that tree.
fn in_library(path: &str, text: &str) -> Option<(String, String)> {
    let (directory, module) = CRATES.iter().find(|(directory, _)| path.starts_with(directory))?;
    let inside = path.strip_prefix(directory).filter(|inside| inside.ends_with(".rs"))?;
    let inside = if inside == "lib.rs" && !module.is_empty() {
        "mod.rs"
    } else {
        inside
    };
    let root = format!("crate::{}", module.replace('/', "::"));
    Some((format!("{module}{inside}"), text.replace("crate::", &root)))
}

/// What is wrong with a file, one line each.
fn violations(path: &str, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    if let Some((inside, text)) = in_library(path, text) {
        let named = named_paths(&inside, &text);
        let module = inside.split(['/', '.']).next().unwrap_or_default();
        found.extend(climbs(path, module, &named));
        if !path.starts_with("src/") || !ROOF.contains(&module) {
            found.extend(impurities(path, &named));
        }
        if let Some(inside) = inside.strip_prefix("protocol/") {
            let machine = inside.split(['/', '.']).next().unwrap_or_default();
            found.extend(named_machines(path, machine, &named));
        }
    }
    found.extend(driven_beside(path, text));
    found.extend(named_crates(path, text));
    for word in [concat!("TO", "DO"), concat!("FIX", "ME")] {
        if text.contains(word) {
            found.push(format!("{path}: holds {word}: what is open stands in the docs"));
        }
    }
    found
}

/// Names of modules on a higher floor. The front page, `lib`, names them all.
fn climbs(path: &str, module: &str, named: &[Named]) -> Vec<String> {
    if module == "lib" {
        return Vec::new();
    }
    let Some(floor) = floor_of(module) else {
        return vec![format!(
            "{path}: the module `{module}` stands on no floor: name it in tests/house.rs"
        )];
    };
    let own = named.iter().filter(|named| named.is_own);
    let tops = own.filter_map(|named| named.segments.first());
    tops.filter(|top| floor_of(top).is_some_and(|other| other > floor))
        .map(|top| format!("{path}: names `{top}`, which lies above floor {floor}"))
        .collect()
}

fn impurities(path: &str, named: &[Named]) -> Vec<String> {
    let is_impure = |named: &&Named| {
        IMPURE.iter().any(|impure| named.is_foreign_below(impure))
            || named.segments.iter().any(|name| IMPURE_NAMES.contains(&name.as_str()))
    };
    let impure = named.iter().filter(is_impure);
    impure
        .map(|named| format!("{path}: names `{}` below the roof", named.segments.join("::")))
        .collect()
}

/// Machines that a machine of the protocol names beside itself.
fn named_machines(path: &str, machine: &str, named: &[Named]) -> Vec<String> {
    if NO_MACHINES.contains(&machine) {
        return Vec::new();
    }
    let own = named.iter().filter(|named| named.is_own);
    let modules = own.filter_map(|named| match named.segments.as_slice() {
        [protocol, module, ..] if protocol == "protocol" => Some(module.as_str()),
        _ => None,
    });
    // The doors' items are types; what is written small is a module, or all of them at once.
    let is_module = |name: &&str| name.starts_with(|c: char| c.is_lowercase() || c == '*');
    modules
        .filter(is_module)
        .filter(|module| *module != machine && !WORDS_OF_THE_PROTOCOL.contains(module))
        .map(|other| format!("{path}: the machine names the machine `{other}`"))
        .collect()
}

/// What a shell drives by itself, beside the driver.
fn driven_beside(path: &str, text: &str) -> Vec<String> {
    let is_in = |places: &[&str]| places.iter().any(|place| path.starts_with(place));
    if !path.ends_with(".rs") || path.ends_with("tests.rs") || !is_in(SHELLS) || is_in(OPENS) {
        return Vec::new();
    }
    let inside = path.trim_start_matches("sim/").trim_start_matches("src/");
    let named = named_paths(inside, text).into_iter().map(|named| named.segments);
    let named = named.map(|mut segments| {
        match segments.first().and_then(|name| name.strip_prefix("plimsoll_")) {
            Some("engine") => drop(segments.remove(0)),
            Some(module) => segments[0] = module.to_owned(),
            None => {}
        }
        segments
    });
    let driven = named.filter(|segments| DRIVEN.iter().any(|driven| segments.starts_with(&owned(driven))));
    driven
        .map(|segments| format!("{path}: the shell names `{}` beside the driver", segments.join("::")))
        .collect()
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Crates that a manifest names and may not, for whatever kind of dependency and under whatever
/// name.
fn named_crates(path: &str, text: &str) -> Vec<String> {
    let rules = NOT_BELOW.iter().filter(|(manifest, _)| *manifest == path);
    let barred = rules.flat_map(|(_, barred)| *barred);
    let is_named = |name: &&&str| {
        let code = text.lines().filter_map(|line| line.split('#').next());
        let mut words = code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '-'));
        words.any(|word| word == **name)
    };
    barred
        .filter(is_named)
        .map(|name| format!("{path}: names the crate `{name}`, which does not lie below"))
        .collect()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// All files of the project, by their paths from the root: what is kept in the repository, but for
/// the lock files.
fn files(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display())) {
        let path = entry.expect("a readable entry").path();
        let name = path.file_name().expect("a named entry").to_string_lossy().into_owned();
        let is_built = matches!(name.as_str(), "target" | "corpus" | "artifacts" | "coverage");
        if is_built || name.ends_with(".lock") || (name.starts_with('.') && name != ".ci") {
            continue;
        }
        if path.is_dir() {
            files(&path, found)
        } else {
            found.push(path)
        }
    }
}

#[test]
fn the_house_keeps_its_own_rules() {
    let mut paths = Vec::new();
    files(root(), &mut paths);
    let mut found = Vec::new();
    let mut read = Vec::new();
    let mut rooms = Vec::new();
    for path in paths {
        // What is no text has no lines to judge.
        let Ok(text) = fs::read_to_string(&path) else { continue };
        let relative = path.strip_prefix(root()).expect("below the root");
        let relative = relative.to_string_lossy().replace('\\', "/");
        found.extend(violations(&relative, &text));
        rooms.extend(in_library(&relative, &text));
        read.push(relative);
    }
    for expected in [
        "README.md",
        ".ci/run",
        "docs/internals/protocol.md",
        "src/lib.rs",
        "crates/core/src/lib.rs",
        "sim/src/lib.rs",
        "tests/house.rs",
    ]
    .into_iter()
    .chain(NOT_BELOW.iter().map(|(manifest, _)| *manifest))
    {
        assert!(read.iter().any(|path| path == expected), "{expected} was not read");
    }
    assert!(found.is_empty(), "\n{}", found.join("\n"));
    let files = rooms.iter().map(|(path, text)| (path.as_str(), text.as_str()));
    let left = CIRCLES_LEFT.iter().map(|(room, modules)| {
        let modules: BTreeSet<String> = owned(modules).into_iter().collect();
        ((*room).to_owned(), modules)
    });
    assert_eq!(circles(files), left.collect::<BTreeMap<_, _>>(), "circles of files");
}

#[test]
fn a_circle_inside_a_room_is_found_however_it_is_closed() {
    let face = ("room/mod.rs", "mod a; mod b; pub use a::A; pub use b::B;");
    for (a, b, is_circle) in [
        ("use super::b::B;", "use super::a::A;", true),
        ("use super::b::B;", "use crate::room::A;", true),
        ("use super::B;", "fn f() { super::a::g(); }", true),
        (
            "use super::b::B;",
            "#[cfg(test)]\nmod tests { use super::super::a::A; }",
            false,
        ),
        ("use super::b::B;", "use crate::other::A;", false),
    ] {
        let files = [
            face,
            ("room/a.rs", a),
            ("room/b.rs", b),
            ("room/c.rs", "use super::a::A;"),
        ];
        let found = circles(files);
        let expected = BTreeSet::from(["a".to_owned(), "b".to_owned()]);
        assert_eq!(found.get("room"), is_circle.then_some(&expected), "{a} {b}");
    }
}

#[test]
fn every_rule_finds_a_planted_violation() {
    for (path, text, what) in [
        (
            "crates/core/src/time.rs",
            "use crate::protocol::node::Node;",
            "names `protocol`",
        ),
        (
            "crates/core/src/time.rs",
            "use crate::{id::NodeId, client::Client};",
            "names `client`",
        ),
        (
            "crates/core/src/time.rs",
            "use crate::store as memory;",
            "names `store`",
        ),
        (
            "crates/core/src/quorum.rs",
            "fn f() -> crate::thunk::Thunk {}",
            "names `thunk`",
        ),
        (
            "crates/engine/src/executor/serial.rs",
            "fn f() { crate::client::admit(); }",
            "names `client`",
        ),
        (
            "crates/engine/src/executor/serial.rs",
            "use super::super::client::Client;",
            "names `client`",
        ),
        (
            "crates/engine/src/executor/mod.rs",
            "mod tests { use super::super::client::Client; }",
            "names `client`",
        ),
        (
            "crates/store/src/memory.rs",
            "use std::time::Instant;",
            "below the roof",
        ),
        (
            "crates/engine/src/client/mod.rs",
            "use crate::net::Peer;",
            "names `net`",
        ),
        ("src/misc.rs", "", "stands on no floor"),
        (
            "crates/core/Cargo.toml",
            "[dependencies]\ntokio = \"1\"",
            "the crate `tokio`",
        ),
        (
            "src/lib.rs",
            "use tokio::net::TcpStream;",
            "`tokio::net::TcpStream` below the roof",
        ),
        (
            "crates/engine/src/client/mod.rs",
            "quinn::Endpoint::client()",
            "below the roof",
        ),
        (
            "crates/protocol/src/node/mod.rs",
            "use std::time::Instant;",
            "below the roof",
        ),
        (
            "crates/core/src/time.rs",
            "use std::time::{Duration, SystemTime};",
            "`std::time::SystemTime` below",
        ),
        (
            "crates/core/src/time.rs",
            "use std::time; fn f() { time::Instant::now(); }",
            "`time::Instant::now` below",
        ),
        (
            "crates/engine/src/executor/serial.rs",
            "let x = std::thread::current();",
            "below the roof",
        ),
        (
            "crates/engine/src/executor/serial.rs",
            "use std::{fmt, thread::{self, JoinHandle}};",
            "`std::thread` below",
        ),
        ("crates/core/src/time.rs", "use rand::{Rng, rng};", "`rand::rng` below"),
        ("crates/core/src/time.rs", "let x = rand::rng();", "`rand::rng` below"),
        (
            "crates/core/src/time.rs",
            "let x = rand::thread_rng();",
            "below the roof",
        ),
        (
            "crates/core/src/time.rs",
            "let s = \"//\"; let x = rand::rng();",
            "`rand::rng` below",
        ),
        (
            "crates/protocol/src/read.rs",
            "use super::watermark::Watermark;",
            "the machine `watermark`",
        ),
        (
            "crates/protocol/src/read.rs",
            "use super::{Effect, config::Config, watermark::Watermark};",
            "the machine `watermark`",
        ),
        (
            "crates/protocol/src/read.rs",
            "use crate::watermark::Watermark;",
            "the machine `watermark`",
        ),
        (
            "crates/protocol/src/read.rs",
            "fn f() { super::watermark::g(); }",
            "the machine `watermark`",
        ),
        (
            "crates/protocol/src/read.rs",
            "mod tests { use super::super::catchup::Catchup; }",
            "the machine `catchup`",
        ),
        (
            "crates/protocol/src/read.rs",
            "use super::node::Node;",
            "the machine `node`",
        ),
        ("crates/protocol/src/read.rs", "use super::*;", "the machine `*`"),
        (
            "crates/protocol/src/stream.rs",
            "use super::watermark::Watermark;",
            "the machine `watermark`",
        ),
        (
            "crates/protocol/src/epoch/fence.rs",
            "use super::super::read::Reads;",
            "the machine `read`",
        ),
        (
            "src/runtime/threads/replica.rs",
            "use plimsoll_protocol::node::Node;",
            "names `protocol::node::Node` beside the driver",
        ),
        (
            "src/net/service.rs",
            "use plimsoll_engine::executor::SerialExecutor;",
            "beside the driver",
        ),
        (
            "sim/src/world/host.rs",
            "use plimsoll_protocol::node::{Counters, Node};",
            "names `protocol::node::Node` beside the driver",
        ),
        (
            "cli/Cargo.toml",
            "[dev-dependencies]\nplimsoll-sim = { path = \"../sim\" }",
            "the crate `plimsoll-sim`",
        ),
        (
            "sim/workload/Cargo.toml",
            "[dependencies]\nworld = { path = \"../sim\", package = \"plimsoll-sim\" }",
            "the crate `plimsoll-sim`",
        ),
        (
            "sim/Cargo.toml",
            "[dependencies.plimsoll-cli]\npath = \"../cli\"",
            "the crate `plimsoll-cli`",
        ),
        ("docs/internals/protocol.md", concat!("TO", "DO"), "stands in the docs"),
        (".ci/run", concat!("# FIX", "ME"), "stands in the docs"),
    ] {
        let found = violations(path, text);
        assert!(
            found.iter().any(|line| line.contains(what)),
            "{path}: {text}: {found:?}"
        );
    }
}

#[test]
fn what_is_allowed_is_no_violation() {
    for (path, text) in [
        ("src/lib.rs", "pub use crate::{client::Client, id::NodeId};"),
        (
            "src/net/mod.rs",
            "use crate::client::Client;\nuse tokio::net::TcpStream;\nuse std::time::Instant;",
        ),
        (
            "src/bin/plimsoll.rs",
            "use crate::runtime::Node;\nfn main() { std::thread::yield_now(); }",
        ),
        ("crates/core/src/thunk/registry.rs", "use crate::transaction::Abort;"),
        (
            "crates/core/src/time.rs",
            "//! See [`Node`](crate::protocol::node::Node).\n/* tokio /* and */ quinn */\nuse std::time::Duration;",
        ),
        (
            "crates/core/src/time.rs",
            "fn f<'a>(c: &'a u8) { ('\\'', '\"', \"crate::client \\\" tokio\", r#\"quinn\"#); }",
        ),
        (
            "crates/core/src/time.rs",
            "mod tests { use super::*; } use rand::rngs::SmallRng; fn thread() {}",
        ),
        (
            "crates/core/src/time.rs",
            "fn f<'a>(c: &'a [u8]) -> impl Iterator + use<'a> { let d = c; d.iter() }",
        ),
        (
            "crates/protocol/src/evaluation.rs",
            "use super::stream::Stream;\nuse super::{Effect, decree::Decree, delay::Delay};",
        ),
        (
            "crates/protocol/src/evaluation.rs",
            "mod tests { use super::*; use super::super::testing::hlc; }",
        ),
        (
            "crates/protocol/src/epoch/fence.rs",
            "use super::*; use crate::epoch::Epochs;",
        ),
        (
            "crates/protocol/src/node/mod.rs",
            "use super::{read::Reads, watermark::Watermark};",
        ),
        ("src/runtime/open/node.rs", "use plimsoll_engine::replica::ReplicaLog;"),
        ("sim/src/world/host.rs", "use plimsoll_protocol::node::Counters;"),
        (
            "cli/Cargo.toml",
            "[dependencies] # not plimsoll-sim\nplimsoll-workload.workspace = true",
        ),
        (
            "sim/Cargo.toml",
            "[package]\nname = \"plimsoll-sim\"\n[dependencies]\nplimsoll-workload.workspace = true",
        ),
    ] {
        assert_eq!(violations(path, text), Vec::<String>::new(), "{path}: {text}");
    }
}
