//! Makes the folders of a new database from those of another one.
//!
//! The core puts the versions together. Every new replica gets them, and begins a log of its own.
//! The sources are only read. See `docs/operate/recovery.md#rebuilding`. Tests:
//! `tests/deploys/rebuild.rs` and `tests/groups/regroup.rs`.

pub(super) mod files;
mod regrouping;
mod source;

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, thread};

use super::first_format;
use crate::runtime::handle::database::Plimsoll;
use crate::runtime::setup::failure::OpenError;
use crate::runtime::setup::thunks::{Thunks, registration_methods};
use crate::runtime::setup::{folders, machine, storage};
use crate::runtime::threads::stack::EVALUATION_STACK_BYTES;
use crate::runtime::time::wall;
use plimsoll_core::codec::Dialect;
use plimsoll_core::groups::{GroupMap, GroupsError, Layout, Rule};
use plimsoll_core::id::{GroupId, NodeId, TransactionId};
use plimsoll_core::key::Key;
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::Hlc;
use plimsoll_engine::replica::rebuild::{Executable, Gathered, Sources, Stage, check_divisible, gather, gather_by};
use plimsoll_engine::replica::{DiskState, Genesis, Seed, StateOptions, save_layout};
use regrouping::{Asked, Regrouping, copies_on_first_disk};
use source::Directories;

/// The folder within the first new one in which the data is put together.
const SCRATCH: &str = "rebuilding";

/// The options with which a database is rebuilt, see [`Plimsoll::rebuild`].
///
/// Thunks are needed only for transactions whose results are not on disk, which a clean shutdown
/// does not leave.
#[derive(Debug)]
#[must_use = "nothing is written before `into_embedded` or `into_nodes`"]
pub struct Rebuild {
    sources: Vec<PathBuf>,
    thunks: Thunks,
    typed: Option<Vec<Key>>,
    /// `None` keeps the groups and their rules.
    asked: Option<Asked>,
    report: fn(Stage),
    accepts_loss: bool,
}

/// The result of a rebuild.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rebuilt {
    /// The new database holds everything up to this time.
    pub at: Hlc,
    /// How many transactions were taken from the logs.
    pub replayed: u64,
    /// How many were left out, although they may have been acknowledged.
    pub left_out: u64,
    /// Why the logs were not replayed to their end, if so: they have a hole or are damaged, or a
    /// transaction needs another build. Check it before you delete the sources.
    pub cut_short: Option<String>,
    /// The members whose folders were not among the sources. If they are a majority, transactions
    /// that only they had acknowledged are missing.
    pub missing: Vec<NodeId>,
    /// The members of the old database, ascending.
    pub members: Vec<NodeId>,
    /// The groups of which the sources were no majority. Their last transactions may be missing.
    pub groups_without_majority: Vec<u32>,
    /// Transactions that such a group had lost, and whose effects there may not match those that
    /// another group has kept. Check the rows that they touch.
    pub torn: Vec<TransactionId>,
}

/// Puts the versions together for sources of format 1, whose values lack the marks of later ones.
fn gather_first_format(
    sources: &Sources,
    directories: &mut Directories,
    registry: &Arc<Registry>,
    typed: Option<&[Key]>,
) -> Result<Gathered, OpenError> {
    let shapeless = Dialect::Shapeless.enter();
    let gathered = gather_by(sources, directories, registry, &|at, transaction, view| {
        first_format::evaluate(registry, transaction, at, view)
    });
    drop(shapeless);
    let mut gathered = gathered.map_err(|error| directories.explain(error))?;

    let (state, logged) = (
        &gathered.states[&GroupId::ROOT],
        sources.records(GroupId::ROOT, Hlc::ZERO),
    );
    let is_typed = first_format::typed_rows(state, &logged, typed);
    let is_typed = is_typed.map_err(|why| directories.fault(sources.kept(), why))?;
    directories.gathered.set_file_name("marked");
    first_format::copy_marked(state, &directories.gathered, is_typed)?;
    let disk = Arc::new(folders::folder_when_free(&directories.gathered)?);
    let marked = DiskState::open(disk, Arc::clone(registry), StateOptions::default())?;
    gathered.states.insert(GroupId::ROOT, marked);
    Ok(gathered)
}

