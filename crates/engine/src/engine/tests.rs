//! Tests of all machines together. A shell without threads runs one replica, one step at a time.

#[cfg(plimsoll_loom)]
mod permuted;

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::client;
use crate::executor::ChangesQuery;
use crate::replica::{DiskState, MemoryState, ReplicaLog, ReplicaState, StateOptions};
use plimsoll_core::groups::{GroupMap, Layout};
use plimsoll_core::id::{ClusterId, Epoch, GroupId, NodeId, StorageId, TransactionId};
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::limits::QUERY_PARTS_MAX;
use plimsoll_core::record::Submitted;
use plimsoll_core::thunk::{Delete, Get, Put, Registry};
use plimsoll_core::time::{Hlc, Monotonic, Now, Timestamp, WallTime};
use plimsoll_core::transaction::{ThunkId, Transaction};
use plimsoll_protocol::config::{Membership, NodeConfig, Profile, Start};
use plimsoll_protocol::host::News;
use plimsoll_protocol::{LogEntry, Query, ReadMode, Refusal, Reply, SyncMark};
use plimsoll_store::disk::SimulatedDisk;
use plimsoll_store::{MemoryLog, StoreError};

const START_MS: u64 = 1_800_000_000_000;

impl Caller for u32 {
    fn is_gone(&self) -> bool {
        false
    }
}

/// A cluster of one replica. Its log becomes durable only when a test says so.
struct Replica<S> {
    engine: Engine<u32>,
    worker: Worker<S>,
    reader: Reader<S, u32>,
    log: LogWriter<MemoryLog<LogEntry>>,
    gate: Arc<Gate>,
    registry: Arc<Registry>,
    now_ms: u64,
    /// What the engine has handed to the log.
    writes: Vec<Write>,
    /// The newest mark of these writes.
    written: SyncMark,
    flushes: Vec<plimsoll_store::versions::Flush>,
    answers: Vec<(u32, Answer)>,
    halted: Option<String>,
}

impl Replica<MemoryState> {
    fn in_memory(policy: Policy) -> Self {
        let state = MemoryState::new(Arc::new(Registry::with_builtins()));
        Self::new(state, policy)
    }
}

impl<S: ReplicaState> Replica<S> {
    fn new(state: S, policy: Policy) -> Self {
        let id = NodeId::new(1);
        let config = config(id);
        let membership = Membership::new(Epoch::FIRST, vec![id], vec![id]).unwrap();
        let gate = Gate::new(2);
        let Ok((log, _)) = ReplicaLog::open(MemoryLog::default(), 1 << 10, &mut |_| {});
        let registry = Arc::new(Registry::with_builtins());
        let worker = Worker::new(id, state, policy);
        let mut replica = Self {
            engine: Engine::new(config, Shape::Whole(membership), None, policy, Arc::clone(&gate)),
            reader: Reader::beside(&worker),
            worker,
            log: LogWriter::new(log),
            gate,
            registry: Arc::clone(&registry),
            now_ms: 1,
            writes: Vec::new(),
            written: SyncMark(0),
            flushes: Vec::new(),
            answers: Vec::new(),
            halted: None,
        };
        replica.engine.watch_over(&replica.worker);
        replica.step([Input::Load(registry)]);
        // This makes the ceiling of its clock durable.
        replica.sync();
        replica
    }

