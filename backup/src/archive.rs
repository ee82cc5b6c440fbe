//! Where backups lie: objects in a folder or an object store.

use std::ffi::OsString;
use std::io;
use std::path::{Component, PathBuf, absolute};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, parse_url_opts};
use plimsoll_core::codec::{self, Decode, DecodeError, Encode, Kind};
use plimsoll_core::key::{Key, Value};
use plimsoll_core::table::catalog::has_index_rules;
use plimsoll_store::disk::FolderDisk;
use plimsoll_store::disk::stray::is_stray_file;
use tokio::time::{Instant, sleep};
use url::Url;

use crate::error::{BackupError, with_causes};
use crate::progress::{Progress, Tracker};
use crate::uploads::{LARGE_BYTES, Uploads};

/// How many objects are read or written at the same time.
pub(crate) const OBJECTS_AT_ONCE: usize = 8;

/// For how long a backup that follows the changes repeats a request, and the longest pause.
const FOLLOWER_PATIENCE: Duration = Duration::from_secs(15 * 60);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A store's own default gives every request 30 s in all, which a slow link cannot meet. With these,
/// a request fails only when its response has made no progress for so long.
const TIMEOUTS: &[(&str, &str)] = &[("timeout", "1h"), ("read_timeout", "30s")];

/// The progress of an upload cannot be seen, so a large one has a limit in all. This one lets 4 MiB
/// pass at 0.25 Mbit/s, and ends within the three minutes in which a store repeats a request.
const UPLOAD_TIMEOUTS: &[(&str, &str)] = &[("timeout", "150s")];

/// Settings of Azure's own tools, and the names under which the store takes them.
const RENAMED: [(&str, &str); 2] = [
    ("AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"),
    ("AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"),
];

