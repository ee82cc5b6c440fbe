//! Rebuilds of a running cluster, and the start of a new cluster from one of them.
//!
//! A rebuild gets copies of the disks, as if all machines had stopped at that moment. So the run
//! goes on undisturbed, and can have several: one at a random moment, and one soon after each of
//! its first epoch changes, whose decrees may have voided records.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use plimsoll::groups::GroupMap;
use plimsoll::id::GroupId;
use plimsoll::key::{Direction, Key, KeyRange};
use plimsoll::thunk::Registry;
use plimsoll::time::{Hlc, Timestamp};
use plimsoll::transaction::Versioned;
use plimsoll_engine::replica::rebuild::{
    Division, Executable, Gathered, RebuildError, Source, Sources, Workspace, check_divisible, divide, gather,
};
use plimsoll_engine::replica::{DiskState, ReplicaState, StateOptions};
use plimsoll_store::disk::{Disk, SimulatedDisk};
use plimsoll_store::{StoreError, Versions};
use plimsoll_workload::random::Stream;

use super::consumer::{FeedCopy, Sink};
use super::host::{Host, entries};
use super::outcome::{Content, Rule};
use super::section::Section;
use super::{Phase, World};
use crate::port::Clients;

/// So many epoch changes of a run are followed by a rebuild.
const AFTER_EPOCHS_MAX: usize = 12;

/// A rebuild that claims to have lost nothing.
pub(crate) struct Rebuilt {
    /// What it holds at a snapshot that the cluster had evaluated by then.
    pub(crate) content: Content,
    /// All keys with which a new cluster would begin, those of the system too.
    pub(crate) entries: Vec<(Key, Versioned)>,
    /// The versions of all groups, and their bound.
    disk: Arc<dyn Disk>,
    pub(crate) bound: Hlc,
    /// If it has other groups, the feed's sink at that moment, from which the feed must go on.
    pub(crate) regrouped_sink: Option<Rc<RefCell<Sink>>>,
    /// Whether its rows lie by late rules, with which no scenario can begin.
    pub(crate) needs_late_rules: bool,
}

pub(super) struct Rebuilds {
    random: Stream,
    /// The programs that the operator has, in the order of the hashes of their executables.
    programs: Vec<Arc<Registry>>,
    /// The groups that the new database gets instead of the old ones, unless a source has diverged.
    new_map: Option<GroupMap>,
    /// When the next ones are due.
    due_us: Vec<u64>,
    epochs_seen: usize,
    done: Rc<RefCell<Vec<Rebuilt>>>,
}

/// Copies of the machines' disks by the numbers of the sources, and a disk for the new versions.
struct Bench {
    disks: Vec<Arc<dyn Disk>>,
    new: Arc<dyn Disk>,
}

impl Workspace for Bench {
    fn copy(&self, source: &Source, group: GroupId) -> Result<Arc<dyn Disk>, StoreError> {
        let to = Section::of(&self.new, group);
        copy_versions(&*Section::of(&self.disks[source.number], group), &*to);
        Ok(to)
    }
}

/// Replaces the versions on `to`. Neither disk has faults.
pub(super) fn copy_versions(from: &dyn Disk, to: &dyn Disk) {
    let copy = || {
        let is_version = |name: &String| name.starts_with("versions-");
        for name in to.names()?.into_iter().filter(is_version) {
            to.remove(&name)?;
        }
        for name in from.names()?.into_iter().filter(is_version) {
            let (original, copy) = (from.open(&name)?, to.open(&name)?);
            let mut bytes = vec![0; original.len()? as usize];
            original.read(0, &mut bytes)?;
            copy.write(0, &bytes)?;
            copy.sync()?;
        }
        to.sync()
    };
    copy().expect("these disks have no faults");
}

impl<C: Clients> World<C> {
    /// Returns a list that the run fills with rebuilds of its cluster.
    pub(crate) fn rebuild_on_the_side(
        &mut self,
        programs: Vec<Arc<Registry>>,
        new_map: Option<GroupMap>,
        mut random: Stream,
    ) -> Rc<RefCell<Vec<Rebuilt>>> {
        let rebuilds = self.rebuilds.insert(Rebuilds {
            due_us: vec![self.load_us / 4 + random.below(self.load_us / 2)],
            random,
            programs,
            new_map,
            epochs_seen: 0,
            done: Rc::default(),
        });
        Rc::clone(&rebuilds.done)
    }

