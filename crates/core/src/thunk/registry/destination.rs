//! Where a thunk of the program belongs, as far as its arguments tell.

use std::cell::OnceCell;
use std::panic::resume_unwind;
use std::sync::atomic::Ordering;

use super::{RESERVED_PREFIX, Registry, run_once};
use crate::id::{GroupId, TransactionId};
use crate::key::{Direction, Key, KeyRange, Value};
use crate::record::{Rules, Seed};
use crate::thunk::access::Access;
use crate::thunk::invocation::Invocation;
use crate::thunk::unwind::catch;
use crate::thunk::view::{Portion, View};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Abort, Footprint, ThunkId, Versioned};

pub(crate) enum Destination {
    /// The hash of the first partition that it names.
    Partition(u64),
    /// The least key that it declares.
    Declared(Key),
    /// The first key that it touches, which depends on no data.
    Touched(Key),
}

#[doc(hidden)]
impl Registry {
    /// The hashes of the partitions that a thunk names.
    pub fn partitions(&self, (thunk, arguments): (&ThunkId, &Value)) -> Vec<u64> {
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
        let now = Timestamp::last_at(Hlc::from_unix_millis(id.unix_millis()));
        let probe = Probe {
            first: OnceCell::new(),
            unwinds: code.unwraps.load(Ordering::Relaxed),
        };
        let invocation = Invocation {
            is_tentative: true,
            id,
            thunk,
            arguments,
            now,
            rules: Rules::LATEST,
            cost: 0,
            run: None,
            next_batch: None,
            is_marked: false,
            seed: Some(&Seed([0; 16])),
            repetitions: 0,
            header: None,
        };
        // The probe finds every key outside the group, so the first access returns an error. A
        // thunk may unwrap that.
        if cfg!(panic = "unwind") {
            let access = Access::Within(&[KeyRange::from(Key::default())], Some(GroupId::FIRST));
            run_once(&invocation, (access, None), &probe, &|evaluation| {
                evaluation.shared_indexes.clone_from(&self.shared_indexes);
                catch(|| code.evaluate(arguments, evaluation)).unwrap_or_else(|message| {
                    code.unwraps.fetch_or(probe.first.get().is_some(), Ordering::Relaxed);
                    let thunk = thunk.clone();
                    Err(Abort::Panicked { thunk, message })
                })
            });
        }
        probe.first.into_inner().map(Destination::Touched)
    }
}

/// Notes the first key that a thunk touches.
struct Probe {
    first: OnceCell<Key>,
    /// A thunk that unwraps the error unwinds anyway. This way it does so without a call of the
    /// panic hook, which would print a message for each transaction.
    unwinds: bool,
}

impl Probe {
    fn note<T: Default>(&self, key: &Key) -> T {
        self.first.get_or_init(|| key.clone());
        if self.unwinds {
            resume_unwind(Box::new(()));
        }
        T::default()
    }
}

impl View for Probe {
    fn get(&self, key: &Key) -> Option<Versioned> {
        self.note(key)
    }

    fn scan(&self, range: &KeyRange, _: Portion, _: Direction) -> Vec<(Key, Versioned)> {
        self.note(range.start())
    }

    fn owner(&self, key: &Key) -> Option<GroupId> {
        self.note(key)
    }

    fn is_in(&self, _: GroupId, _: &Key) -> bool {
        false
    }

    fn is_all_in(&self, _: GroupId, _: &KeyRange) -> bool {
        false
    }

    fn is_abandoned(&self) -> bool {
        self.first.get().is_some()
    }

    fn catalog(&self, _: &Key) -> Option<Value> {
        None
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::codec::encode_value;
    use crate::thunk::{Evaluation, Thunk};

    /// How many accesses have succeeded.
    static ACCESSES: Mutex<u32> = Mutex::new(0);

    #[derive(Serialize, Deserialize)]
    struct Locking {
        writes_first: bool,
    }

    impl Thunk for Locking {
        const NAME: &'static str = "locking";
        const VERSION: u32 = 1;
        const FINDS_KEYS: bool = true;
        type Output = ();

        fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
            let mut accesses = ACCESSES.lock().unwrap();
            match self.writes_first {
                true => evaluation.put_as(&"first".into(), &1_u8)?,
                false => drop(evaluation.get_as::<u8>(&"first".into())?),
            }
            *accesses += 1;
            evaluation.put_as(&"second".into(), &1_u8)
        }
    }

    #[test]
    fn a_thunk_ends_at_its_first_key_without_poisoning_its_locks() {
        let mut registry = Registry::default();
        registry.register::<Locking>().unwrap();
        for writes_first in [false, true] {
            let arguments = encode_value(&Locking { writes_first }).unwrap();
            let found = registry.destination(TransactionId::from_u128(1), (&ThunkId::of::<Locking>(), &arguments));
            assert!(matches!(found, Some(Destination::Touched(key)) if key == Key::from("first")));
            assert_eq!(*ACCESSES.lock().unwrap(), 0);
        }
    }

    /// How many accesses have returned to `Unwrapping`.
    static RETURNS: Mutex<u32> = Mutex::new(0);

    #[derive(Serialize, Deserialize)]
    struct Unwrapping;

    impl Thunk for Unwrapping {
        const NAME: &'static str = "unwrapping";
        const VERSION: u32 = 1;
        const FINDS_KEYS: bool = true;
        type Output = ();

        fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
            let read = evaluation.get_as::<u8>(&"first".into());
            *RETURNS.lock().unwrap() += 1;
            read.unwrap();
            Ok(())
        }
    }

    #[test]
    fn a_thunk_that_unwraps_its_first_access_panics_only_once() {
        let mut registry = Registry::default();
        registry.register::<Unwrapping>().unwrap();
        let called = (&ThunkId::of::<Unwrapping>(), &encode_value(&Unwrapping).unwrap());
        for _ in 0..3 {
            let found = registry.destination(TransactionId::from_u128(1), called);
            assert!(matches!(found, Some(Destination::Touched(key)) if key == Key::from("first")));
        }
        assert_eq!(*RETURNS.lock().unwrap(), 1);
    }
}
