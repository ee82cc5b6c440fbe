//! Watches at a replica: the searches for their changes, and the watches that wait for a change.
//!
//! The reader continues a search by one step at a time, between its other tasks. A watch that has
//! seen everything waits here, and is checked again after each batch. So a change is reported as
//! soon as it is evaluated. A watch without changes is answered, and asks again, only about once a
//! second.

use crate::engine::call::Caller;
use crate::engine::state::shared::Shared;
use crate::executor::{Changes, ChangesQuery, Place, Search, SnapshotError, Sought};
use crate::replica::ReplicaState;
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::limits::{CHANGES_WALKS_MAX, WATCHES_WAITING_MAX};
use plimsoll_core::time::{Hlc, Timestamp};

/// After this much timestamp time a watch is told how far it has come, even if nothing in its range
/// has changed. So its place does not become older than the versions that are kept.
pub(crate) const TELL_AFTER_MS: u64 = 1_000;

/// A state in which changes are searched.
pub(crate) trait Watched {
    /// All changes at or below this bound are there.
    fn bound(&self) -> Hlc;

    /// Takes a search one step further.
    fn search(&self, search: Search) -> Result<Sought, SnapshotError>;
}

impl<S: ReplicaState> Watched for Shared<S> {
    fn bound(&self) -> Hlc {
        match self.has_groups() {
            true => self.published().bound().unwrap_or_default(),
            false => self.read().evaluated(),
        }
    }

    fn search(&self, search: Search) -> Result<Sought, SnapshotError> {
        // No group owns a range without keys, but the place of its watch must move on all the same.
        let (range, all) = (&search.query().range, KeyRange::from(Key::default()));
        let Some(owners) = self.owners(if range.is_empty() { &all } else { range }) else {
            return Ok(seek(self, search)?.0);
        };
        let bound = self.bound();
        let seek = |owner: &Self, search| seek_in_group(owner, bound, search);
        search.among(owners.into_iter(), seek, |owner, query, found| {
            owner.read().executor().keep_answer(query, found)
        })
    }
}

/// Makes all groups keep their following changes at hand. The process must hold all groups.
pub(crate) fn keep_changes<S: ReplicaState>(shared: &Shared<S>) {
    let groups = shared.owners(&KeyRange::from(Key::default()));
    for group in groups.unwrap_or_else(|| vec![shared]) {
        group.read().executor().keep_changes();
    }
}

/// Takes a search one step further, and also returns the bound of the state. A step that has got
/// on ends at its first wait for the disk.
fn seek<S: ReplicaState>(shared: &Shared<S>, search: Search) -> Result<(Sought, Hlc), SnapshotError> {
    let (start, mut last) = (search.passed().cloned(), Ok((Sought::Searching(search), Hlc::ZERO)));
    shared.look(|state| {
        last = match std::mem::replace(&mut last, Err(SnapshotError::Failed)) {
            Ok((Sought::Searching(search), _)) if search.passed() == start.as_ref() => {
                state.seek(search).map(|sought| (sought, state.evaluated()))
            }
            ended => ended,
        };
    });
    last
}

/// Takes a search one step further in a group that has evaluated up to `bound`.
pub(crate) fn seek_in_group<S: ReplicaState>(
    group: &Shared<S>,
    bound: Hlc,
    search: Search,
) -> Result<Sought, SnapshotError> {
    let end = |bound| Place::after(Timestamp::last_at(bound));
    let (mut sought, evaluated) = seek(group, search)?;
    // A state does not learn of a bound that its group has reached without records.
    if let Sought::Found(found) = &mut sought
        && (end(evaluated)..end(bound)).contains(&found.upto)
    {
        found.upto = end(bound);
    }
    Ok(sought)
}

/// The next step of a watch.
#[derive(Debug)]
pub(crate) enum Course<C> {
    /// The caller is answered. It had seen everything up to this place.
    Answer(C, Place, Result<Changes, SnapshotError>),
    /// The search continues after the questions that wait already.
    Later(C, Search),
}

/// A watch that waits.
#[derive(Debug)]
struct Waiting<C> {
    query: ChangesQuery,
    /// The evaluated bound when the watch began to wait.
    since: Hlc,
    caller: C,
}

/// The watches at one replica.
#[derive(Debug)]
pub(crate) struct Watches<C> {
    waiting: Vec<Waiting<C>>,
    /// How many searches are under way.
    searches: usize,
}

