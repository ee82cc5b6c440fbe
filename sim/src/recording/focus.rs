//! Chooses the part of a run that is recorded, and the operations that are marked in it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::str::FromStr;

use plimsoll_workload::history::{Entry, History, Phase};

use crate::cost::us;
use crate::run::Finished;
use crate::scenario::Scenario;

/// About how many events a window may hold. More would make a page of many megabytes.
const EVENTS_MAX: f64 = 100_000.0;

/// What a user wants to see of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Around {
    /// A moment, in virtual microseconds. Written in seconds: `12.5s`.
    Moment(u64),
    /// The operation with this entry of the history. Written as a number: `1234`.
    Entry(usize),
    /// The transaction with this id, written as in the history.
    Transaction(String),
}

impl FromStr for Around {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let seconds = text.strip_suffix('s').and_then(|number| number.parse::<f64>().ok());
        let is_id = text.len() >= 32 && text.chars().all(|sign| sign.is_ascii_hexdigit() || sign == '-');
        match (seconds, text.parse()) {
            (Some(seconds), _) if seconds.is_finite() && seconds >= 0.0 => Ok(Self::Moment(us(seconds * 1e3))),
            (_, Ok(entry)) => Ok(Self::Entry(entry)),
            _ if is_id => Ok(Self::Transaction(text.to_ascii_lowercase())),
            _ => Err("name a moment (12.5s), an entry of the history (1234), or the id of a transaction".to_owned()),
        }
    }
}

/// An invocation with its end, each with its number in the history.
pub(crate) struct Operation<'a> {
    pub(crate) index: usize,
    pub(crate) invoked: &'a Entry,
    pub(crate) end: Option<(usize, &'a Entry)>,
}

impl Operation<'_> {
    /// Its last entry.
    pub(crate) fn last(&self) -> &Entry {
        self.end.map_or(self.invoked, |(_, end)| end)
    }

    fn has_entry(&self, index: usize) -> bool {
        self.index == index || self.end.is_some_and(|(end, _)| end == index)
    }
}

/// The operations of a history, in the order of their invocations.
pub(crate) fn operations(history: &History) -> Vec<Operation<'_>> {
    let (mut all, mut open) = (Vec::new(), BTreeMap::new());
    for (index, entry) in history.entries.iter().enumerate() {
        if entry.phase == Phase::Invoke {
            open.insert(entry.process, all.len());
            all.push(Operation {
                index,
                invoked: entry,
                end: None,
            });
        } else if let Some(place) = open.remove(&entry.process) {
            all[place].end = Some((index, entry));
        }
    }
    all
}

/// What a diagram is about.
#[derive(Debug, Default)]
pub(crate) struct Focus {
    /// Words that follow "Around".
    pub(crate) title: String,
    /// The violation, if it is about one.
    pub(crate) evidence: Option<String>,
    /// The invocations of the marked operations, in the order of the evidence.
    pub(crate) marked: Vec<usize>,
    /// The marked moment.
    pub(crate) moment_us: Option<u64>,
    /// The time that is recorded, in virtual microseconds.
    pub(crate) window: Range<u64>,
}

impl Focus {
    pub(super) fn of(finished: &Finished, scenario: &Scenario, around: Option<&Around>) -> Result<Self, String> {
        let all = operations(&finished.history);
        let mut focus = match around {
            Some(around) => Self::chosen(finished, &all, around)?,
            None => Self::violation(finished)
                .or_else(|| Self::slowest(&all, us(scenario.world.warm_up_s * 1e3)))
                .unwrap_or_else(|| Self::moment("the end of the run".to_owned(), finished.virtual_us)),
        };
        focus.window = focus.window_in(finished, &all);
        Ok(focus)
    }

    fn moment(title: String, at_us: u64) -> Self {
        Self {
            title,
            moment_us: Some(at_us),
            ..Self::default()
        }
    }

    fn operation(title: String, operation: &Operation) -> Self {
        Self {
            title,
            marked: vec![operation.index],
            ..Self::default()
        }
    }

    fn chosen(finished: &Finished, all: &[Operation], around: &Around) -> Result<Self, String> {
        match around {
            Around::Moment(at_us) if *at_us > finished.virtual_us => Err(format!(
                "the run ends before that, at {:.3}s",
                finished.report.virtual_seconds
            )),
            Around::Moment(at_us) => Ok(Self::moment(format!("{} s", *at_us as f64 / 1e6), *at_us)),
            Around::Entry(index) => {
                let found = all.iter().find(|operation| operation.has_entry(*index));
                let found =
                    found.ok_or_else(|| format!("the history has only {} entries", finished.history.entries.len()))?;
                Ok(Self::operation(format!("entry {index}"), found))
            }
            Around::Transaction(id) => {
                let found = all
                    .iter()
                    .find(|operation| operation.last().id.is_some_and(|own| own.to_string() == *id));
                let found = found.ok_or_else(|| format!("no transaction has the id {id}; --history writes all ids"))?;
                Ok(Self::operation(format!("transaction {id}"), found))
            }
        }
    }

    /// The first violation that names operations, or else the first rule that a node broke.
    fn violation(finished: &Finished) -> Option<Self> {
        let mut violations = finished.report.violations.iter();
        if let Some(first) = violations.find(|found| !found.violation.operations.is_empty()) {
            return Some(Self {
                title: format!("the violation that the check {} found", first.check),
                evidence: Some(first.violation.to_string()),
                marked: first.violation.operations.iter().map(|one| one.index).collect(),
                ..Self::default()
            });
        }
        let breach = finished.first_breach.as_ref()?;
        Some(Self {
            evidence: Some(format!("{}: {}", breach.node, breach.what)),
            ..Self::moment("the first broken rule".to_owned(), breach.time_us)
        })
    }

    fn slowest(all: &[Operation], warm_up_us: u64) -> Option<Self> {
        let measured = all.iter().filter(|one| one.invoked.time_us >= warm_up_us);
        let committed = measured.filter(|one| one.last().phase == Phase::Ok && one.last().id.is_some());
        let slowest = committed.max_by_key(|one| one.last().time_us - one.invoked.time_us)?;
        Some(Self::operation("the slowest transaction".to_owned(), slowest))
    }

    /// Everything that is marked, with a margin. If that is too much, its end.
    fn window_in(&self, finished: &Finished, all: &[Operation]) -> Range<u64> {
        let longest_us = (EVENTS_MAX * finished.virtual_us as f64 / finished.report.events.max(1) as f64) as u64;
        if let Some(at_us) = self.moment_us {
            let half_us = (longest_us / 2).min(1_000_000);
            return at_us.saturating_sub(half_us)..at_us + half_us + 1;
        }
        let marked = || all.iter().filter(|one| self.marked.contains(&one.index));
        let from_us = marked().map(|one| one.invoked.time_us).min().unwrap_or(0);
        let until_us = marked().map(|one| one.last().time_us).max().unwrap_or(0);
        let margin_us = us(finished.report.commit_ms.p50.unwrap_or(100.0).max(2.0)).min(longest_us / 8);
        let end_us = until_us + margin_us + 1;
        from_us
            .saturating_sub(margin_us)
            .max(until_us.saturating_sub(longest_us))..end_us
    }
}