    /// Processes these inputs together, and carries out all effects except for writes to the log.
    fn step(&mut self, inputs: impl IntoIterator<Item = Input<u32>>) {
        let (mut effects, written) = (Vec::new(), self.written);
        for input in inputs {
            self.engine.step(&mut (), self.now(), input, &mut effects);
        }
        self.engine.write_out(&mut effects);
        let mut reports = Vec::new();
        for effect in effects {
            match effect {
                Effect::Send { to, .. } => panic!("sends to {to}, and is alone"),
                Effect::Write(write) => {
                    if let Write::Entries { mark, .. } = &write {
                        self.written = *mark;
                    }
                    self.writes.push(write);
                }
                Effect::Work(work) => {
                    if let Work::Tasks { behind, .. } = &work {
                        assert!(
                            *behind >= written,
                            "versions would be flushed before the log behind them"
                        );
                    }
                    let mut done = Vec::new();
                    self.worker.run(work, &mut done).unwrap();
                    self.worker.run_deferred(&mut done);
                    reports.extend(self.pass_on(done));
                }
                Effect::Ask(question) | Effect::Try(question) => reports.extend(self.ask(question)),
                Effect::Flush(flush) => self.flushes.push(flush),
                Effect::Answer(caller, answer) => self.answers.push((caller, answer)),
                Effect::Relay(..) | Effect::Remapped(_) => panic!("{effect:?} without peers or groups"),
                Effect::Halt(why) => self.halted = Some(why),
            }
        }
        if !reports.is_empty() {
            self.step(reports);
        }
    }

    fn ask(&mut self, question: Question<u32>) -> Vec<Input<u32>> {
        let mut done = Vec::new();
        self.reader.run(question, &mut done).unwrap();
        self.pass_on(done)
    }

    fn pass_on(&mut self, done: Vec<Done<u32>>) -> Vec<Input<u32>> {
        let mut reports = Vec::new();
        for done in done {
            match done {
                Done::Report(report) => reports.push(Input::Report(report)),
                Done::Answer(caller, answer) => self.answers.push((caller, answer)),
                Done::Ask(question) => reports.extend(self.ask(question)),
                Done::Cold(_) | Done::Dump(_) | Done::Try(_) | Done::Panicked(_) => panic!("{done:?}"),
            }
        }
        reports
    }

    /// Makes everything durable that was written, until nothing is left to write.
    fn sync(&mut self) {
        while !self.writes.is_empty() {
            for write in std::mem::take(&mut self.writes) {
                if !self.log.is_open() {
                    self.log.prune().unwrap();
                }
                self.log.add(write).unwrap();
                if let Synced::Durable(mark) = self.log.sync().unwrap() {
                    self.step([Input::Persisted(mark)]);
                }
            }
            self.log.prune().unwrap();
        }
    }

    /// Lets time pass, and wakes the engine whenever it asks for it.
    fn pass(&mut self, ms: u64) {
        let end = self.now_ms + ms;
        while self.engine.wake_at().0 <= end * 1_000 {
            self.now_ms = self.engine.wake_at().0.div_ceil(1_000).max(self.now_ms);
            self.step([Input::Wake]);
            self.sync();
        }
        self.now_ms = end;
    }

    fn now(&self) -> Now {
        Now {
            wall: WallTime((START_MS + self.now_ms) * 1_000),
            monotonic: Monotonic(self.now_ms * 1_000),
        }
    }

    fn put(&self, caller: u32, key: &str, bytes: usize) -> Input<u32> {
        let entries = vec![(Key::from(key), "x".repeat(bytes).as_str().into())];
        let arguments = client::arguments(&Put { entries }).unwrap();
        let id = TransactionId::from_parts(START_MS + self.now_ms, [caller as u8; 10]);
        let transaction = client::admit(&self.registry, id, ThunkId::of::<Put>(), arguments).unwrap();
        let ticket = self.gate.enter().unwrap();
        Input::Call(caller, submission(transaction, ticket))
    }
}

fn submission(transaction: Transaction, ticket: Ticket) -> Call {
    Call::Submit {
        transaction,
        ticket,
        partition: None,
    }
}

