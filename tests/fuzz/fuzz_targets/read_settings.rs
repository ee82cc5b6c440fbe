//! Any text as arguments and a file of `plimsoll serve`: what is no setting is refused with a
//! message, and what is printed means the same.
//!
//! The modules are those of the command line, whose library keeps them private.

#![no_main]
#![allow(dead_code, unused_imports, reason = "one command of many is called")]

#[path = "../../../cli/src/ask/mod.rs"]
mod ask;
#[path = "../../../cli/src/bench/mod.rs"]
mod bench;
#[path = "../../../cli/src/command/mod.rs"]
mod command;
mod first;
#[path = "../../../cli/src/serve/mod.rs"]
mod serve;
#[path = "../../../cli/src/signals.rs"]
mod signals;
#[path = "../../../cli/src/stderr.rs"]
mod stderr;

use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;

use clap::Parser;
use serve::config::{Flags, Settings};

#[derive(Parser)]
#[command(no_binary_name = true)]
struct Line {
    #[command(flatten)]
    flags: Flags,
}

/// In memory, where there is such a folder.
static FILE: LazyLock<PathBuf> = LazyLock::new(|| {
    let memory = PathBuf::from("/dev/shm");
    let folder = if memory.is_dir() { memory } else { std::env::temp_dir() };
    folder.join(format!("plimsoll-fuzz-{}.toml", std::process::id()))
});

const TEXTS: [&str; 4] = [
    "\n---\nfolder = '/var/lib/\"p\"'\ncredentials = '/etc/p'\nlisten = '[::1]:7401'\nadvertise = 'db1:7401'\n",
    "\n---\npeers = { 2 = 'db2:7400', 3 = '10.0.0.3:7400' }\nprofile = 'wan'\ndeadline_ms = 5\nlog = 'json'\nlog_level = 'off'\n",
    "--listen\n127.0.0.1:1\n--peer\n2=db2:7400,3=[::1]:1\n--folder\nx\n--credentials\ny\n",
    "--profile\nwan\n--deadline-ms\n1\n--log=json\n--log-level\nwarn\n---\n[peers]\n2 = 'db2:1'\n",
];

libfuzzer_sys::fuzz_target!(init: first::put("read_settings", TEXTS), |bytes: &[u8]| {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let (arguments, file) = text.split_once("---\n").unwrap_or((text, ""));
    let flags = match arguments.trim() {
        "" => Ok(Line { flags: Flags::default() }),
        _ => Line::try_parse_from(arguments.lines()),
    };
    let Ok(Line { flags }) = flags.map_err(|error| error.to_string()) else { return };
    fs::write(&*FILE, file).expect("there is room");
    let settings = match Settings::new(flags, Some(&FILE)) {
        Ok(settings) => settings,
        Err(failure) => return drop(failure.to_string()),
    };
    let printed = settings.file();
    fs::write(&*FILE, &printed).expect("there is room");
    let again = Settings::new(Flags::default(), Some(&FILE)).expect("it was printed");
    assert_eq!(again.file(), printed);
    drop(settings.complete().map_err(|failure| failure.to_string()));
});
