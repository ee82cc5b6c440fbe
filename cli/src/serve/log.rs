//! The log of a node, on standard error.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::ValueEnum;
use plimsoll::text::escaped;
use plimsoll_core::thunk::running::{self, RunningCall};
use serde::Deserialize;
use serde_json::json;
use tracing::{Level, Metadata};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FormatFields, MakeWriter, layer};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry;
use tracing_subscriber::util::SubscriberInitExt;

use crate::command::Failure;
use crate::stderr;

/// The log format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LogForm {
    /// Human-readable lines.
    #[default]
    Human,
    /// One JSON object on each line.
    Json,
}

/// What is logged: a level for everything, and other levels for some targets.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LogFilter(Targets);

impl Default for LogFilter {
    fn default() -> Self {
        Self(Targets::new().with_default(LevelFilter::INFO))
    }
}

impl LogFilter {
    /// Warnings and errors.
    pub(crate) fn warnings() -> Self {
        Self(Targets::new().with_default(LevelFilter::WARN))
    }
}

impl FromStr for LogFilter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_level = |text: &str| !text.is_empty() && text.parse::<LevelFilter>().is_ok();
        let is_of_target = |part: &str| {
            let parts = part.split_once('=');
            parts.is_some_and(|(target, level)| !target.is_empty() && is_level(level))
        };
        let mut parts = text.split(',');
        // `Targets` would take a misspelt level for the name of a target.
        let is_filter = parts.next().is_some_and(is_level) && parts.all(is_of_target);
        match text.parse() {
            Ok(targets) if is_filter => Ok(Self(targets)),
            _ => Err(format!(
                "{text:?} is not a valid log level; use off, error, warn, info, debug or trace, optionally followed \
                 by levels per target, as in info,plimsoll::transaction=trace"
            )),
        }
    }
}

impl fmt::Display for LogFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The level for everything has no target, and stands first.
        let mut parts: Vec<String> = self.0.to_string().split(',').map(str::to_owned).collect();
        parts.sort_by_key(|part| part.contains('='));
        f.write_str(&parts.join(","))
    }
}

/// The usual form of an event's fields, which may hold users' text, made safe for a terminal.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escaped(&text))
    }
}

/// Takes each event in one write.
#[derive(Clone, Copy)]
struct Sink {
    write: fn(&[u8]),
    form: LogForm,
}

impl MakeWriter<'_> for Sink {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        *self
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        match *event.level() {
            Level::ERROR => Self {
                write: stderr::write_urgently,
                ..*self
            },
            _ => *self,
        }
    }
}