/// Settings that have no effect: the schemes of their stores, their name, and what to set instead.
const UNSUPPORTED: [(&[&str], &str, &str); 2] = [
    (
        &["s3", "s3a"],
        "AWS_PROFILE",
        "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    ),
    (
        &["az", "azure", "abfs", "abfss", "adl"],
        "AZURE_STORAGE_CONNECTION_STRING",
        "AZURE_STORAGE_ACCOUNT and AZURE_STORAGE_KEY",
    ),
];

/// A folder or an object store that holds the backups of one cluster.
#[derive(Clone, Debug)]
pub struct Archive {
    /// The place as the user wrote it.
    place: String,
    store: Arc<dyn ObjectStore>,
    /// The same store, perhaps with other timeouts, for large uploads.
    upload_store: Arc<dyn ObjectStore>,
    uploads: Arc<Uploads>,
    prefix: Path,
    /// Set if the store is a folder.
    folder: Option<PathBuf>,
    /// For how long a request that fails is repeated.
    patience: Duration,
    pub(crate) tracker: Arc<Tracker>,
}

impl Archive {
    /// An archive in a folder, which need not exist, or in an object store, as in
    /// `s3://bucket/shop`. The environment has what else the store needs, such as
    /// `AWS_ACCESS_KEY_ID`.
    ///
    /// For stores other than folders, the program depends on `object_store` with the feature of
    /// that store, such as `aws`.
    ///
    /// # Errors
    ///
    /// [`BackupError::Place`]: the text is no such place.
    pub fn open(place: &str) -> Result<Self, BackupError> {
        let unusable = |reason: String| BackupError::Place {
            place: place.to_owned(),
            reason,
        };
        let folder = match place.strip_prefix("file://") {
            None if place.contains("://") => {
                // Requests need a provider of cryptography. The program may have chosen one.
                let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
                let url: Url = place.parse().map_err(|error| unusable(format!("{error}")))?;
                if url.scheme() == "memory" {
                    return Err(unusable("it would be gone when the process ends".to_owned()));
                }
                for (schemes, name, instead) in UNSUPPORTED {
                    if schemes.contains(&url.scheme()) && std::env::var_os(name).is_some() {
                        tracing::warn!("{name} is not supported, and is ignored; set {instead}");
                    }
                }
                let open = |timeouts| {
                    let settings = with_timeouts(settings(), timeouts);
                    parse_url_opts(&url, settings).map_err(|error| unusable(with_causes(&error)))
                };
                let (store, prefix) = open(TIMEOUTS)?;
                return Ok(Self {
                    place: place.to_owned(),
                    upload_store: open(UPLOAD_TIMEOUTS)?.0.into(),
                    ..Self::in_store(store.into(), prefix)
                });
            }
            folder => folder.unwrap_or(place),
        };
        let folder = absolute(folder).map_err(|error| unusable(error.to_string()))?;
        // An object store has no way up.
        let folder = folder.components().fold(PathBuf::new(), |mut path, part| {
            match part {
                Component::ParentDir => drop(path.pop()),
                part => path.push(part),
            }
            path
        });
        let prefix = Path::from_absolute_path(&folder).map_err(|error| unusable(error.to_string()))?;
        let store = LocalFileSystem::new().with_fsync(true);
        Ok(Self {
            place: place.to_owned(),
            folder: Some(folder),
            ..Self::in_store(Arc::new(store), prefix)
        })
    }

    /// An archive in any object store, under this prefix.
    pub fn in_store(store: Arc<dyn ObjectStore>, prefix: Path) -> Self {
        Self {
            place: format!("{store}/{prefix}"),
            upload_store: Arc::clone(&store),
            uploads: Arc::default(),
            store,
            prefix,
            folder: None,
            patience: Duration::ZERO,
            tracker: Arc::default(),
        }
    }

    /// How far the backups through this archive and its clones have come.
    pub fn progress(&self) -> Progress {
        self.tracker.progress()
    }

    /// The same archive, which outlasts failures of its store.
    pub(crate) fn patient(&self) -> Self {
        Self {
            patience: FOLLOWER_PATIENCE,
            ..self.clone()
        }
    }

    /// Keeps other users out of the folder of a new archive, unless it has other content.
    pub(crate) fn make_private(&self, names: &[String]) -> Result<(), BackupError> {
        let Some(folder) = self.folder.as_ref().filter(|_| names.len() <= 1) else {
            return Ok(());
        };
        FolderDisk::make_private(folder).map_err(|error| self.failed(local_error(error)))
    }

    /// Makes a request until it succeeds, or the patience is over.
    async fn request<T, F>(&self, request: impl Fn() -> F) -> Result<T, BackupError>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let mut pause = PAUSE_MAX / 32;
        // An upload may wait long for its turn, which is no failure of the store.
        let mut failing_since = None;
        loop {
            match request().await {
                Err(error)
                    if failing_since.get_or_insert_with(Instant::now).elapsed() < self.patience
                        && !matches!(error, object_store::Error::NotFound { .. }) =>
                {
                    let error = with_causes(&error);
                    tracing::warn!(place = self.place, %error, "the backup store has failed; trying again");
                    self.tracker.on_store_error();
                    sleep(pause).await;
                    pause = PAUSE_MAX.min(2 * pause);
                }
                result => return result.map_err(|error| self.failed(error)),
            }
        }
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), BackupError> {
        let path = self.path(name);
        self.request(|| self.store.delete(&path)).await?;
        if let (Some(folder), Some((above, _))) = (&self.folder, name.split_once('/')) {
            // This fails while there are other objects in it.
            let _ = std::fs::remove_dir(folder.join(above));
        }
        Ok(())
    }

    pub(crate) fn place(&self) -> String {
        self.place.clone()
    }

    fn failed(&self, error: object_store::Error) -> BackupError {
        BackupError::Store {
            place: self.place(),
            error,
        }
    }

    fn path(&self, name: &str) -> Path {
        name.split('/').fold(self.prefix.clone(), Path::join)
    }

    /// The names of all objects, without those that a file manager has left.
    pub(crate) async fn names(&self) -> Result<Vec<String>, BackupError> {
        let mut names = self.request(|| self.list_names()).await?;
        names.retain(|name| !name.split('/').any(is_stray_file));
        Ok(names)
    }

    async fn list_names(&self) -> object_store::Result<Vec<String>> {
        if let Some(folder) = self.folder.clone() {
            return on_disk(move || names_in(&folder)).await;
        }
        // A listing fails at a key with two slashes in a row. All our names come after this one.
        let listing = self.store.list_with_offset(Some(&self.prefix), &self.path("a"));
        let found: Vec<_> = listing.try_collect().await?;
        let name = |object: object_store::ObjectMeta| {
            let parts = object.location.prefix_match(&self.prefix)?;
            let parts: Vec<String> = parts.map(|part| part.as_ref().to_owned()).collect();
            Some(parts.join("/"))
        };
        Ok(found.into_iter().filter_map(name).collect())
    }

    /// Writes an object, as a whole or not at all. The future can be a task of its own.
    pub(crate) fn write(
        &self,
        name: &str,
        bytes: Vec<u8>,
    ) -> impl Future<Output = Result<(), BackupError>> + Send + use<> {
        let (archive, name) = (self.clone(), name.to_owned());
        let bytes = Bytes::from(bytes);
        async move { archive.request(|| archive.put(&name, bytes.clone())).await }
    }

    /// In a folder, the object and its directory are for their owner alone.
    async fn put(&self, name: &str, bytes: Bytes) -> object_store::Result<()> {
        let (path, file) = (&self.path(name), self.folder.as_ref().map(|folder| folder.join(name)));
        if let Some(above) = file.as_ref().and_then(|file| file.parent()).map(PathBuf::from) {
            on_disk(move || FolderDisk::create_private(&above)).await?;
        }
        match bytes.len() < LARGE_BYTES {
            true => self.store.put(path, bytes.into()).await?,
            false => self.uploads.run(self.upload_store.put(path, bytes.into())).await?,
        };
        #[cfg(unix)]
        if let Some(file) = file {
            let of_owner = std::os::unix::fs::PermissionsExt::from_mode(0o600);
            // Some file systems, such as shares, have no modes.
            on_disk(move || std::fs::set_permissions(file, of_owner).or(Ok(()))).await?;
        }
        Ok(())
    }

    pub(crate) async fn read<T: Decode<()>>(&self, name: &str) -> Result<T, BackupError> {
        self.read_with(name, decoded).await
    }

    pub(crate) async fn read_with<T>(&self, name: &str, decode: Decoder<T>) -> Result<T, BackupError> {
        let path = &self.path(name);
        let bytes = self
            .request(|| async move { self.store.get(path).await?.bytes().await })
            .await?;
        decode(bytes).map_err(|error| BackupError::Damaged {
            place: self.place(),
            object: name.to_owned(),
            error,
        })
    }

    /// Like [`Archive::read`]; `None` if there is no such object.
    pub(crate) async fn find<T: Decode<()>>(&self, name: &str) -> Result<Option<T>, BackupError> {
        match self.read(name).await {
            Err(BackupError::Store {
                error: object_store::Error::NotFound { .. },
                ..
            }) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Reads objects, several of them ahead.
    pub(crate) fn read_all<T: Send + 'static>(
        &self,
        names: Vec<String>,
        decode: Decoder<T>,
    ) -> impl futures_util::Stream<Item = Result<T, BackupError>> + Send + 'static {
        let archive = self.clone();
        futures_util::stream::iter(names)
            .map(move |name| {
                let archive = archive.clone();
                async move { archive.read_with(&name, decode).await }
            })
            .buffered(OBJECTS_AT_ONCE)
    }
}

