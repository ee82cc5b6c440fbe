//! Where a thunk of the program belongs, as far as its arguments tell.

use std::cell::OnceCell;

use super::{RESERVED_PREFIX, Registry};
use crate::id::{GroupId, TransactionId};
use crate::key::{Direction, Key, KeyRange, Value};
use crate::record::Rules;
use crate::thunk::access::Access;
use crate::thunk::invocation::Invocation;
use crate::thunk::unwind::{catch, stop};
use crate::thunk::view::{Portion, View};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Footprint, ThunkId, Versioned};

pub(crate) enum Destination {
    /// The hash of the first partition that it names.
    Partition(u64),
    /// The least key that it declares.
    Declared(Key),
    /// The first key that it touches, which depends on no data.
    Touched(Key),
}

impl Registry {
    /// The hashes of the partitions that a thunk names.
    pub(crate) fn partitions(&self, (thunk, arguments): (&ThunkId, &Value)) -> Vec<u64> {
        catch(|| self.find(thunk)?.partitions(arguments))
            .ok()
            .flatten()
            .unwrap_or_default()
            .0
    }

    pub(crate) fn destination(
        &self,
        id: TransactionId,
        called @ (thunk, arguments): (&ThunkId, &Value),
    ) -> Option<Destination> {
        let code = self.find(thunk)?;
        if !code.finds_keys() {
            let is_own = !thunk.name.starts_with(RESERVED_PREFIX);
            let Footprint { reads, ranges, writes } = is_own.then(|| self.own_footprint(thunk, arguments))?.ok()?;
            let least = writes.first().or(reads.first()).or(ranges.first().map(KeyRange::start));
            return least.cloned().map(Destination::Declared);
        }
        if let Some(hash) = self.partitions(called).first() {
            return Some(Destination::Partition(*hash));
        }
        let (now, probe) = (
            Timestamp::last_at(Hlc::from_unix_millis(id.unix_millis())),
            Probe::default(),
        );
        let invocation = Invocation {
            is_tentative: true,
            id,
            thunk,
            arguments,
            now,
            rules: Rules::LATEST,
            cost: 0,
            run: None,
            is_marked: false,
        };
        if cfg!(panic = "unwind") {
            self.run_code(code, &invocation, Access::Noted(Footprint::new()), &probe);
        }
        probe.0.into_inner().map(Destination::Touched)
    }
}

/// Stops a thunk at its first access.
#[derive(Default)]
struct Probe(OnceCell<Key>);

impl Probe {
    fn stop(&self, key: &Key) -> ! {
        self.0.get_or_init(|| key.clone());
        stop()
    }
}

impl View for Probe {
    fn get(&self, key: &Key) -> Option<Versioned> {
        self.stop(key)
    }

    fn scan(&self, range: &KeyRange, _: Portion, _: Direction) -> Vec<(Key, Versioned)> {
        self.stop(range.start())
    }

    fn owner(&self, key: &Key) -> Option<GroupId> {
        self.stop(key)
    }

    fn catalog(&self, _: &Key) -> Option<Value> {
        None
    }
}