impl Write for Sink {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match running::current().filter(|call| !call.has_span) {
            Some(call) => (self.write)(&with_call(line, call, self.form)),
            None => (self.write)(line),
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Adds the call to a line that its thunk has logged. A span would do that too, but would cost every
/// call that logs nothing.
fn with_call(line: &[u8], RunningCall { thunk, id, .. }: RunningCall, form: LogForm) -> Vec<u8> {
    let line = line.trim_ascii_end();
    let thunk = json!(thunk);
    match (form, line.strip_suffix(b"}")) {
        (LogForm::Json, Some(members)) => {
            [members, format!(",\"thunk\":{thunk},\"id\":\"{id}\"}}\n").as_bytes()].concat()
        }
        _ => [line, format!(" thunk={thunk} id={id}\n").as_bytes()].concat(),
    }
}

/// From now on the log of this process goes to standard error, without waiting for its reader.
pub(crate) fn begin(filter: &LogFilter, form: LogForm) -> Result<(), Failure> {
    stderr::detach().map_err(|error| Failure::Failed(format!("cannot start the thread of the log: {error}")))?;
    let log = registry().with(filter.0.clone());
    let to = layer().with_writer(Sink {
        write: stderr::write,
        form,
    });
    let set = match form {
        LogForm::Human => {
            let to = to.with_ansi(io::stderr().is_terminal());
            log.with(to.fmt_fields(EscapedFields)).try_init()
        }
        LogForm::Json => log.with(to.json()).try_init(),
    };
    set.map_err(|error| Failure::Failed(format!("cannot set up logging: {error}")))
}

static ARE_THUNKS_SILENT: AtomicBool = AtomicBool::new(false);

/// From now on the hook prints no panic of a thunk, because something else reports those: a node
/// logs a few of them a minute, each with its call.
pub(crate) fn silence_panics_of_thunks() {
    // Where a panic ends the process, nothing else would come to report it.
    ARE_THUNKS_SILENT.store(cfg!(panic = "unwind"), Ordering::Relaxed);
}

/// From now on, a panic whose message has control characters is reported with these escaped: a thunk
/// may quote its caller's text. Every other panic goes to the program's own hook, if it has set one.
///
/// The standard hook would block a thunk's thread while nothing reads standard error, so it is not
/// used once the log has begun.
pub(crate) fn report_panics() {
    let before = std::panic::take_hook();
    // Taking a hook leaves the standard one in its place. If the comparison misses that they are the
    // same, the standard hook is only treated like a program's own.
    let is_standard = std::ptr::eq(&*before, &*std::panic::take_hook());
    std::panic::set_hook(Box::new(move |panic| {
        let is_plain = panic.payload_as_str().is_none_or(|message| escaped(message) == message);
        if running::current().is_some() && ARE_THUNKS_SILENT.load(Ordering::Relaxed) {
            if let Some(location) = panic.location() {
                running::note_panic_location(location.to_string());
            }
            tracing::debug!("{panic}");
            if is_plain && !is_standard {
                before(panic);
            }
            return;
        }
        if is_plain && !(is_standard && stderr::is_detached()) {
            return before(panic);
        }
        let (thread, trace) = (std::thread::current(), Backtrace::capture());
        let mut report = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
        if trace.status() == BacktraceStatus::Captured {
            report += &trace.to_string();
        }
        stderr::write_urgently(escaped(&report).as_bytes());
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_lines_nor_panics_wait_for_a_stalled_reader_who_learns_how_many_were_dropped() {
        use std::io::{BufRead, BufReader, Read};
        use std::process::{Command, Stdio};
        const CHILD: &str = "STALLED_CHILD";
        const LINES: usize = 1_000;

        if std::env::var_os(CHILD).is_some() {
            report_panics();
            begin(&LogFilter::default(), LogForm::Json).unwrap();
            let text = "x".repeat(4_000);
            (1..LINES).for_each(|_| tracing::error!(text));
            std::panic::catch_unwind(|| panic!("in a thunk")).unwrap_err();
            println!("all is logged");
            io::stdin().read_to_end(&mut Vec::new()).unwrap();
            return;
        }
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--nocapture", "wait_for_a_stalled_reader"]).env(CHILD, "1");
        child
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = child.spawn().unwrap();
        let mut said = BufReader::new(child.stdout.take().unwrap()).lines();
        assert!(said.any(|line| line.unwrap().contains("all is logged")));
        let log = BufReader::new(child.stderr.take().unwrap()).lines();
        let (written, dropped) = (log.enumerate())
            .find_map(|(count, line)| {
                let line: serde_json::Value = serde_json::from_str(&line.unwrap()).unwrap();
                Some((count, line["fields"]["lines"].as_u64()? as usize))
            })
            .unwrap();
        assert!(dropped > 0 && written + dropped == LINES, "{written} and {dropped}");
        assert!(child.wait().unwrap().success());
    }

    #[test]
    fn a_filter_begins_with_a_level_and_is_shown_as_it_is_read() {
        for text in [
            "off",
            "debug",
            "info,plimsoll::transaction=trace",
            "warn,a=off,b::c=info",
        ] {
            let filter: LogFilter = text.parse().unwrap();
            let again: LogFilter = filter.to_string().parse().unwrap();
            assert_eq!(again, filter, "{text}: {filter}");
        }
        assert_eq!(LogFilter::default(), "info".parse().unwrap());
        for text in [
            "",
            "inof",
            "plimsoll=trace",
            "info,",
            "info,plimsoll",
            "info,plimsoll=loud",
            "info,=trace",
        ] {
            let error = text.parse::<LogFilter>().unwrap_err();
            assert!(error.contains("as in info,plimsoll::transaction=trace"), "{error}");
        }
    }
}