impl<C> Default for Watches<C> {
    fn default() -> Self {
        Self {
            waiting: Vec::new(),
            searches: 0,
        }
    }
}

impl<C: Caller> Watches<C> {
    /// Continues a search by one step. Returns `None` if the watch now waits.
    pub(crate) fn seek(&mut self, state: &impl Watched, search: Search, caller: C) -> Option<Course<C>> {
        let since = state.bound();
        self.go_on(state, search, since, caller)
    }

    /// Checks the waiting watches after something was evaluated.
    pub(crate) fn on_evaluated(&mut self, state: &impl Watched) -> Vec<Course<C>> {
        let mut courses = Vec::new();
        for Waiting { query, since, caller } in std::mem::take(&mut self.waiting) {
            if !caller.is_gone() {
                courses.extend(self.go_on(state, Search::new(query), since, caller));
            }
        }
        courses
    }

    /// Whether a watch waits for something to be evaluated.
    pub(crate) fn is_any_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    fn go_on(&mut self, state: &impl Watched, search: Search, since: Hlc, caller: C) -> Option<Course<C>> {
        let (query, was_under_way) = (search.query().clone(), search.is_under_way());
        let (bound, sought) = (state.bound(), state.search(search));
        let is_under_way = matches!(sought, Ok(Sought::Searching(_)));
        let searches = self.searches + usize::from(is_under_way) - usize::from(was_under_way);
        if is_under_way && !was_under_way && searches > CHANGES_WALKS_MAX {
            let changes = Changes::none(query.after.clone());
            return Some(Course::Answer(caller, query.after, Ok(changes)));
        }
        self.searches = searches;
        match sought {
            Err(error) => Some(Course::Answer(caller, query.after, Err(error))),
            // This also happens if the caller is gone: the next question can use what the search
            // finds.
            Ok(Sought::Searching(search)) => Some(Course::Later(caller, search)),
            Ok(Sought::Found(mut changes)) => {
                let passed_ms = bound.unix_millis().saturating_sub(since.unix_millis());
                let has_more = !changes.changes.is_empty() && changes.upto < Place::after(Timestamp::last_at(bound));
                let is_due = caller.sift(&mut changes) || has_more || passed_ms >= TELL_AFTER_MS;
                if self.waiting.len() >= WATCHES_WAITING_MAX {
                    self.waiting.retain(|other| !other.caller.is_gone());
                }
                if is_due || self.waiting.len() >= WATCHES_WAITING_MAX {
                    return Some(Course::Answer(caller, query.after, Ok(changes)));
                }
                let after = changes.upto;
                let query = ChangesQuery { after, ..query };
                self.waiting.push(Waiting { query, since, caller });
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;
    use std::sync::Arc;

    use super::*;
    use crate::client;
    use crate::replica::MemoryState;
    use plimsoll_core::id::{NodeId, TransactionId};
    use plimsoll_core::key::{Key, KeyRange};
    use plimsoll_core::thunk::{Put, Registry};
    use plimsoll_core::time;
    use plimsoll_core::time::Timestamp;
    use plimsoll_core::transaction::{Record, ThunkId};
    use plimsoll_protocol::Batch;

    const START_MS: u64 = 1_800_000_000_000;

    /// A caller, identified by its number, which may have gone away.
    #[derive(Clone, Debug)]
    struct Client(usize, Rc<Cell<bool>>);

    impl Caller for Client {
        fn is_gone(&self) -> bool {
            self.1.get()
        }
    }

    fn at_ms(ms: u64) -> Hlc {
        Hlc::from_unix_millis(START_MS + ms)
    }

    fn place(ms: u64) -> Place {
        Place::after(Timestamp::last_at(at_ms(ms)))
    }

    struct Bench {
        registry: Arc<Registry>,
        state: MemoryState,
        watches: Watches<Client>,
        clients: usize,
    }

    impl Bench {
        fn new() -> Self {
            let registry = Arc::new(Registry::with_builtins());
            Self {
                state: MemoryState::new(Arc::clone(&registry)),
                registry,
                watches: Watches::default(),
                clients: 0,
            }
        }

        /// Evaluates up to a time, with a write of these keys at that time.
        fn evaluate(&mut self, ms: u64, keys: impl IntoIterator<Item = String>) {
            let entries: Vec<_> = keys
                .into_iter()
                .map(|key| (Key::from(key.as_str()), "x".into()))
                .collect();
            let mut records = Vec::new();
            if !entries.is_empty() {
                let id = TransactionId::from_parts(START_MS + ms, *b"random ten");
                let arguments = client::arguments(&Put { entries }).unwrap();
                let transaction = client::admit(&self.registry, id, ThunkId::of::<Put>(), arguments).unwrap();
                let (hlc, node) = (at_ms(ms), NodeId::new(1));
                records.push((time::Timestamp { hlc, node }, Arc::new(Record { hlc, transaction })));
            }
            let upto = at_ms(ms);
            self.state.evaluate(&Batch { records, upto }).unwrap();
        }

        fn ask(&mut self, range: KeyRange, ms: u64) -> (Client, Option<Course<Client>>) {
            let client = Client(self.clients, Rc::default());
            self.clients += 1;
            let query = ChangesQuery {
                range,
                after: place(ms),
                limit: 10,
            };
            let course = self.watches.seek(&self.state, Search::new(query), client.clone());
            (client, course)
        }

        /// The callers that are answered after something was evaluated, each with its changes.
        fn answers(&mut self) -> Vec<(usize, Changes)> {
            let courses = self.watches.on_evaluated(&self.state).into_iter();
            courses
                .map(|course| match course {
                    Course::Answer(client, _, changes) => (client.0, changes.unwrap()),
                    Course::Later(..) => panic!("little has changed"),
                })
                .collect()
        }
    }

    impl Watched for MemoryState {
        fn bound(&self) -> Hlc {
            self.evaluated()
        }

        fn search(&self, search: Search) -> Result<Sought, SnapshotError> {
            self.seek(search)
        }
    }

    #[test]
    fn a_watch_waits_until_its_range_changes_or_a_second_has_passed() {
        let mut bench = Bench::new();
        bench.evaluate(100, ["a".to_owned()]);
        let (changed, course) = bench.ask(KeyRange::prefix("a".into()), 100);
        assert!(course.is_none(), "it waits");
        let (unchanged, course) = bench.ask(KeyRange::prefix("b".into()), 100);
        assert!(course.is_none(), "it waits");
        bench.evaluate(200, ["a".to_owned()]);
        let answers = bench.answers();
        assert_eq!((answers.len(), answers[0].0), (1, changed.0));
        let changes = &answers[0].1.changes;
        assert_eq!((changes.len(), changes[0].timestamp.hlc), (1, at_ms(200)));
        bench.evaluate(1_100, []);
        assert_eq!(bench.answers(), [(unchanged.0, Changes::none(place(1_100)))]);
        assert_eq!(bench.watches.waiting.len(), 0);
    }

    #[test]
    fn callers_that_have_gone_are_forgotten_and_no_more_wait_than_may() {
        let mut bench = Bench::new();
        let range = KeyRange::from(Key::default());
        let (gone, _) = bench.ask(range.clone(), 0);
        gone.1.set(true);
        bench.evaluate(100, []);
        assert_eq!(bench.answers(), []);
        assert_eq!(bench.watches.waiting.len(), 0);
        for _ in 0..WATCHES_WAITING_MAX {
            assert!(bench.ask(range.clone(), 100).1.is_none(), "it waits");
        }
        let (_, course) = bench.ask(range, 100);
        let Some(Course::Answer(_, _, Ok(refused))) = course else {
            panic!("{course:?}");
        };
        assert_eq!(refused.changes, []);
    }

    #[test]
    fn long_searches_are_taken_on_step_by_step_and_few_at_a_time() {
        let mut bench = Bench::new();
        for batch in 0..3 {
            bench.evaluate(100 + batch, (0..4_000).map(|key| format!("{batch}/{key}")));
        }
        let range = KeyRange::from(Key::default());
        let under_way: Vec<_> = (0..CHANGES_WALKS_MAX).map(|_| bench.ask(range.clone(), 0).1).collect();
        let (_, course) = bench.ask(range, 0);
        let Some(Course::Answer(_, _, Ok(refused))) = course else {
            panic!("{course:?}");
        };
        assert_eq!(refused, Changes::none(place(0)));
        for mut course in under_way {
            let mut steps = 0;
            while let Some(Course::Later(client, search)) = course {
                course = bench.watches.seek(&bench.state, search, client);
                steps += 1;
            }
            assert!(steps > 1, "{steps}");
            assert!(matches!(course, Some(Course::Answer(_, _, Ok(found))) if found.changes.len() == 10));
        }
        assert_eq!(bench.watches.searches, 0);
    }
}