#[test]
fn what_evaluation_has_cost_is_charged_to_the_client_and_to_nobody_else() {
    let mut replica = Replica::in_memory(Policy::default());
    // These transactions come from a caller without a share, which counts as company for the
    // others.
    let entries = [replica.put(1, "large", 900_000), replica.put(2, "small", 9)];
    replica.step(entries);
    replica.pass(100);
    // Both transactions have arguments of the same size, but one reads many more bytes.
    for (caller, key, is_costly) in [(3, "large", true), (4, "small", false)] {
        let (thunk, keys) = (ThunkId::of::<Get>(), vec![Key::from(key)]);
        let arguments = client::arguments(&Get { keys }).unwrap();
        let (share, intent) = (
            Arc::default(),
            Intent::of(&Submitted::bare(thunk.clone(), arguments.clone())),
        );
        let id = TransactionId::from_parts(START_MS + replica.now_ms, [caller as u8; 10]);
        let transaction = client::admit(&replica.registry, id, thunk, arguments).unwrap();
        let enter = |replica: &Replica<_>| replica.gate.enter_as(&share, &intent, replica.now());
        let ticket = enter(&replica).unwrap();
        replica.step([Input::Call(caller, submission(transaction, ticket))]);
        replica.pass(100);
        assert!(matches!(replica.answers.last(), Some((last, Answer::Settled(..))) if *last == caller));
        // An idle worker would forgive the debt.
        replica.gate.set_worker_busy(true, Monotonic(0));
        let next = enter(&replica).unwrap();
        assert_eq!(enter(&replica).is_err(), is_costly, "the one behind {next:?}");
    }
}

fn read(caller: u32, key: &str) -> Input<u32> {
    let (mode, query) = (ReadMode::Snapshot, Query::keys([Key::from(key)]));
    Input::Call(caller, Call::Read { mode, query })
}

#[test]
fn transactions_that_come_together_share_a_sync_and_are_answered_behind_it() {
    let mut replica = Replica::in_memory(Policy::default());
    let calls = [replica.put(1, "a", 1), replica.put(2, "b", 1)];
    assert!(!replica.gate.has_room());
    replica.step(calls);
    let [Write::Entries { entries, .. }] = &replica.writes[..] else {
        panic!("{:?}", replica.writes);
    };
    assert!(entries.iter().any(|entry| entry.records().len() == 2), "{entries:?}");
    assert_eq!(replica.answers, [], "nothing is durable yet");
    replica.sync();
    replica.pass(50);
    let settled = |(caller, answer): &(u32, Answer)| (*caller, matches!(answer, Answer::Settled(..)));
    let settled: Vec<_> = replica.answers.iter().map(settled).collect();
    assert_eq!(settled, [(1, true), (2, true)]);
    assert!(replica.gate.has_room(), "their places are free");
    assert_eq!((replica.engine.calls_open(), replica.halted), (0, None));
}

#[test]
fn without_room_for_the_log_transactions_are_refused_and_reads_answered() {
    let mut replica = Replica::in_memory(Policy::default());
    replica.step([Input::LogFull]);
    let submit = replica.put(1, "a", 1);
    replica.step([submit, read(2, "a")]);
    let node = NodeId::new(1);
    let refused = Answer::Reply(Reply::Refused(Refusal::StorageFull { node }));
    assert_eq!(replica.answers[0], (1, refused));
    assert!(matches!(replica.answers[1], (2, Answer::Rows(Ok(_), _))));
    assert!(replica.gate.has_room());
    replica.step([Input::LogHasRoom]);
    let submit = replica.put(3, "a", 1);
    replica.step([submit]);
    assert_eq!((replica.answers.len(), replica.engine.calls_open()), (2, 1));
}

#[test]
fn the_log_is_pruned_behind_everything_that_was_written() {
    let policy = Policy {
        prune_bytes: 4_000,
        ..Policy::default()
    };
    let mut replica = Replica::in_memory(policy);
    for round in 0..20 {
        let submit = replica.put(round, "a", 1_000);
        replica.step([submit]);
        let prunes = replica
            .writes
            .iter()
            .position(|write| matches!(write, Write::Prune { .. }));
        assert!(prunes.is_none_or(|place| place > 0), "{:?}", replica.writes);
        replica.sync();
        replica.pass(20);
    }
    assert!(replica.log.log().bytes() < 10_000, "{}", replica.log.log().bytes());
    assert_eq!(replica.answers.len(), 20);
}

