//! The measured database.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ValueEnum;
use plimsoll::Plimsoll;
use plimsoll::Profile;
use plimsoll::id::TransactionId;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::query::{Query, ReadMode};
use plimsoll::runtime::{ReadError, Rows, Snapshot, SubmitError};
use plimsoll_core::groups::{Layout, Rule};
use plimsoll_core::transaction::{Settlement, ThunkId};
use tempfile::TempDir;

use crate::ask::access::{Place, credentials};
use crate::ask::contents::{count_keys, everything, table_within};
use crate::command::{Failure, say};

/// The file by which the bench knows a data directory that it has made.
const OWN_FOLDER: &str = ".plimsoll-bench";

/// A cluster may have so many keys that are not the bench's, such as those of readiness probes.
const OTHER_KEYS_MAX: u64 = 10;

/// What a transaction has survived when it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Durability {
    /// It is synced to the disk.
    Fsync,
    /// It is in memory.
    None,
}

/// A database within this process.
#[derive(Clone, Debug)]
pub(crate) struct EmbeddedSettings {
    pub(crate) replicas: u32,
    pub(crate) durability: Durability,
    /// The folder; `None` for a new one that is removed at the end. Not used without durability.
    pub(crate) folder: Option<PathBuf>,
    /// `None` for the library's default.
    pub(crate) tick: Option<Duration>,
}

/// A cluster elsewhere.
#[derive(Clone, Debug)]
pub(crate) struct RemoteSettings {
    /// The folder of the client's credentials.
    pub(crate) credentials: PathBuf,
    pub(crate) nodes: Vec<Place>,
    /// Whether the cluster may hold the data of users.
    pub(crate) may_have_data: bool,
}

/// The database to measure.
#[derive(Clone, Debug)]
pub(crate) enum Where {
    /// A database that is opened in this process.
    Here(EmbeddedSettings),
    /// A database that runs elsewhere.
    There(RemoteSettings),
}

/// A database under load.
pub(crate) struct Target {
    database: Plimsoll,
    /// How many replicas it has.
    replicas: u32,
    /// Removed when this is dropped.
    scratch: Option<TempDir>,
    is_embedded: bool,
}

impl Target {
    /// Opens the database with the thunks of the workloads. `deadline` is how long a call waits for
    /// its answer.
    pub(crate) async fn open(place: &Where, groups: (u32, Vec<Rule>), deadline: Duration) -> Result<Self, Failure> {
        match place {
            Where::Here(settings) => Self::open_embedded(settings, groups, deadline).await,
            Where::There(settings) => Self::open_remote(settings, deadline).await,
        }
    }

    async fn open_embedded(
        settings: &EmbeddedSettings,
        (groups, rules): (u32, Vec<Rule>),
        deadline: Duration,
    ) -> Result<Self, Failure> {
        let mut scratch = None;
        let folder = match (settings.durability, &settings.folder) {
            (Durability::None, _) => None,
            (Durability::Fsync, Some(folder)) => {
                refuse_memory(folder)?;
                refuse_foreign(folder)?;
                Some(folder.clone())
            }
            (Durability::Fsync, None) => Some(scratch.insert(scratch_folder()?).path().to_owned()),
        };
        let mut builder = Plimsoll::builder()
            .in_memory()
            .replicas(settings.replicas)
            .groups(groups)
            .place(rules)
            .registry(plimsoll_workload::registry())
            .deadline(deadline);
        if let Some(active_tick) = settings.tick {
            let lan = Profile::lan();
            builder = builder.profile(Profile { active_tick, ..lan });
        }
        if let Some(folder) = folder {
            builder = builder.folder(folder);
        }
        let opened = builder.open().await;
        let database = opened.map_err(|error| Failure::Failed(format!("the database cannot be opened: {error}")))?;
        if let Some(folder) = &settings.folder {
            let path = folder.join(OWN_FOLDER);
            fs::write(&path, "").map_err(|error| Failure::Failed(format!("{}: {error}", path.display())))?;
        }
        Ok(Self {
            database,
            replicas: settings.replicas,
            scratch,
            is_embedded: true,
        })
    }

    async fn open_remote(settings: &RemoteSettings, deadline: Duration) -> Result<Self, Failure> {
        let unreachable = |error: String| Failure::Failed(format!("the cluster cannot be reached: {error}"));
        let mut cluster = Plimsoll::remote(credentials(&settings.credentials)?)
            .registry(plimsoll_workload::registry())
            .deadline(deadline);
        for place in &settings.nodes {
            cluster = cluster.node(place.number, place.address.clone());
        }
        let database = cluster.open().await.map_err(|error| unreachable(error.to_string()))?;
        let members = database.members().await;
        let members = members.map_err(|error| unreachable(error.to_string()))?;
        if !settings.may_have_data {
            refuse_data(&database).await?;
        }
        Ok(Self {
            database,
            replicas: members.members.len() as u32,
            scratch: None,
            is_embedded: false,
        })
    }

    /// The groups of a cluster, if it has any.
    pub(crate) fn layout(&self) -> Option<&Layout> {
        self.database.layout()
    }

    /// How many replicas it has.
    pub(crate) fn replicas(&self) -> u32 {
        self.replicas
    }

    /// How often all replicas have synced their logs; `None` if they are elsewhere.
    pub(crate) async fn syncs(&self) -> Option<u64> {
        let replicas = self.is_embedded.then(|| self.database.replicas())?.await;
        Some(replicas.iter().map(|status| status.syncs.count()).sum())
    }