/// Why acknowledged transactions may be missing from what was gathered, if so.
fn loss_of(sources: &Sources, gathered: &Gathered) -> Option<String> {
    let missing = sources.missing();
    if let Some(why) = &gathered.cut_short {
        Some(format!("{why}, so {} later ones would be left out", gathered.left_out))
    } else if let Some(group) = gathered.without_majority.first() {
        Some(format!("no majority of group {group} was given"))
    } else if !missing.is_empty() && 2 * missing.len() >= sources.kept().members().len() {
        Some(format!("the directories of {missing:?} were not given"))
    } else {
        let torn = gathered.torn.first()?;
        Some(format!("transaction {torn} may be torn between groups"))
    }
}

/// Fills the folder of a replica with the versions in `gathered`. Without a layout it holds all
/// groups.
fn seed_replica(
    gathered: &Path,
    mut bounds: BTreeMap<GroupId, Hlc>,
    folder: &Path,
    node: NodeId,
    layout: Option<&Layout>,
) -> Result<(), OpenError> {
    bounds.retain(|group, _| layout.is_none_or(|layout| layout.members(*group).contains(&node)));
    Seed(bounds.clone()).save(&folders::folder_when_free(folder)?)?;
    save_layout(&folders::folder_when_free(folder)?, layout)?;
    for group in bounds.into_keys() {
        files::copy_versions(&files::versions_in(gathered, group), &files::versions_in(folder, group))?;
    }
    Ok(())
}

/// The layout of the new database, if it is a cluster with groups.
fn layout_for(
    sources: &Sources,
    directories: &Directories,
    regrouping: Option<&Regrouping>,
    nodes: &[NodeId],
    is_embedded: bool,
) -> Result<Option<Layout>, OpenError> {
    let kept = sources.kept();
    if let Some(Regrouping { map, .. }) = regrouping {
        let has_layout = !is_embedded && map.all().len() > 1;
        return Ok(has_layout
            .then(|| zoned(map, kept.layout.as_ref(), nodes))
            .transpose()?);
    }
    // The two keep the outcome of an id in different groups, so a retry could take effect twice.
    if kept.groups > 0 && kept.layout.is_none() != is_embedded {
        return Err(directories.fault(
            kept,
            "it has groups, so a cluster can only be rebuilt as a cluster, and an embedded database as an embedded \
             one, unless `plimsoll rebuild` gets `--groups` and the rules of placement again",
        ));
    }
    let Some(old) = &kept.layout else { return Ok(None) };
    Ok(Some(sources.with_late_rules(zoned(old.map(), Some(old), nodes)?)))
}

/// A layout that keeps the old number of zones if that is above one and divides the nodes.
/// Otherwise it has three, or every node holds every group.
fn zoned(map: &GroupMap, old: Option<&Layout>, nodes: &[NodeId]) -> Result<Layout, GroupsError> {
    let old_zones = old.map(|old| old.members(GroupId::FIRST).len());
    let mut candidates = old_zones.into_iter().chain([3]);
    let zones = candidates.find(|zones| *zones > 1 && nodes.len().is_multiple_of(*zones));
    Layout::zoned(map.clone(), nodes, zones.unwrap_or(nodes.len()) as u32)
}

impl Plimsoll {
    /// Begins to build a new database from the folders of one that is not running. Use it to change
    /// the number of replicas or the [groups](Rebuild::groups), to turn an embedded database into a
    /// cluster or back, and to go on after the replicas have diverged.
    ///
    /// A source is the folder of a node, of an embedded database, or `replica-N` in that. The state
    /// of the first one that is not quarantined is kept. The others only add transactions that it
    /// has not evaluated. No source is changed, and the new database shares no identity with them.
    /// With groups, the sources must together hold every group. [Feeds](crate::guide::feeds) start
    /// over, unless the groups are given anew.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use plimsoll::{Plimsoll, thunk::Put};
    /// # let folder = tempfile::tempdir()?;
    /// # let (one, three) = (folder.path().join("one"), folder.path().join("three"));
    /// let database = Plimsoll::builder().folder(&one).open().await?;
    /// database.submit(&Put { entries: vec![("apples".into(), "7".into())] }).await?;
    /// database.shutdown().await;
    ///
    /// Plimsoll::rebuild([&one]).into_embedded(&three, 3)?;
    ///
    /// let database = Plimsoll::builder().replicas(3).folder(&three).open().await?;
    /// assert_eq!(database.get("apples").await?, Some("7".into()));
    /// # database.shutdown().await;
    /// # Ok(())
    /// # }
    /// ```
    pub fn rebuild<P: AsRef<Path>>(sources: impl IntoIterator<Item = P>) -> Rebuild {
        Rebuild {
            sources: sources.into_iter().map(|source| source.as_ref().to_owned()).collect(),
            thunks: Thunks::of(Registry::with_builtins()),
            typed: None,
            asked: None,
            report: |_| {},
            accepts_loss: false,
        }
    }
}

