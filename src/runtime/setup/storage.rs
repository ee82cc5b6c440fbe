//! The stores of the replicas in one folder: creates them, or opens them and replays their logs.

use std::collections::BTreeMap;
use std::fs;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use super::failure::OpenError;
use super::folders::{disk_when_free, folder_when_free, has_replica};
use super::group_folders::{self, GroupDisks};
use super::inspection::check_starts;
use super::machine;
use plimsoll_core::groups::{GroupMap, Layout, Rule};
use plimsoll_core::id::{ClusterId, GroupId, NodeId, StorageId};
use plimsoll_core::thunk::{Level, Registry};
use plimsoll_core::time::Hlc;
use plimsoll_engine::engine::Opening;
use plimsoll_engine::replica::partition::{load_groups, save_groups};
use plimsoll_engine::replica::{
    Acquaintances, DiskState, Format, Genesis, Identity, Notes, Partition, ReplicaLog, ReplicaState, Seed,
    StateOptions, save_layout,
};
use plimsoll_protocol::config::MembershipError;
use plimsoll_protocol::{LogEntry, Recovered};
use plimsoll_store::StoreError;
use plimsoll_store::disk::Disk;
use plimsoll_store::segments::{SegmentLog, SegmentOptions};

/// A part of a log with this many bytes of records is dropped as a whole.
pub(crate) const RUN_BYTES: usize = 1 << 20;

/// The bytes of one segment of a log. A new segment is filled with zeros, so a small one lets a
/// small database open quickly.
const SEGMENT_BYTES: u64 = 16 << 20;

/// How the log of a replica is laid out in its folder.
const LOG_OPTIONS: SegmentOptions = SegmentOptions {
    segment_bytes: SEGMENT_BYTES,
    // A flush releases several at once. Each that is not kept must be filled with zeros again.
    spares_max: 6,
};

/// The log shows progress after each this many entries.
const PROGRESS_ENTRIES: u64 = 100_000;

type NodeLog = ReplicaLog<SegmentLog<LogEntry>>;

/// A replica's store, and what was found in it. The notes have not completed `recovered` yet.
pub(crate) struct Opened {
    pub(crate) identity: Identity,
    pub(crate) log: NodeLog,
    pub(crate) recovered: Recovered,
    pub(crate) state: DiskState,
    pub(crate) notes: Notes,
    /// The versions of the groups that own keys. With these, `state` is the root group's.
    pub(crate) groups: BTreeMap<GroupId, DiskState>,
    /// The groups whose versions a snapshot has to bring back.
    pub(crate) lost: Vec<GroupId>,
    pub(crate) disk: Arc<dyn Disk>,
}

impl Opened {
    /// Up to where the versions of each group are durable.
    pub(crate) fn flushed(&self) -> BTreeMap<GroupId, Hlc> {
        let states = self.groups.iter().chain([(&GroupId::ROOT, &self.state)]);
        states.map(|(group, state)| (*group, state.flushed())).collect()
    }

    /// Keeps releases below this level from opening the data directory.
    pub(crate) fn raise_level(&self, level: Level) -> Result<(), StoreError> {
        Identity::raise_format(&*self.disk, Format::of(level))
    }
}

/// Ignores a lack of space, with which a replica must still start.
pub(crate) fn unless_full(result: Result<(), StoreError>) -> Result<(), StoreError> {
    match result {
        Err(StoreError::Full { .. }) => Ok(()),
        result => result,
    }
}