#[test]
fn versions_are_written_once_the_log_behind_them_is_durable() {
    let (disk, registry) = (SimulatedDisk::new(1), Arc::new(Registry::with_builtins()));
    let options = StateOptions {
        cache_bytes: 1 << 20,
        retained_bytes: 0,
        ..StateOptions::default()
    };
    let state = DiskState::open(Arc::new(disk), registry, options).unwrap();
    let policy = Policy {
        flush_after: Duration::ZERO,
        ..Policy::default()
    };
    let mut replica = Replica::new(state, policy);
    let submit = replica.put(1, "a", 1);
    replica.step([submit]);
    replica.sync();
    replica.pass(50);
    let flush = replica.flushes.pop().expect("new versions are due at once");
    // The same again, while the log entries are not durable yet.
    let submit = replica.put(2, "a", 1);
    replica.step([submit]);
    let [Write::Entries { mark: behind, .. }] = replica.writes[..] else {
        panic!("{:?}", replica.writes);
    };
    replica.step([Input::Report(Report::Flush { flush, behind })]);
    assert_eq!(replica.flushes.len(), 0);
    replica.sync();
    assert_eq!(replica.flushes.len(), 1, "they are durable");
}

#[test]
fn a_flush_is_due_whenever_the_worker_has_used_its_processor_time_anew() {
    let (disk, registry) = (SimulatedDisk::new(1), Arc::new(Registry::with_builtins()));
    let state = DiskState::open(Arc::new(disk), registry, StateOptions::default()).unwrap();
    let mut replica = Replica::new(state, Policy::default());
    let mut is_flushed = |caller: u32| {
        replica
            .worker
            .pipeline()
            .note_effort(Policy::default().flush_effort / 2);
        let submit = replica.put(caller, "a", 1);
        replica.step([submit]);
        replica.sync();
        replica.pass(50);
        let ended = replica.flushes.pop().map(|flush| Work::EndFlush(flush.write()));
        let ended = ended.map(|ended| replica.worker.run(ended, &mut Vec::<Done<u32>>::new()).unwrap());
        ended.is_some()
    };
    // The first flush is due at once.
    assert_eq!([1, 2, 3, 4, 5].map(&mut is_flushed), [true, false, true, false, true]);
}

/// Here only the replica's own time raises the bound below which snapshots are no longer read.
#[test]
fn what_was_deleted_leaves_the_disk_of_a_lone_replica_that_nobody_asks_anything() {
    let (disk, registry) = (SimulatedDisk::new(1), Arc::new(Registry::with_builtins()));
    let state = DiskState::open(Arc::new(disk), registry, StateOptions::default()).unwrap();
    let mut replica = Replica::new(state, Policy::default());
    let pass = |replica: &mut Replica<DiskState>, seconds: u64| {
        for _ in 0..seconds {
            replica.pass(1_000);
            for flush in std::mem::take(&mut replica.flushes) {
                let ended = Work::EndFlush(flush.write());
                replica.worker.run(ended, &mut Vec::<Done<u32>>::new()).unwrap();
            }
        }
        replica.worker.state().executor().versions().extent().rows
    };
    let submit = replica.put(1, "a", 10);
    replica.step([submit]);
    replica.sync();
    assert_eq!(pass(&mut replica, 10), 1);
    let id = TransactionId::from_parts(START_MS + replica.now_ms, [2; 10]);
    let arguments = client::arguments(&Delete { keys: vec!["a".into()] }).unwrap();
    let transaction = client::admit(&replica.registry, id, ThunkId::of::<Delete>(), arguments).unwrap();
    let ticket = replica.gate.enter().unwrap();
    replica.step([Input::Call(2, submission(transaction, ticket))]);
    replica.sync();
    assert_eq!(pass(&mut replica, 90), 0);
    assert_eq!(replica.answers.len(), 2);
}

#[test]
fn a_resignation_is_answered_when_the_node_has_let_go_and_at_once_afterwards() {
    let mut replica = Replica::in_memory(Policy::default());
    replica.step([Input::Call(1, Call::Resign)]);
    replica.sync();
    replica.pass(100);
    replica.step([Input::Call(2, Call::Resign)]);
    assert_eq!(replica.answers, [(1, Answer::Resigned), (2, Answer::Resigned)]);
}