    /// Makes the world begin so much later. With `rebuilt`, its nodes begin with those versions.
    pub(crate) fn begin_afterlife(&mut self, later_us: u64, rebuilt: Option<&Rebuilt>) {
        for host in &mut self.hosts {
            host.set_clock(0, later_us as i64 * 1_000);
            if let Some(rebuilt) = rebuilt {
                host.begin_rebuilt(&rebuilt.disk, rebuilt.bound, &mut self.outside);
            }
        }
    }

    /// Called at every sample.
    pub(super) fn try_rebuilds(&mut self, time_us: u64) {
        let Some(mut own) = self.rebuilds.take() else { return };
        if own.epochs_seen < self.outside.epochs.len() {
            own.epochs_seen = self.outside.epochs.len();
            if self.has_voided_lately() && own.done.borrow().len() < AFTER_EPOCHS_MAX {
                own.due_us.push(time_us + own.random.below(600_000));
            }
        }
        let is_due = own.due_us.iter().any(|due_us| *due_us <= time_us);
        // Nothing tells a rebuild that its first source has diverged, until that is quarantined.
        if is_due && self.phase == Phase::Load && !self.is_about_to_diverge() {
            own.due_us.retain(|due_us| *due_us > time_us);
            let kind = match self.rebuild(&mut own) {
                Ok(rebuilt) => {
                    own.done.borrow_mut().push(rebuilt);
                    "rebuild"
                }
                Err(kind) => kind,
            };
            self.count(kind);
        }
        self.rebuilds = Some(own);
    }

    fn has_voided_lately(&self) -> bool {
        let since = self.outside.epochs.last().map_or(Hlc::ZERO, |(_, start)| start.prev());
        self.hosts.iter().any(|host| host.knows_decree_on_records(since))
    }

