//! Which moments an archive covers, by the names of its objects.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll::id::NodeId;
use plimsoll::key::{Key, Value};
use plimsoll::time::{Hlc, Timestamp};

use crate::archive::Archive;
use crate::error::BackupError;

/// An incremental base has at most this many others before it. All of them are read for a restore.
const BASES_BEFORE_MAX: usize = 7;

/// How many bytes and rows an object has at most, apart from the last row or batch of changes.
pub(crate) const OBJECT_BYTES: usize = 4 << 20;
pub(crate) const OBJECT_ROWS: usize = 50_000;

/// The last object of a base.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Index {
    /// The last snapshot that was read for the base.
    pub(crate) at: Hlc,
    /// How many objects have its entries.
    pub(crate) parts: u64,
    /// Where the base began that has the values which are not in this one.
    pub(crate) previous: Option<Hlc>,
}

/// Some entries of a base. An entry without a value has not changed since the previous base.
pub(crate) type Entries = Vec<(Key, Option<Value>)>;

/// The changes after a timestamp, up to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Span {
    pub(crate) after: Timestamp,
    pub(crate) upto: Timestamp,
}

/// The objects with the entries of a base.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Base {
    /// The moment at which it began. It has everything that was written until then.
    pub(crate) begun: Hlc,
    /// How many objects there are.
    pub(crate) parts: u64,
}

/// What can be restored from one base.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Covered {
    /// The base, and after it the earlier ones that have its unchanged values.
    pub(crate) bases: Vec<Base>,
    /// The first moment that can be restored.
    pub(crate) from: Hlc,
    /// The changes since the base began, each beginning where the one before ends or earlier.
    pub(crate) changes: Vec<Span>,
    /// How far the changes reach.
    pub(crate) reached: Timestamp,
}

/// How many bytes a row counts for.
pub(crate) fn bytes_of(key: &Key, value: Option<&Value>) -> usize {
    key.as_bytes().len() + value.map_or(0, |value| value.as_bytes().len())
}

/// The name of an object with entries of the base that began at `begun`.
pub(crate) fn name_of_part(begun: Hlc, number: u64) -> String {
    format!("base-{begun}/{number:06}")
}

pub(crate) fn name_of_index(begun: Hlc) -> String {
    format!("base-{begun}/index")
}

pub(crate) fn name_of_changes(span: Span) -> String {
    format!("changes/{}_{}", span.after, span.upto)
}

/// Where the base of an object began, and the rest of its name. `None` for any other file.
pub(crate) fn base_of(name: &str) -> Option<(Hlc, &str)> {
    let (begun, object) = name.strip_prefix("base-")?.split_once('/')?;
    let is_own = object == "index" || object.parse().is_ok_and(|number: u64| format!("{number:06}") == object);
    is_own.then_some((begun.parse().ok()?, object))
}

/// The objects of a base.
pub(crate) fn names_of(base: &Base) -> impl Iterator<Item = String> {
    let parts = (0..base.parts).map(|number| name_of_part(base.begun, number));
    parts.chain([name_of_index(base.begun)])
}

pub(crate) fn span_of(name: &str) -> Option<Span> {
    let (after, upto) = name.strip_prefix("changes/")?.split_once('_')?;
    Some(Span {
        after: after.parse().ok()?,
        upto: upto.parse().ok()?,
    })
}

impl Covered {
    /// The objects that it needs.
    pub(crate) fn names(&self) -> impl Iterator<Item = String> {
        let changes = self.changes.iter().copied().map(name_of_changes);
        self.bases.iter().flat_map(names_of).chain(changes)
    }

    /// The last moment that can be restored.
    pub(crate) fn upto(&self) -> Hlc {
        last_whole(self.reached)
    }
}

/// The last moment of which everything lies at or below a timestamp.
pub(crate) fn last_whole(reached: Timestamp) -> Hlc {
    match reached.node {
        NodeId::MAX => reached.hlc,
        // There may be further transactions of other nodes.
        _ => reached.hlc.prev(),
    }
}

/// The whole bases of an archive, and the changes.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    bases: BTreeMap<Hlc, Index>,
    /// Ascending.
    changes: Vec<Span>,
    /// Where the newest base began, whole or not.
    last_begun: Hlc,
    /// All objects, and why bases are not whole although they have an index.
    pub(crate) names: Vec<String>,
    broken: Vec<String>,
}

impl Coverage {
    pub(crate) async fn read(archive: &Archive) -> Result<Self, BackupError> {
        let names = archive.names().await?;
        let mut changes: Vec<Span> = names.iter().filter_map(|name| span_of(name)).collect();
        changes.sort_unstable();
        let mut parts = BTreeMap::<Hlc, u64>::new();
        let (mut bases, mut last_begun, mut broken) = (BTreeMap::new(), Hlc::ZERO, Vec::new());
        for name in &names {
            let Some((begun, object)) = base_of(name) else { continue };
            last_begun = last_begun.max(begun);
            match object {
                "index" => {
                    let (at, parts, previous) = match archive.read(name).await {
                        Err(error @ BackupError::Damaged { .. }) => {
                            tracing::warn!(%error, "ignoring an unusable backup");
                            broken.push(error.to_string());
                            continue;
                        }
                        index => index?,
                    };
                    bases.insert(begun, Index { at, parts, previous });
                }
                _ => *parts.entry(begun).or_default() += 1,
            }
        }
        for (begun, index) in bases.extract_if(.., |begun, index| {
            parts.get(begun).copied().unwrap_or_default() != index.parts
        }) {
            broken.push(format!("`base-{begun}` does not have its {} parts", index.parts));
        }
        Ok(Self {
            names,
            broken,
            bases,
            changes,
            last_begun,
        })
    }