#[test]
fn the_announcement_of_a_watch_is_answered_without_waiting_for_a_change() {
    let mut replica = Replica::in_memory(Policy::default());
    replica.pass(20);
    replica.step([Input::Call(1, Call::AnnounceWatch)]);
    assert_eq!(replica.answers, [(1, Answer::WatchAnnounced)]);
}

#[test]
fn a_watch_is_told_of_what_follows_and_a_status_names_the_thunks() {
    let mut replica = Replica::in_memory(Policy::default());
    replica.pass(20);
    let query = ChangesQuery {
        range: KeyRange::from(Key::default()),
        after: crate::executor::Place::after(Timestamp::last_at(replica.engine.node().evaluated())),
        limit: 10,
    };
    replica.step([Input::Call(1, Call::Changes(query)), Input::Call(2, Call::Inspect)]);
    let (2, Answer::Inspected(status)) = &replica.answers[0] else {
        panic!("{:?}", replica.answers);
    };
    assert!(status.thunks.contains(&ThunkId::of::<Put>()));
    let submit = replica.put(3, "a", 1);
    replica.step([submit]);
    replica.sync();
    replica.pass(50);
    let told = replica.answers.iter().find(|(caller, _)| *caller == 1);
    let Some((_, Answer::Changes(Ok(changes), _))) = told else {
        panic!("{:?}", replica.answers);
    };
    assert_eq!(changes.changes.len(), 1);
}

#[test]
fn who_knows_which_nodes_are_silent_waits_until_they_are_others() {
    let mut replica = Replica::in_memory(Policy::default());
    let ask = |caller, known| Input::Call(caller, Call::Silent(known));
    replica.step([ask(1, vec![NodeId::new(2)]), ask(2, Vec::new())]);
    replica.pass(1_000);
    assert_eq!(replica.answers, [(1, Answer::Silent(Vec::new()))]);
}

#[test]
fn a_caller_finds_what_it_was_told_by_reading_itself_and_nothing_once_the_replica_has_ended() {
    let mut replica = Replica::in_memory(Policy::default());
    let reader = LocalReader::beside(&replica.worker);
    let read = |mode, key: &str| {
        let page = reader
            .read(mode, &Query::keys([Key::from(key)]))?
            .expect("it is in memory");
        Some((page.at, page.found.keys[0].is_some()))
    };
    for caller in 1..=5 {
        let key = format!("{caller}");
        let submit = replica.put(caller, &key, 1);
        replica.step([submit]);
        replica.sync();
        while replica.answers.is_empty() {
            assert!(!read(ReadMode::Snapshot, &key).is_some_and(|(_, is_there)| is_there));
            replica.pass(1);
        }
        let Some((_, Answer::Settled(settled, _))) = replica.answers.pop() else {
            panic!("{:?}", replica.answers);
        };
        let (at, is_there) = read(ReadMode::Snapshot, &key).unwrap();
        assert!(is_there && at == replica.engine.node().evaluated());
        assert_eq!(read(ReadMode::After(settled.record), &key), Some((at, true)));
        let own = settled.record.hlc;
        assert_eq!(read(ReadMode::At(own), &key), Some((own, true)));
        let before = Hlc::from_bits(own.bits() - 1);
        assert_eq!(read(ReadMode::At(before), &key), Some((before, false)));
    }
    let later = replica.engine.node().evaluated().plus(Duration::from_secs(1));
    let not_yet = Timestamp::last_at(later);
    let left_to_the_node = [
        ReadMode::At(later),
        ReadMode::After(not_yet),
        ReadMode::Strict,
        ReadMode::Bounded(Duration::from_secs(60)),
    ];
    assert_eq!(left_to_the_node.map(|mode| read(mode, "1")), [None; 4]);
    let too_many = Query::keys(vec![Key::from("1"); QUERY_PARTS_MAX + 1]);
    assert!(reader.read(ReadMode::Snapshot, &too_many).is_none());
    replica.step([Input::Failed("the log cannot be written".to_owned())]);
    replica.step([Input::Wake]);
    assert_eq!(read(ReadMode::Snapshot, "1"), None);
}