    /// Rebuilds from all machines or all but one, in any order. An error is the name under which the
    /// attempt is counted.
    fn rebuild(&mut self, own: &mut Rebuilds) -> Result<Rebuilt, &'static str> {
        let evaluated = self.evaluated_in_all_groups().ok_or("rebuild-left-out")?;
        let mut hosts = Vec::from_iter(self.hosts.iter().filter(|host| host.is_counted_on()));
        hosts.sort_by_cached_key(|_| own.random.bits());
        if hosts.len() >= 3 && own.random.chance(0.5) {
            hosts.pop();
        }
        let is_damaged = hosts.iter().any(|host| host.has_damaged_disk());
        // As the manual advises, the operator tries other executables, and other directories first.
        for turn in 0..hosts.len() {
            let (mut sources, mut disks) = (Vec::new(), Vec::new());
            for host in hosts.iter().cycle().skip(turn).take(hosts.len()) {
                if let Some((source, disk)) = host.as_source(sources.len()) {
                    sources.push(source);
                    disks.push(disk);
                }
            }
            if sources.is_empty() {
                break;
            }
            let sources = Sources::new(sources).expect("the notes have no faults");
            let mut bench = Bench {
                disks,
                new: Arc::new(SimulatedDisk::new(0)),
            };
            for (registry, hash) in own.programs.iter().zip(0..) {
                bench.new = Arc::new(SimulatedDisk::new(0));
                let program = Executable {
                    registry,
                    hash,
                    stamp: hash,
                    as_node: hash,
                    // That of the machines which have never lost power.
                    boot: Some(0),
                };
                match gather(&sources, &bench, program) {
                    Ok(gathered) if gathered.cut_short.is_some() => {}
                    Ok(gathered) if gathered.may_have_lost(&sources) => return Err("rebuild-without-majority"),
                    Ok(gathered) => {
                        let content = content_of(&gathered, evaluated).ok_or("rebuild-left-out")?;
                        return match own.new_map.as_ref().filter(|_| check_divisible(&sources).is_ok()) {
                            Some(map) => self.regroup(&gathered, &sources, map, content),
                            None => Ok(finish(gathered, &sources, bench.new, content)),
                        };
                    }
                    Err(RebuildError::Refused { .. }) => break,
                    Err(_) if is_damaged => break,
                    Err(error) => {
                        let what = format!("a rebuild has failed without any damage: {error:?}");
                        self.hosts[0].breach(Rule::Storage, what);
                        return Err("rebuild-refused");
                    }
                }
            }
        }
        Err("rebuild-refused")
    }

    /// Divides a rebuild that has lost nothing among the groups of `map`.
    fn regroup(
        &mut self,
        gathered: &Gathered,
        sources: &Sources,
        map: &GroupMap,
        content: Content,
    ) -> Result<Rebuilt, &'static str> {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::new(0));
        let division = Division {
            map,
            create: &|group| Ok(Section::of(&disk, group)),
            copies: 1,
            report: &|_| {},
        };
        let bounds = divide(sources, gathered, &division).map_err(|error| {
            let what = format!("a whole rebuild cannot be regrouped: {error:?}");
            self.hosts[0].breach(Rule::Storage, what);
            "rebuild-refused"
        })?;
        let registry = gathered.states[&GroupId::ROOT].executor().shared_registry();
        let open = |group: &GroupId| {
            let state = DiskState::open(
                Section::of(&disk, *group),
                Arc::clone(&registry),
                StateOptions::default(),
            );
            (*group, state.expect("the new disk has no faults"))
        };
        let states = BTreeMap::from_iter(bounds.keys().map(open));
        // The old rows are compared with the replay, and the afterlife is replayed from the new.
        let rows_of = |entries: &[(Key, Versioned)]| {
            BTreeMap::from_iter(entries.iter().filter(|(key, _)| !key.is_system()).cloned())
        };
        let entries = all_entries(&states);
        if rows_of(&entries) != rows_of(&all_entries(&gathered.states)) {
            self.hosts[0].breach(Rule::Storage, "regrouping has changed the rows".to_owned());
        }
        let sink = self.feed_copy.as_ref().map(FeedCopy::carried_over).unwrap_or_default();
        Ok(Rebuilt {
            content,
            entries,
            disk,
            bound: bounds[&GroupId::ROOT],
            regrouped_sink: Some(Rc::new(RefCell::new(sink))),
            needs_late_rules: false,
        })
    }

    /// The highest snapshot that some running replica of each group has evaluated.
    fn evaluated_in_all_groups(&self) -> Option<Hlc> {
        let mut highest = BTreeMap::<GroupId, Hlc>::new();
        for (group, bound) in self.members().flat_map(Host::bounds) {
            let known = highest.entry(group).or_default();
            *known = bound.max(*known);
        }
        let topology = &self.outside.topology;
        topology.groups().map(|group| highest.get(&group).copied()).min()?
    }
}

/// The states that own keys. The root group of a database with groups has only their map.
fn owners(states: &BTreeMap<GroupId, DiskState>) -> impl Iterator<Item = &DiskState> {
    states.values().skip(usize::from(states.len() > 1))
}

fn all_entries(states: &BTreeMap<GroupId, DiskState>) -> Vec<(Key, Versioned)> {
    let (at, all) = (Timestamp::last_at(Hlc::MAX), KeyRange::from(Key::default()));
    let versions = owners(states).map(|state| state.executor().versions());
    Vec::from_iter(versions.flat_map(|one| one.scan(&all, at, usize::MAX, Direction::Forward)))
}

/// What a rebuild holds at the snapshot `evaluated`, if it still has that.
fn content_of(gathered: &Gathered, evaluated: Hlc) -> Option<Content> {
    // If the rebuild has ended below that snapshot, no record may lie between the two.
    let at = evaluated.min(gathered.bound());
    let parts = owners(&gathered.states).map(|state| entries(state, at));
    Some(Content {
        at: evaluated,
        entries: parts.collect::<Option<Vec<_>>>()?.concat(),
    })
}

fn finish(mut gathered: Gathered, sources: &Sources, disk: Arc<dyn Disk>, content: Content) -> Rebuilt {
    let now = gathered.bound();
    gathered
        .end_subscriptions(sources, now)
        .expect("the new disk has no faults");
    Rebuilt {
        content,
        entries: all_entries(&gathered.states),
        disk,
        bound: gathered.bound(),
        regrouped_sink: None,
        needs_late_rules: (sources.kept().layout.iter()).any(|first| sources.with_late_rules(first.clone()) != *first),
    }
}