    /// Submits a transaction and waits for its outcome.
    pub(crate) async fn submit(
        &self,
        id: TransactionId,
        thunk: ThunkId,
        arguments: Value,
    ) -> Result<Settlement, SubmitError> {
        self.database.submit_encoded(id, thunk, arguments).await
    }

    /// Reads outside of a transaction.
    pub(crate) async fn read(&self, mode: ReadMode, query: Query) -> Result<Rows, ReadError> {
        self.database.read(mode, query).await
    }

    /// Returns a snapshot that includes everything that was answered before.
    pub(crate) async fn snapshot(&self) -> Result<Snapshot, ReadError> {
        self.database.snapshot(ReadMode::Strict).await
    }

    /// Returns another handle on the same database, for a client.
    pub(crate) fn handle(&self) -> Self {
        Self {
            database: self.database.clone(),
            replicas: self.replicas,
            scratch: None,
            is_embedded: self.is_embedded,
        }
    }

    /// Closes the database if it is in this process, and removes its temporary folder.
    pub(crate) async fn close(self) {
        self.database.shutdown().await;
        if let Some(scratch) = self.scratch {
            let path = scratch.path().to_owned();
            if let Err(error) = scratch.close() {
                say(format_args!("warning: {} cannot be removed: {error}", path.display()));
            }
        }
    }
}

/// Refuses a cluster that is in use, because the workloads leave their keys behind and write over
/// whatever has the same ones.
async fn refuse_data(database: &Plimsoll) -> Result<(), Failure> {
    const REMEDY: &str = "use a new cluster, or pass --beside-data to write the bench's keys into this one";
    match data_of_users(database).await {
        Ok(None) => Ok(()),
        Ok(Some(data)) => Err(Failure::Failed(format!("the cluster has {data}; {REMEDY}"))),
        Err(error) => Err(Failure::Failed(format!(
            "cannot check whether the cluster has data: {error}; {REMEDY}"
        ))),
    }
}

/// Says what the database has that no bench has written, if that is worth mentioning.
async fn data_of_users(database: &Plimsoll) -> Result<Option<String>, ReadError> {
    if let Some(table) = table_within(database, &everything()).await? {
        return Ok(Some(format!("rows of table {table}")));
    }
    let mut others = Vec::new();
    let mut start = Key::default();
    for own in plimsoll_workload::written_ranges() {
        others.push(KeyRange::new(start, own.start().clone()));
        start = own.end().expect("a letter has a successor").clone();
    }
    others.push(KeyRange::from(start));
    let mut count = 0;
    for range in &others {
        count += count_keys(database, range, OTHER_KEYS_MAX + 1).await?;
        if count > OTHER_KEYS_MAX {
            return Ok(Some(format!(
                "more than {OTHER_KEYS_MAX} keys that no bench has written"
            )));
        }
    }
    Ok(None)
}

/// Refuses a directory that no bench has made. Merely opening a program's database with the bench's
/// thunks would change it, so this looks only at the files.
fn refuse_foreign(folder: &Path) -> Result<(), Failure> {
    let mut names = fs::read_dir(folder).into_iter().flatten().flatten();
    let has_files = names.any(|entry| {
        let name = entry.file_name();
        name != "lost+found" && !name.as_encoded_bytes().starts_with(b".")
    });
    if !has_files || folder.join(OWN_FOLDER).exists() {
        return Ok(());
    }
    Err(Failure::Usage(format!(
        "--folder {} has files that no bench has made; name a new or empty directory",
        folder.display()
    )))
}

/// Makes a new folder on a real disk.
fn scratch_folder() -> Result<TempDir, Failure> {
    let mut tried = Vec::new();
    for parent in [std::env::temp_dir(), PathBuf::from("/var/tmp"), PathBuf::from(".")] {
        if is_memory(&parent) {
            tried.push(format!("{} is in memory", parent.display()));
            continue;
        }
        match tempfile::Builder::new().prefix("plimsoll-bench-").tempdir_in(&parent) {
            Ok(folder) => return Ok(folder),
            Err(error) => tried.push(format!("{}: {error}", parent.display())),
        }
    }
    Err(Failure::Failed(format!(
        "there is no place for the replicas' files ({}): name a folder on a disk by --folder",
        tried.join("; ")
    )))
}

fn refuse_memory(folder: &Path) -> Result<(), Failure> {
    // The folder may not exist before the database is opened.
    let existing = folder.ancestors().find(|place| place.exists());
    match existing.is_some_and(is_memory) {
        false => Ok(()),
        true => Err(Failure::Usage(format!(
            "--folder {} is in memory, where a sync does nothing: name a folder on a disk, or give --durability none",
            folder.display()
        ))),
    }
}

/// Whether files in this folder stay in memory.
#[cfg(target_os = "linux")]
fn is_memory(folder: &Path) -> bool {
    /// The numbers of Linux's two file systems without a disk, `tmpfs` and `ramfs`.
    const IN_MEMORY: [i128; 2] = [0x0102_1994, 0x8584_58f6];
    rustix::fs::statfs(folder).is_ok_and(|found| IN_MEMORY.contains(&i128::from(found.f_type)))
}

/// On other systems temporary files are on a disk.
#[cfg(not(target_os = "linux"))]
fn is_memory(_: &Path) -> bool {
    false
}