#[test]
fn a_read_of_nothing_is_answered_with_its_snapshot_and_without_the_reader() {
    let mut replica = Replica::in_memory(Policy::default());
    replica.pass(20);
    let (mode, query) = (ReadMode::Snapshot, Query::default());
    let mut effects = Vec::new();
    let read = Input::Call(1, Call::Read { mode, query });
    replica.engine.step(&mut (), replica.now(), read, &mut effects);
    let [Effect::Answer(1, Answer::Rows(Ok(page), _))] = &effects[..] else {
        panic!("{effects:?}");
    };
    assert_eq!((page.at, &page.end), (replica.engine.node().evaluated(), &None));
}

#[test]
fn a_part_that_fails_halts_the_replica_and_says_why() {
    let mut replica = Replica::in_memory(Policy::default());
    replica.step([Input::Failed("the log cannot be written".to_owned())]);
    assert_eq!(replica.halted.as_deref(), Some("the log cannot be written"));
}

/// The host passes on no further question of a member until the last one is answered.
#[test]
fn a_replica_that_meets_damage_answers_another_group_with_nothing() {
    let (own, asker) = (NodeId::new(1), (NodeId::new(2), GroupId::new(2)));
    let members = |group: GroupId| vec![NodeId::new(group.number().max(1))];
    let layout = Arc::new(Layout::new(GroupMap::new(2, []).unwrap(), members).unwrap());
    let open = |lost| {
        let settings = (Arc::new(Registry::with_builtins()), StateOptions::default());
        DiskState::open_healing(Arc::new(SimulatedDisk::new(1)), settings, &Arc::default(), lost).unwrap()
    };
    let damage = StoreError::Damaged {
        file: "versions".to_owned(),
        place: "the manifest".to_owned(),
        reason: "a wrong checksum".to_owned(),
    };
    let record = Timestamp::last_at(Hlc::from_unix_millis(START_MS));
    let states = [(GroupId::FIRST, open(Some((record.hlc, damage))))];
    let worker = Worker::new(own, open(None), Policy::default());
    worker.pipeline().damage.stores.get_or_init(Default::default);
    let mut worker = worker.with_groups(&layout, states.into()).unwrap();

    let tasks = vec![(GroupId::FIRST, Task::Answer(asker, vec![record]))];
    let (behind, mut done) = (SyncMark(0), Vec::<Done<u32>>::new());
    worker.run(Work::Tasks { tasks, behind }, &mut done).unwrap();
    let is_empty_answer =
        |(_, news): &(_, News)| matches!(news, News::Answered(to, given) if *to == asker && given.is_empty());
    let has_answer =
        |done: &Done<u32>| matches!(done, Done::Report(Report::News { news, .. }) if news.iter().any(is_empty_answer));
    assert!(done.iter().any(has_answer), "{done:?}");
}

fn config(id: NodeId) -> NodeConfig {
    NodeConfig {
        id,
        cluster: ClusterId::new(1),
        genesis: plimsoll_core::thunk::Level::CURRENT.genesis(1),
        storage: StorageId::new(1),
        start: Start::AtOnce,
        profile: Profile::lan(),
        seed: 1,
    }
}

#[test]
fn the_log_is_pruned_only_between_the_steps_of_a_host() {
    use plimsoll_core::groups::{GroupMap, Layout};
    let (id, mut policy) = (NodeId::new(1), Policy::default());
    policy.prune_bytes = 0;
    let mut replica = Replica::new(MemoryState::new(Arc::default()), policy);
    let layout = Layout::new(GroupMap::new(2, []).unwrap(), |_| vec![id]).unwrap();
    replica.engine = Engine::new(config(id), Shape::Groups(Arc::new(layout)), None, policy, Gate::new(2));
    let prunes = [Input::Load(Arc::default()), Input::Wake].map(|input| {
        let mut effects = Vec::new();
        replica.engine.step(&mut (), replica.now(), input, &mut effects);
        effects
            .iter()
            .any(|one| matches!(one, Effect::Write(Write::Prune { .. })))
    });
    assert_eq!(prunes, [false, true]);
}