    /// The latest moment of which the archive has any object, usable or not.
    pub(crate) fn latest(&self) -> Hlc {
        self.changes
            .iter()
            .map(|span| last_whole(span.upto))
            .fold(self.last_begun, Hlc::max)
    }

    /// Leaves out a damaged object, and with it all that needs it.
    pub(crate) fn forget(&mut self, name: &str) {
        self.changes.retain(|span| Some(*span) != span_of(name));
        self.bases
            .retain(|begun, _| base_of(name).is_none_or(|(damaged, _)| damaged != *begun));
    }

    /// The base, and the earlier ones that have its unchanged values; `None` if one is missing.
    fn chain(&self, begun: Hlc) -> Option<Vec<Base>> {
        let (mut chain, mut next) = (Vec::new(), Some(begun));
        while let Some(begun) = next {
            let index = self.bases.get(&begun)?;
            chain.push(Base {
                begun,
                parts: index.parts,
            });
            next = index.previous;
        }
        Some(chain)
    }

    /// The newest base that another one can build on, and the earlier ones that it needs.
    pub(crate) fn previous(&self) -> Option<Vec<Base>> {
        let newest = self.bases.keys().rev().find_map(|begun| self.chain(*begun));
        newest.filter(|chain| chain.len() <= BASES_BEFORE_MAX)
    }

    /// The changes that follow a moment without a hole, and how far they reach.
    fn changes_after(&self, begun: Hlc) -> (Timestamp, Vec<Span>) {
        let (mut reached, mut changes) = (Timestamp::last_at(begun), Vec::new());
        for next in &self.changes {
            if next.after <= reached && next.upto > reached {
                reached = next.upto;
                changes.push(*next);
            }
        }
        (reached, changes)
    }

    /// What is missing, in words. A backup that was never finished is no fault.
    pub(crate) fn faults(&self) -> Vec<String> {
        let mut faults = self.broken.clone();
        let is_needed = |begun: &Hlc| self.bases.values().any(|other| other.previous == Some(*begun));
        for (begun, index) in &self.bases {
            if self.chain(*begun).is_none() {
                faults.push(format!(
                    "`base-{begun}` needs an earlier backup that is missing or damaged"
                ));
            } else if last_whole(self.changes_after(*begun).0) < index.at && !is_needed(begun) {
                faults.push(format!(
                    "`base-{begun}` lacks the changes up to {}, or is still being written",
                    index.at
                ));
            }
        }
        let begins: BTreeSet<Hlc> = self.names.iter().filter_map(|name| Some(base_of(name)?.0)).collect();
        let mut reached = None;
        for span in &self.changes {
            if let Some(end) = reached.filter(|end| *end < span.after && !begins.contains(&span.after.hlc)) {
                faults.push(format!("the changes after {end} up to {} are missing", span.after));
            }
            reached = reached.max(Some(span.upto));
        }
        faults
    }

    /// What can be restored, for each base.
    pub(crate) fn covered(&self) -> Vec<Covered> {
        let covered = |(begun, index): (&Hlc, &Index)| {
            let bases = self.chain(*begun)?;
            let (reached, changes) = self.changes_after(*begun);
            let covered = Covered {
                bases,
                from: index.at,
                changes,
                reached,
            };
            // A base without the changes during its own time does not show one moment.
            (covered.upto() >= index.at).then_some(covered)
        };
        self.bases.iter().filter_map(covered).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hlc(millis: u64) -> Hlc {
        Hlc::from_unix_millis(1_800_000_000_000 + millis)
    }

    fn base(begun: u64, at: u64, previous: Option<u64>) -> (Hlc, Index) {
        let previous = previous.map(hlc);
        (
            hlc(begun),
            Index {
                at: hlc(at),
                parts: 1,
                previous,
            },
        )
    }

    fn changes(after: u64, upto: u64) -> Span {
        Span {
            after: Timestamp::last_at(hlc(after)),
            upto: Timestamp::last_at(hlc(upto)),
        }
    }

    #[test]
    fn a_base_covers_what_its_changes_reach_without_a_gap() {
        let coverage = Coverage {
            bases: [base(10, 20, None), base(31, 50, None)].into(),
            changes: vec![changes(5, 15), changes(15, 30), changes(31, 40)],
            ..Coverage::default()
        };
        let covered = coverage.covered();
        let [found] = &covered[..] else { panic!("{covered:?}") };
        assert_eq!((found.from, found.changes.len(), found.upto()), (hlc(20), 2, hlc(30)));
    }

    #[test]
    fn a_base_needs_the_bases_that_have_its_unchanged_values() {
        let bases = [base(10, 11, None), base(20, 21, Some(10)), base(30, 31, Some(15))];
        let coverage = Coverage {
            bases: bases.into(),
            changes: vec![changes(1, 40)],
            ..Coverage::default()
        };
        let found: Vec<_> = coverage.covered().into_iter().map(|covered| covered.bases).collect();
        let base = |millis| Base {
            begun: hlc(millis),
            parts: 1,
        };
        assert_eq!(found, [vec![base(10)], vec![base(20), base(10)]]);
        assert_eq!(coverage.previous().as_ref(), found.last(), "the last one lacks a base");
    }

    #[test]
    fn a_restore_reads_a_bounded_number_of_bases() {
        let mut coverage = Coverage::default();
        for number in 0..20 {
            let previous = coverage.previous().map(|chain| chain[0].begun);
            let index = Index {
                at: hlc(number),
                parts: 1,
                previous,
            };
            coverage.bases.insert(hlc(number), index);
        }
        let longest = coverage.bases.keys().map(|begun| coverage.chain(*begun).unwrap().len());
        assert_eq!(longest.max(), Some(BASES_BEFORE_MAX + 1));
    }
}
