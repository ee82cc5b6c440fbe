//! A history in the form that a checker of another project reads.
//!
//! These checkers judge strict serializability of lists and registers. Snapshot reads do not promise
//! it, so they are left out. `docs/internals/verification.md#external-checkers` has the forms.

use std::collections::BTreeMap;
use std::io::{self, Write};

use plimsoll_workload::history::{Entry, History, MicroOperation, Phase, function};
use plimsoll_workload::{Data, WorkloadConfig};
use serde::Serialize;

/// An external history checker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Checker {
    /// EDN in which every operation is a transaction.
    Elle,
    /// A JSON list of operations, each with its call and its return.
    Porcupine,
}

/// An operation, with the names that Porcupine has for its fields.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Operation {
    client_id: u64,
    input: Vec<Step>,
    call: u64,
    /// What each read saw. A register is a list of one value at most. `None` if the end is unknown.
    output: Option<Vec<Vec<u64>>>,
    r#return: u64,
}

#[derive(Serialize)]
#[serde(tag = "Op", rename_all = "lowercase", rename_all_fields = "PascalCase")]
enum Step {
    Read { key: u64 },
    Write { key: u64, value: u64 },
    Append { key: u64, value: u64 },
}

impl Checker {
    /// The extension of its files.
    pub fn extension(self) -> &'static str {
        match self {
            Self::Elle => "edn",
            Self::Porcupine => "json",
        }
    }

    /// Whether the checkers know the data of a workload: only lists, or only registers.
    pub fn can_judge(workload: &WorkloadConfig) -> bool {
        workload.also.is_empty() && workload.kind.data() != Data::Counters
    }

    /// Writes the history of a workload that it [can judge](Checker::can_judge).
    ///
    /// # Errors
    ///
    /// The errors of `out`.
    ///
    /// # Panics
    ///
    /// A history for Porcupine has counters.
    pub fn write(self, history: &History, mut out: impl Write) -> io::Result<()> {
        let entries = strict_transactions(history);
        match self {
            Self::Elle => History { entries }.write_edn(out),
            Self::Porcupine => {
                serde_json::to_writer(&mut out, &operations(&entries))?;
                writeln!(out).and_then(|()| out.flush())
            }
        }
    }
}

fn strict_transactions(history: &History) -> Vec<Entry> {
    let is_strict = |entry: &&Entry| !matches!(entry.function, function::SNAPSHOT_READ | function::AFTER_READ);
    let strict = history.entries.iter().filter(is_strict).cloned();
    strict
        .map(|entry| Entry {
            function: "txn",
            ..entry
        })
        .collect()
}

/// Pairs calls with their ends. A failed call had no effect, and is left out. A write with an unknown
/// end returns after everything else: it may take effect at any moment, or where no read sees it.
fn operations(entries: &[Entry]) -> Vec<Operation> {
    let (mut open, mut operations, mut time_ns) = (BTreeMap::new(), Vec::new(), 0);
    for entry in entries {
        // Porcupine takes operations that share a moment as concurrent, so no two entries do.
        time_ns = (entry.time_us * 1_000).max(time_ns + 1);
        match entry.phase {
            Phase::Invoke => {
                open.insert(entry.process, (entry, time_ns));
            }
            Phase::Fail => {
                open.remove(&entry.process);
            }
            Phase::Ok => operations.extend(open.remove(&entry.process).map(|call| Operation {
                output: Some(entry.value.iter().filter_map(seen).collect()),
                ..Operation::unanswered(call, time_ns)
            })),
            // The process is never used again, so its call stays open.
            Phase::Info => {}
        }
    }
    let unknown = open.into_values();
    let writes = unknown.filter(|(entry, _)| entry.value.iter().any(MicroOperation::is_write));
    operations.extend(writes.map(|call| Operation::unanswered(call, time_ns + 1)));
    operations
}

impl Operation {
    fn unanswered((invoked, call_ns): (&Entry, u64), return_ns: u64) -> Self {
        Self {
            client_id: invoked.process,
            input: invoked.value.iter().map(step).collect(),
            call: call_ns,
            output: None,
            r#return: return_ns,
        }
    }
}

fn step(step: &MicroOperation) -> Step {
    match *step {
        MicroOperation::ReadList { key, .. } | MicroOperation::ReadRegister { key, .. } => Step::Read { key },
        MicroOperation::Write { key, value } => Step::Write { key, value },
        MicroOperation::Append { key, element } => Step::Append { key, value: element },
        MicroOperation::Add { .. } | MicroOperation::ReadCounter { .. } => panic!("{step:?} is of a counter"),
    }
}

fn seen(step: &MicroOperation) -> Option<Vec<u64>> {
    match step {
        MicroOperation::ReadList { elements, .. } => elements.clone(),
        MicroOperation::ReadRegister { value, .. } => value.map(Vec::from_iter),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A write with an unknown end, a failed one, a stale snapshot, and a strict read.
    const HISTORY: &str = r#"{"type":"invoke","process":1,"time":1000,"f":"post","value":[["w",5,1]]}
{"type":"invoke","process":2,"time":1000,"f":"post","value":[["w",6,2]]}
{"type":"info","process":1,"time":2000,"f":"post","value":[["w",5,1]]}
{"type":"fail","process":2,"time":3000,"f":"post","value":[["w",6,2]]}
{"type":"invoke","process":2,"time":3000,"f":"strict-read","value":[["r",5,null,"register"],["r",6,null,"register"]]}
{"type":"ok","process":2,"time":4000,"f":"strict-read","value":[["r",5,1],["r",6,null,"unwritten"]]}
{"type":"invoke","process":3,"time":5000,"f":"snapshot-read","value":[["r",5,null,"register"]]}
{"type":"ok","process":3,"time":6000,"f":"snapshot-read","value":[["r",5,null,"unwritten"]]}"#;

    fn written(checker: Checker) -> String {
        let (history, mut out) = (History::read_json_lines(HISTORY.as_bytes()).unwrap(), Vec::new());
        checker.write(&history, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn elle_gets_transactions_only() {
        let text = written(Checker::Elle);
        assert_eq!((text.lines().count(), text.matches(":f :txn,").count()), (6, 6));
        let last = "{:index 5, :type :ok, :process 2, :time 4000, :f :txn, :value [[:r 5 1] [:r 6 nil]], :region 0}";
        assert_eq!(text.lines().last(), Some(last));
    }

    #[test]
    fn porcupine_gets_no_failed_call_and_an_unknown_one_returns_last() {
        let reads = json!([{"Op": "read", "Key": 5}, {"Op": "read", "Key": 6}]);
        let write = json!([{"Op": "write", "Key": 5, "Value": 1}]);
        let expected = json!([
            {"ClientId": 2, "Input": reads, "Call": 3001, "Output": [[1], []], "Return": 4000},
            {"ClientId": 1, "Input": write, "Call": 1000, "Output": null, "Return": 4001},
        ]);
        assert_eq!(
            written(Checker::Porcupine).parse::<serde_json::Value>().unwrap(),
            expected
        );
    }
}