/// Opens the stores of these nodes, each in a folder of its own within `folder`; creates them if
/// there are none. Returns also how the database began.
pub(crate) fn open_all(
    folder: &Path,
    nodes: &[NodeId],
    map: (&GroupMap, &[Rule]),
    registry: &Arc<Registry>,
    options: StateOptions,
) -> Result<(Genesis, Vec<Opened>), OpenError> {
    let shared = folder_when_free(folder)?;
    // The genesis is written after the last replica. So from then on every replica must be there.
    let genesis = load_genesis(folder, &shared)?;
    if let Some(genesis) = &genesis {
        check_replicas(folder, &genesis.first.members)?;
    } else {
        nodes
            .iter()
            .try_for_each(|node| check_not_half_rebuilt(&folder_of(folder, *node)))?;
    }
    let found = fs::read_dir(folder).map_or(0, |entries| {
        let names = entries.flatten().map(|entry| entry.file_name());
        names
            .filter_map(|name| name.to_str()?.strip_prefix("replica-")?.parse::<u32>().ok())
            .count()
    });
    if found > 0 && found != nodes.len() {
        return Err(OpenError::OtherReplicas {
            folder: folder.to_owned(),
            found,
            asked: nodes.len(),
        });
    }
    let mut disks = Vec::new();
    let mut cluster = None;
    for node in nodes {
        let disk = disk_when_free(&folder_of(folder, *node))?;
        let opening = check_starts(&folder_of(folder, *node), &disk, nodes)?;
        cluster = cluster.or(Identity::load(&*disk)?.map(|identity| identity.cluster));
        let groups = open_groups(&folder_of(folder, *node), &disk, map, registry)?;
        disks.push((*node, (disk, opening, |_: &_| Ok(groups))));
    }
    let losses = || disks.iter().map(|(_, (_, opening, _))| &opening.lost);
    if let Some((_, why)) = losses()
        .flatten()
        .find(|(group, _)| losses().all(|lost| lost.contains_key(group)))
    {
        return Err(why.clone().into());
    }
    let cluster = cluster.unwrap_or_else(|| ClusterId::new(uuid::Uuid::new_v4().as_u128()));
    // Each reads its log and its versions, which takes long if they are large.
    let stores = thread::scope(|scope| {
        let open = |(node, disk)| {
            thread::Builder::new().spawn_scoped(scope, move || open(disk, node, cluster, registry, options))
        };
        let opening: Vec<_> = disks.into_iter().map(open).collect::<Result<_, _>>()?;
        let joined = opening.into_iter().map(|store| store.join());
        let stores = joined.map(|store| store.unwrap_or_else(|panic| resume_unwind(panic)));
        Ok::<_, OpenError>(stores.collect::<Result<Vec<Opened>, _>>()?)
    })?;
    if let Some(other) = stores.iter().find(|store| store.identity.cluster != cluster) {
        return Err(StoreError::Foreign {
            folder: folder_of(folder, other.identity.node).display().to_string(),
            found: format!("cluster {}", other.identity.cluster),
            expected: format!("cluster {cluster}"),
        }
        .into());
    }
    let genesis = match genesis {
        Some(genesis) => genesis,
        None => {
            let begun = new_genesis(nodes.iter().copied())?;
            begun.save(&shared)?;
            begun
        }
    };
    Ok((genesis, stores))
}

/// Makes a genesis that no other cluster has.
pub(crate) fn new_genesis(members: impl IntoIterator<Item = NodeId>) -> Result<Genesis, OpenError> {
    let members: Vec<NodeId> = members.into_iter().collect();
    let count = members.len() as u32;
    let id = Level::CURRENT.genesis(uuid::Uuid::new_v4().as_u128());
    Genesis::new(id, members).map_err(|error| match error {
        MembershipError::Twice { node, .. } => OpenError::Twice(node),
        MembershipError::Count { limit, .. } => OpenError::Replicas { count, limit },
    })
}

/// The folders of the replicas in that of an embedded database, ascending; none in any other.
pub(crate) fn replicas_in(folder: &Path) -> Vec<PathBuf> {
    let folders = (1..).map(|number| folder_of(folder, NodeId::new(number)));
    folders.take_while(|replica| replica.is_dir()).collect()
}

/// The folder of the embedded database to which the replica in `folder` belongs, if there is one.
pub(crate) fn embedding(folder: &Path) -> Option<&Path> {
    let is_replica = folder.file_name()?.to_str()?.starts_with("replica-");
    folder
        .parent()
        .filter(|above| is_replica && above.join("genesis").exists())
}

/// Checks that a folder without a genesis is not what an interrupted rebuild has left.
fn check_not_half_rebuilt(folder: &Path) -> Result<(), OpenError> {
    match folder.join(Seed::NAME).exists() {
        true => Err(OpenError::NotRebuilt {
            folder: folder.to_owned(),
            reason: "a rebuild into this directory was interrupted; delete what it wrote, and run it again".to_owned(),
        }),
        false => Ok(()),
    }
}