impl Rebuild {
    /// Has `report` called whenever a rebuild with other groups reaches another stage. For the
    /// command line.
    #[doc(hidden)]
    pub fn reporting(self, report: fn(Stage)) -> Self {
        Self { report, ..self }
    }

    registration_methods!();

    /// Goes on although acknowledged transactions may be missing or torn: the sources are no
    /// majority, or their logs cannot be replayed to the end. [`Rebuilt`] then says what happened.
    pub fn accept_loss(mut self) -> Self {
        self.accepts_loss = true;
        self
    }

    /// For sources of format 1: the prefixes of those keys outside of tables whose values were
    /// written by `put_as`, `encode_value` or the union operator. There may be none.
    pub fn typed_keys(mut self, prefixes: impl IntoIterator<Item = Key>) -> Self {
        self.typed = Some(prefixes.into_iter().collect());
        self
    }

    /// Divides the keys anew among so many [groups](crate::groups); with 1, the new database has
    /// none. Rows keep their timestamps, and retries, jobs, actions and feeds go on.
    ///
    /// The old rules of placement are not kept. As in a new database, they follow from the tables
    /// of the [registry](Rebuild::registry), and from [`place`](Rebuild::place). The sources must
    /// be a majority of each group, and none may be quarantined.
    pub fn groups(mut self, count: u32) -> Self {
        self.asked.get_or_insert_default().groups = Some(count);
        self
    }

    /// Adds rules that say where keys are kept, and divides the keys anew as
    /// [`groups`](Rebuild::groups) does. Without that call the number of groups stays. Open an
    /// embedded database with the same rules afterwards.
    pub fn place(mut self, rules: impl IntoIterator<Item = Rule>) -> Self {
        self.asked.get_or_insert_default().rules.extend(rules);
        self
    }

    /// Writes an embedded database of so many replicas into `folder`, which must be empty or
    /// missing. It blocks while it copies the data once for each replica.
    ///
    /// # Errors
    ///
    /// A source is in use, damaged, or of another database, a thunk is missing, a transaction
    /// [may be lost](Rebuild::accept_loss), or the folder cannot be written. With other groups,
    /// also if something cannot be carried over. What was written by then cannot be opened: delete
    /// it.
    pub fn into_embedded(self, folder: impl AsRef<Path>, replicas: u32) -> Result<Rebuilt, OpenError> {
        let folder = folder.as_ref();
        let genesis = storage::new_genesis((1..=replicas).map(NodeId::new))?;
        let folders: Vec<_> = genesis
            .first
            .members
            .iter()
            .map(|node| storage::folder_of(folder, *node))
            .collect();
        self.write(&folders, &[folder.to_owned()], &genesis, true)
    }

    /// Writes the folders of the first nodes of a cluster, as [`Plimsoll::begin`] does for an empty
    /// one. They may then be moved to other machines, and used with any certificates.
    ///
    /// # Errors
    ///
    /// The same as for [`into_embedded`](Rebuild::into_embedded).
    pub fn into_nodes<P: AsRef<Path>>(self, folders: impl IntoIterator<Item = (u32, P)>) -> Result<Rebuilt, OpenError> {
        let own = |(node, folder): (u32, P)| (NodeId::new(node), folder.as_ref().to_owned());
        let mut named = Vec::from_iter(folders.into_iter().map(own));
        named.sort();
        let (nodes, folders): (Vec<_>, Vec<_>) = named.into_iter().unzip();
        self.write(&folders, &folders, &storage::new_genesis(nodes)?, false)
    }

