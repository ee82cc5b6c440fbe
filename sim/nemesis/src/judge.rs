//! The judge: whether what the clients saw is what was promised, and whether the cluster went on
//! while a majority was sound.
//!
//! The checkers of the workloads judge each history by itself. Beside them stand two bounds of
//! availability. They are wide, since machines are slow: a cluster that stands still is meant, not
//! one that hesitates.

use std::ops::Range;
use std::time::Duration;

use plimsoll_workload::check::{Checks, Observed, Verdict};
use plimsoll_workload::history::{Entry, History, Phase};
use plimsoll_workload::{WorkloadConfig, judged_as};

/// What the clients of one workload saw.
pub(crate) struct Story {
    pub(crate) config: WorkloadConfig,
    pub(crate) history: History,
}

/// What is asked of a cluster of which a majority is always sound.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bounds {
    /// The longest time without a transaction that commits.
    pub pause: Duration,
    /// The largest share of transactions whose end their client does not know, 0 to 1.
    pub unknown: f64,
}

/// What the judge has found.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Judgement {
    /// Promises that were broken, each with what shows it.
    pub violations: Vec<String>,
    /// Checks that could not decide, and why.
    pub undecided: Vec<String>,
    /// The names of the checks that passed, of all workloads.
    pub passed: Vec<String>,
    /// By workload.
    pub tallies: Vec<Tally>,
    /// The longest time in which no transaction committed.
    pub longest_pause: Duration,
    /// When that began, counted from the start of the run.
    pub paused_at: Duration,
}

/// How the calls of one workload ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The name of the workload.
    pub workload: String,
    /// Transactions that were answered with their output.
    pub committed: u64,
    /// Transactions that did nothing: they were refused, or their thunk refused.
    pub failed: u64,
    /// Transactions whose end their client does not know.
    pub unknown: u64,
    /// Reads outside transactions that were answered.
    pub reads: u64,
    /// Reads outside transactions that were not.
    pub reads_failed: u64,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            pause: Duration::from_secs(20),
            unknown: 0.2,
        }
    }
}

/// Judges what was seen. `load` is the time of the clients' work, counted as in the histories.
pub(crate) fn judge(stories: &[Story], load: Range<Duration>, bounds: Bounds) -> Judgement {
    let mut judgement = Judgement::default();
    for Story { config, history } in stories {
        let workload = name(config);
        for (check, verdict) in Checks::new(judged_as(config)).run(&Observed::history(history)) {
            match verdict {
                Verdict::Pass => judgement.passed.push(format!("{workload} {check}")),
                Verdict::Fail(_) => judgement.violations.push(format!("{workload} {check}: {verdict}")),
                Verdict::Unknown { .. } => judgement.undecided.push(format!("{workload} {check}: {verdict}")),
            }
        }
        let tally = Tally::of(workload, history);
        let share = tally.unknown as f64 / (tally.unknown + tally.committed).max(1) as f64;
        if share > bounds.unknown {
            let (share, allowed) = (share * 100.0, bounds.unknown * 100.0);
            let text = format!(
                "{}: {share:.0} % of the ends are unknown, more than {allowed:.0} %",
                tally.workload
            );
            judgement.violations.push(text);
        }
        judgement.tallies.push(tally);
    }
    (judgement.paused_at, judgement.longest_pause) = longest_pause(stories, load);
    if judgement.longest_pause > bounds.pause {
        let (pause, at) = (judgement.longest_pause.as_secs_f64(), judgement.paused_at.as_secs_f64());
        let allowed = bounds.pause.as_secs_f64();
        let text = format!("nothing was committed for {pause:.1} s from {at:.1} s on, more than {allowed:.0} s");
        judgement.violations.push(text);
    }
    judgement
}

fn name(config: &WorkloadConfig) -> String {
    format!("{:?}", config.kind).to_lowercase()
}

/// When no transaction committed for longest, and for how long.
fn longest_pause(stories: &[Story], load: Range<Duration>) -> (Duration, Duration) {
    let entries = stories.iter().flat_map(|story| &story.history.entries);
    let commits = entries.filter(|entry| entry.phase == Phase::Ok && entry.id.is_some());
    let mut moments: Vec<Duration> = commits.map(|entry| Duration::from_micros(entry.time_us)).collect();
    moments.retain(|moment| load.contains(moment));
    moments.extend([load.start, load.end]);
    moments.sort_unstable();
    let pauses = moments.windows(2).map(|pair| (pair[0], pair[1] - pair[0]));
    pauses.max_by_key(|(_, pause)| *pause).unwrap_or_default()
}

impl Tally {
    fn of(workload: String, history: &History) -> Self {
        let mut tally = Self {
            workload,
            ..Self::default()
        };
        for Entry { phase, id, .. } in &history.entries {
            let count = match (phase, id.is_some()) {
                (Phase::Invoke, _) => continue,
                (Phase::Ok, true) => &mut tally.committed,
                (Phase::Fail, true) => &mut tally.failed,
                (Phase::Info, true) => &mut tally.unknown,
                (Phase::Ok, false) => &mut tally.reads,
                (_, false) => &mut tally.reads_failed,
            };
            *count += 1;
        }
        tally
    }
}