/// Returns an error if a replica's folder was emptied or removed: the other replicas rely on what
/// it held.
fn check_replicas(folder: &Path, nodes: &[NodeId]) -> Result<(), OpenError> {
    for node in nodes {
        let own = folder_of(folder, *node);
        if !has_replica(&own) {
            return Err(OpenError::ReplicaLost { folder: own });
        }
    }
    Ok(())
}

/// Writes how a cluster begins into the folder of one of its first nodes. The folder must not
/// belong to a cluster yet.
pub(crate) fn begin(folder: &Path, genesis: &Genesis, layout: Option<&Layout>) -> Result<(), OpenError> {
    let disk = folder_when_free(folder)?;
    if Genesis::load(&disk)?.is_some() || Identity::load(&disk)?.is_some() {
        return Err(OpenError::HasBegun {
            folder: folder.to_owned(),
        });
    }
    save_layout(&disk, layout)?;
    Ok(genesis.save(&disk)?)
}

/// Returns how the cluster of `folder` began; `None` if the folder belongs to no cluster yet.
pub(crate) fn genesis_of(folder: &Path) -> Result<Option<Genesis>, OpenError> {
    let disk = folder_when_free(folder)?;
    // A folder of a later format is refused before anything else is made of it.
    Identity::load(&disk)?;
    let genesis = load_genesis(folder, &disk)?;
    if !has_replica(folder) && !replicas_in(folder).is_empty() || genesis.is_none() && embedding(folder).is_some() {
        return Err(OpenError::Embedded {
            folder: folder.to_owned(),
        });
    }
    if genesis.is_none() {
        check_not_half_rebuilt(folder)?;
        // A node with data must never found a new cluster, or join whichever answers.
        if has_replica(folder) {
            return Err(lost_genesis(folder));
        }
    }
    Ok(genesis)
}

/// `disk` is the locked `folder`. No repair can help with this file, so the error says what does.
pub(crate) fn load_genesis(folder: &Path, disk: &dyn Disk) -> Result<Option<Genesis>, OpenError> {
    Genesis::load(disk).map_err(|error| match error {
        StoreError::Damaged { .. } => lost_genesis(folder),
        error => error.into(),
    })
}

pub(crate) fn lost_genesis(folder: &Path) -> OpenError {
    let why = "its file `genesis` is missing or damaged; this file is the same on every node, so copy it from another \
               one, or else remove it and run `plimsoll rebuild`";
    StoreError::Folder {
        folder: folder.display().to_string(),
        action: "use it",
        source: Arc::new(std::io::Error::other(why)),
    }
    .into()
}

/// Writes how its cluster began into the folder of a node.
pub(crate) fn keep_genesis(folder: &Path, genesis: &Genesis) -> Result<(), OpenError> {
    Ok(genesis.save(&folder_when_free(folder)?)?)
}

/// The folder of one of the replicas in `folder`.
pub(crate) fn folder_of(folder: &Path, node: NodeId) -> PathBuf {
    folder.join(format!("replica-{}", node.number()))
}

/// Opens the store of `node` in `folder`; creates it if there is none.
pub(crate) fn open_one(
    folder: &Path,
    (node, genesis, layout): (NodeId, &Genesis, Option<&Layout>),
    cluster: ClusterId,
    registry: &Arc<Registry>,
    options: StateOptions,
) -> Result<Opened, OpenError> {
    let disk = disk_when_free(folder)?;
    let opening = check_starts(folder, &disk, &genesis.first.members)?;
    let mut opened = match layout {
        Some(layout) => {
            // The first folders are made before the identity, so that a missing one is damage.
            if !has_replica(folder) {
                group_folders::open(folder, layout.held_by(node))?;
            }
            let held = |recovered: &Recovered| group_folders::open_held(folder, (node, layout), recovered);
            open((disk, opening, held), node, cluster, registry, options)?
        }
        None => {
            let groups = open_groups(folder, &disk, (&GroupMap::new(1, [])?, &[]), registry)?;
            open((disk, opening, |_: &_| Ok(groups)), node, cluster, registry, options)?
        }
    };
    let found = opened.identity.cluster;
    if found != cluster {
        return Err(StoreError::Foreign {
            folder: folder.display().to_string(),
            found: format!("cluster {found}"),
            expected: format!("cluster {cluster}"),
        }
        .into());
    }
    Acquaintances::move_into_log(&*opened.disk, genesis.id, &mut opened.log, &mut opened.recovered)?;
    Ok(opened)
}