    /// Fills the folders of the replicas. Then it writes the genesis into the `outer` ones.
    fn write(
        self,
        folders: &[PathBuf],
        outer: &[PathBuf],
        genesis: &Genesis,
        is_embedded: bool,
    ) -> Result<Rebuilt, OpenError> {
        let absolute =
            |paths: &[PathBuf]| Result::<Vec<_>, _>::from_iter(paths.iter().map(|path| folders::absolute(path)));
        let folders = &absolute(folders)?;
        let outer = &absolute(outer)?;
        outer.iter().try_for_each(|folder| files::check_empty(folder))?;
        let registry = Arc::new(self.thunks.into_registry()?);
        let scratch = outer[0].join(SCRATCH);
        let (mut directories, sources) = Directories::open(&absolute(&self.sources)?, scratch.join("kept"))?;
        let regrouping = self
            .asked
            .map(|asked| Regrouping::new(asked, &sources, &registry, is_embedded));
        let regrouping = regrouping.transpose()?;
        let nodes = &genesis.first.members;
        let layout = layout_for(&sources, &directories, regrouping.as_ref(), nodes, is_embedded)?;
        let report = if regrouping.is_some() { self.report } else { |_| {} };
        if regrouping.is_some() {
            check_divisible(&sources).map_err(|error| directories.explain(error))?;
        }
        report(Stage::Gathering);
        // Opening makes an empty folder private, which it would not do with files in it.
        outer
            .iter()
            .try_for_each(|folder| folders::folder_when_free(folder).map(drop))?;
        let gather = || {
            if directories.is_first_format {
                return gather_first_format(&sources, &mut directories, &registry, self.typed.as_deref());
            }
            let program = Executable {
                registry: &registry,
                hash: machine::program(),
                stamp: machine::build(),
                as_node: crate::runtime::setup::mathematics::extend(machine::program()),
                boot: machine::boot(),
            };
            gather(&sources, &directories, program).map_err(|error| directories.explain(error))
        };
        let gathered = thread::scope(|scope| {
            let evaluating = thread::Builder::new()
                .stack_size(EVALUATION_STACK_BYTES)
                .spawn_scoped(scope, gather)?;
            evaluating.join().unwrap_or_else(|panic| resume_unwind(panic))
        });
        let copied = gathered.and_then(|mut gathered| {
            let at = gathered.bound();
            // With other groups no loss can be accepted, and that refusal says what to do instead.
            if let Some(loss) = loss_of(&sources, &gathered).filter(|_| !self.accepts_loss && regrouping.is_none()) {
                return Err(OpenError::MayLose(loss));
            }
            let (versions, bounds) = match &regrouping {
                Some(regrouping) => {
                    let divided = scratch.join("divided");
                    let copies = copies_on_first_disk(outer, folders.len(), layout.as_ref());
                    let bounds = regrouping.write(&sources, &gathered, &divided, copies, report);
                    let bounds = bounds.map_err(|error| directories.explain(error))?;
                    gathered.states.clear();
                    // The new replicas need its space.
                    let old = &directories.gathered;
                    fs::remove_dir_all(old).map_err(files::failed(old, "remove it"))?;
                    (divided, bounds)
                }
                None => {
                    gathered.end_subscriptions(&sources, Hlc::from_unix_millis(wall().unix_millis()))?;
                    let states = std::mem::take(&mut gathered.states).into_iter();
                    let bounds = BTreeMap::from_iter(states.map(|(group, state)| (group, state.flushed())));
                    (directories.gathered.clone(), bounds)
                }
            };
            for (index, (folder, node)) in folders.iter().zip(nodes).enumerate() {
                report(Stage::Seeding {
                    replica: index + 1,
                    replicas: folders.len(),
                });
                seed_replica(&versions, bounds.clone(), folder, *node, layout.as_ref())?;
            }
            Ok((at, gathered))
        });
        let removed = fs::remove_dir_all(&scratch);
        let (at, gathered) = copied?;
        removed.map_err(files::failed(&scratch, "remove it"))?;
        outer
            .iter()
            .try_for_each(|folder| storage::keep_genesis(folder, genesis))?;
        if let Some(why) = &gathered.cut_short {
            tracing::warn!(
                left_out = gathered.left_out,
                why,
                "the new database lacks the last transactions"
            );
        }
        Ok(Rebuilt {
            at,
            replayed: gathered.replayed,
            left_out: gathered.left_out,
            cut_short: gathered.cut_short,
            missing: sources.missing(),
            members: sources.kept().members().to_vec(),
            groups_without_majority: gathered.without_majority,
            torn: gathered.torn,
        })
    }
}