/// Verifies and decodes the bytes of an object.
type Decoder<T> = fn(Bytes) -> Result<T, DecodeError>;

pub(crate) fn decoded<T: Decode<()>>(bytes: Bytes) -> Result<T, DecodeError> {
    codec::decode(Kind::Backup, &bytes)
}

async fn on_disk<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> object_store::Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(io::Error::from).flatten().map_err(local_error)
}

fn local_error(error: io::Error) -> object_store::Error {
    object_store::Error::Generic {
        store: "LocalFileSystem",
        source: error.into(),
    }
}

/// The entries of a directory, and those of the archive's own directories in it. The store's
/// listing would end at a name that no object can have, or at a directory that it may not read.
fn names_in(folder: &std::path::Path) -> io::Result<Vec<String>> {
    let entries = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
        if (name == "changes" || name.starts_with("base-")) && path.is_dir() {
            names.extend(names_in(&path)?.iter().map(|inner| format!("{name}/{inner}")));
        } else {
            names.push(name);
        }
    }
    Ok(names)
}

/// The settings of object stores in the environment.
fn settings() -> Vec<(String, String)> {
    let text = |(name, value): (OsString, OsString)| Some((name.into_string().ok()?, value.into_string().ok()?));
    let of_stores = |(name, _): &(String, String)| {
        let mut prefixes = ["AWS_", "AZURE_", "GOOGLE_"].into_iter();
        prefixes.any(|prefix| name.starts_with(prefix))
    };
    let mut all: Vec<_> = std::env::vars_os().filter_map(text).filter(of_stores).collect();
    // They come first, so that the store's own names count if both are set.
    let renamed = RENAMED.map(|(name, own)| Some((own.to_owned(), std::env::var(name).ok()?)));
    all.splice(..0, renamed.into_iter().flatten());
    all
}

/// Adds these timeouts to the settings, unless the user has set a timeout for requests.
fn with_timeouts(mut settings: Vec<(String, String)>, timeouts: &[(&str, &str)]) -> Vec<(String, String)> {
    let is_timeout = |(name, _): &(String, String)| matches!(name.split_once('_'), Some((_, "TIMEOUT")));
    if !settings.iter().any(is_timeout) {
        // They come first, so that a read timeout of the user's counts.
        let timeouts = timeouts
            .iter()
            .map(|&(name, value)| (name.to_owned(), value.to_owned()));
        settings.splice(..0, timeouts);
    }
    settings
}

/// The version of the format for an object with these rows. Release 0.5.0 must refuse a catalog with
/// rules, because it would not find the index entries that rows do not list.
pub(crate) fn version_for<'a>(mut rows: impl Iterator<Item = (&'a Key, &'a Option<Value>)>) -> u8 {
    match rows.any(|(key, value)| value.as_ref().is_some_and(|value| has_index_rules(key, value))) {
        true => Kind::Backup.latest_version(),
        false => Kind::Backup.version(),
    }
}

/// The bytes of a part of a base.
pub(crate) fn encoded_part(part: &[(Key, Option<Value>)]) -> Vec<u8> {
    let version = version_for(part.iter().map(|(key, value)| (key, value)));
    let mut bytes = Vec::new();
    codec::encode_in_version(Kind::Backup, version, part, &mut bytes)
        .expect("parts are filled up to a part of their bound");
    bytes
}

/// The bytes of any other object.
pub(crate) fn encoded<T: Encode>(content: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode(Kind::Backup, content, &mut bytes).expect("objects are filled up to a part of their bound");
    bytes
}