/// The rules that its tables implied when the database in `folder` was created; `None` for a new
/// one.
pub(crate) fn implied_in(folder: &Path) -> Result<Option<Vec<Rule>>, OpenError> {
    let first = folder_of(folder, NodeId::new(1));
    if !first.is_dir() {
        return Ok(None);
    }
    let _locked = folder_when_free(folder)?;
    Ok(load_groups(&folder_when_free(first)?)?.map(|(_, implied)| implied))
}

/// Checks that the replica in `folder` has this map, or gives it to a new one. Returns the folders
/// of its groups. A single group has none: it is the replica.
fn open_groups(
    folder: &Path,
    disk: &Arc<dyn Disk>,
    (map, implied): (&GroupMap, &[Rule]),
    registry: &Arc<Registry>,
) -> Result<GroupDisks, OpenError> {
    let asked = (map.all().len() > 1).then(|| Partition::of(map));
    match (Partition::load(&**disk)?, asked) {
        (None, Some(asked)) if !has_replica(folder) => save_groups(&**disk, asked, implied)?,
        (found, asked) if found == asked => {}
        (found, _) => {
            // The root group has the whole map from its first flush on.
            let open_root = |_| DiskState::open(Arc::clone(disk), Arc::clone(registry), StateOptions::default()).ok();
            let kept = found.and_then(open_root).and_then(|root| root.executor().group_map());
            return Err(OpenError::OtherGroups {
                folder: folder.to_owned(),
                found: found.map_or(1, |found| found.groups),
                difference: kept.and_then(|kept| kept.difference(map)),
            });
        }
    }
    Ok(group_folders::open_all(folder, &**disk)?)
}

fn open_log(disk: &Arc<dyn Disk>, opening: &Opening, identity: &Identity) -> Result<(NodeLog, Recovered), StoreError> {
    let node = identity.node;
    opening.log(
        (disk, identity.storage),
        (LOG_OPTIONS, RUN_BYTES),
        &mut |entries, of| {
            if entries.is_multiple_of(PROGRESS_ENTRIES) {
                tracing::info!(%node, entries, of, "replaying the log");
            }
        },
    )
}

/// Opens the store of `node` on `disk`, with the versions of its groups; a new store gets this
/// cluster.
fn open(
    (disk, opening, group_disks): (
        Arc<dyn Disk>,
        Opening,
        impl FnOnce(&Recovered) -> Result<GroupDisks, StoreError>,
    ),
    node: NodeId,
    cluster: ClusterId,
    registry: &Arc<Registry>,
    options: StateOptions,
) -> Result<Opened, StoreError> {
    let identity = match Identity::load(&*disk)? {
        Some(identity) => identity,
        None => {
            let storage = StorageId::new(uuid::Uuid::new_v4().as_u128());
            let identity = Identity { cluster, node, storage };
            identity.create(&*disk)?;
            identity
        }
    };
    if identity.node != node {
        return Err(StoreError::Foreign {
            folder: disk.path(),
            found: identity.node.to_string(),
            expected: node.to_string(),
        });
    }
    let (mut log, mut recovered) = open_log(&disk, &opening, &identity)?;
    let group_disks = group_disks(&recovered)?;
    let options = group_folders::share(options, group_disks.len());
    let state = opening.state((GroupId::ROOT, Arc::clone(&disk)), registry, options)?;
    Seed::sow(&*disk, &mut log, &mut recovered)?;
    state.check_reach(log.needs_versions(GroupId::ROOT))?;
    let mut groups = BTreeMap::new();
    for (group, disk) in group_disks {
        let state = opening.state((group, disk), registry, options)?;
        state.check_reach(log.needs_versions(group))?;
        groups.insert(group, state);
    }
    let flushed = groups.values().map(DiskState::flushed).fold(state.flushed(), Hlc::min);
    let notes = Notes::with_journal(Arc::clone(&disk), flushed, machine::boot(), recovered.ceiling())?;
    Ok(Opened {
        identity,
        log,
        recovered,
        state,
        notes,
        groups,
        lost: opening.lost.into_keys().collect(),
        disk,
    })
}