#[cfg(test)]
mod tests {
    use plimsoll::Plimsoll;
    use plimsoll::id::{NodeId, TransactionId};
    use plimsoll::time::{Hlc, Timestamp};
    use plimsoll_workload::WorkloadKind;
    use plimsoll_workload::history::{MicroOperation, function};

    use super::*;

    const LIST: u64 = 7;

    /// A history in the making. Every call ends before the next one begins, a second later.
    #[derive(Default)]
    struct Script(History);

    impl Script {
        fn call(
            mut self,
            function: &'static str,
            id: Option<TransactionId>,
            phase: Phase,
            steps: MicroOperation,
        ) -> Self {
            let at = self.0.entries.len() as u64;
            let asked = match &steps {
                MicroOperation::ReadList { key, .. } => MicroOperation::ReadList {
                    key: *key,
                    elements: None,
                },
                MicroOperation::ReadCounter { key, .. } => MicroOperation::ReadCounter { key: *key, value: None },
                write => write.clone(),
            };
            for (phase, value) in [(Phase::Invoke, asked), (phase, steps)] {
                let hlc = Hlc::from_bits(1_000 + at);
                let entry = Entry {
                    process: at,
                    time_us: self.0.entries.len() as u64 * 500_000,
                    phase,
                    function,
                    value: vec![value],
                    id,
                    timestamp: (phase == Phase::Ok).then_some(Timestamp {
                        hlc,
                        node: NodeId::new(1),
                    }),
                    error: None,
                    region: 0,
                };
                self.0.entries.push(entry);
            }
            self
        }

        fn append(self, element: u64, phase: Phase) -> Self {
            let append = MicroOperation::Append { key: LIST, element };
            self.call("txn", Some(Plimsoll::new_id()), phase, append)
        }

        fn read(self, elements: &[u64]) -> Self {
            let read = MicroOperation::ReadList {
                key: LIST,
                elements: Some(elements.to_vec()),
            };
            self.call(function::STRICT_READ, None, Phase::Ok, read)
        }

        fn judged(self, kind: WorkloadKind) -> Judgement {
            let load = Duration::ZERO..Duration::from_millis(self.0.entries.len() as u64 * 500);
            let config = WorkloadConfig {
                kind,
                keys: 1,
                initial_balance: 10,
                ..WorkloadConfig::default()
            };
            let bounds = Bounds {
                unknown: 0.5,
                ..Bounds::default()
            };
            judge(
                &[Story {
                    config,
                    history: self.0,
                }],
                load,
                bounds,
            )
        }

        fn violations(self) -> String {
            self.judged(WorkloadKind::ListAppend).violations.join("\n")
        }
    }

    /// Three appends, of which the last one may have happened.
    fn appends() -> Script {
        Script::default()
            .append(1, Phase::Ok)
            .append(2, Phase::Ok)
            .append(3, Phase::Info)
    }

    #[test]
    fn what_every_node_has_in_the_end_is_right_with_and_without_what_is_unknown() {
        assert_eq!(appends().read(&[1, 2]).read(&[1, 2]).read(&[1, 2]).violations(), "");
        assert_eq!(
            appends().read(&[1, 2]).read(&[1, 2, 3]).violations(),
            "",
            "it happened late"
        );
    }

    #[test]
    fn an_acknowledged_write_that_is_lost_is_found() {
        let found = appends().read(&[1]).read(&[1]).violations();
        assert!(found.contains("list-append"), "{found}");
        let found = appends().read(&[2]).violations();
        assert!(found.contains("list-append"), "{found}");
    }

    #[test]
    fn a_node_that_is_behind_in_the_end_is_found() {
        let found = appends().read(&[1, 2]).read(&[1, 2]).read(&[1]).violations();
        assert!(found.contains("list-append"), "{found}");
    }

    #[test]
    fn money_that_is_gone_is_found() {
        let read = |value| {
            let read = MicroOperation::ReadCounter {
                key: 0,
                value: Some(value),
            };
            let script = Script::default().call(function::STRICT_READ, None, Phase::Ok, read);
            script.judged(WorkloadKind::Transfer).violations.join("\n")
        };
        assert_eq!(read(10), "");
        assert!(read(9).contains("transfer transfer"), "{}", read(9));
    }

    #[test]
    fn a_cluster_that_stands_still_and_one_that_leaves_all_in_doubt_are_found() {
        let calm = appends().judged(WorkloadKind::ListAppend);
        assert_eq!(
            (calm.longest_pause.as_secs(), calm.violations.len()),
            (1, 0),
            "{calm:?}"
        );
        let mut still = Script::default().append(1, Phase::Ok);
        for _ in 0..25 {
            still = still.read(&[1]);
        }
        let found = still.violations();
        assert!(
            found.contains("nothing was committed for 25.5 s from 0.5 s on"),
            "{found}"
        );
        let doubtful = appends().append(4, Phase::Info).append(5, Phase::Info).violations();
        assert!(doubtful.contains("60 % of the ends are unknown"), "{doubtful}");
    }
}
