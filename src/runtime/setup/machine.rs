//! How much of its machine a process uses by default, and what identifies its boot and its build.

use std::fs::{File, Metadata};
use std::io;
use std::sync::{LazyLock, OnceLock};
use std::thread::available_parallelism;

use plimsoll_core::thunk::build::extend_hash;
use xxhash_rust::xxh3::xxh3_64;

use super::executable::hash_file;
use super::failure::OpenError;
use super::library;
use plimsoll_core::limits::MEMORY_BYTES_MIN;
use plimsoll_engine::engine::Budget;
use plimsoll_engine::replica::StateOptions;
use plimsoll_store::disk::platform::is_out_of_descriptors;

/// The budget where the machine does not report its memory.
const UNKNOWN_BYTES: usize = 2 << 30;

/// The least and the most threads. With fewer, one transaction that takes long would hold up all
/// others. More help only where every transaction is costly.
const THREADS: (usize, usize) = (2, 8);

/// How many threads evaluate transactions of one replica: the number of the machine's processors,
/// within bounds.
pub(crate) fn evaluation_threads() -> usize {
    available_parallelism()
        .map_or(THREADS.0, usize::from)
        .clamp(THREADS.0, THREADS.1)
}

/// Identifies this boot of the machine. `None` where the system does not tell.
pub(crate) fn boot() -> Option<u64> {
    let id = std::fs::read("/proc/sys/kernel/random/boot_id").ok()?;
    Some(xxh3_64(&id))
}

/// Identifies this build of the program, by the length and the age of its files.
pub(crate) fn build() -> u64 {
    let described = |file: Metadata| format!("{} {:?}", file.len(), file.modified().ok());
    let executable = std::env::current_exe().and_then(std::fs::metadata);
    let hash = xxh3_64(executable.map(described).unwrap_or_default().as_bytes());
    with_library(hash, library::own(), |file, hash| {
        Ok(extend_hash(described(file.metadata()?).as_bytes(), hash))
    })
}

/// A hash of the running program, which is the same for all copies of it.
pub(crate) fn program() -> u64 {
    static HASH: OnceLock<u64> = OnceLock::new();
    if let Some(hash) = HASH.get() {
        return *hash;
    }
    // A deploy may have put another file under its name.
    let executable = File::open("/proc/self/exe").or_else(|_| File::open(std::env::current_exe()?));
    let hash = match executable.and_then(|file| hash_file(&file, 0)) {
        Ok(hash) => hash,
        // A shortage passes, and a database that is opened after it must get the real hash.
        Err(error) if is_out_of_descriptors(&error) => return build(),
        Err(error) => {
            tracing::warn!(%error, "cannot read the executable, so this node may count as a build of its own; name the build");
            build()
        }
    };
    *HASH.get_or_init(|| with_library(hash, library::own(), hash_file))
}

/// Adds the shared library that holds Plimsoll, if any, to a hash of the executable. That still
/// counts, since it may hold thunks too.
fn with_library(hash: u64, library: Option<&io::Result<File>>, add: impl Fn(&File, u64) -> io::Result<u64>) -> u64 {
    /// Code that cannot be read must not pass for that of any other process.
    static UNREADABLE: LazyLock<u64> = LazyLock::new(|| {
        tracing::warn!(
            "cannot read the shared library that holds the program, so this process counts as a build of its own, unless the build is named"
        );
        xxh3_64(uuid::Uuid::new_v4().as_bytes())
    });
    let Some(library) = library else { return hash };
    library
        .as_ref()
        .ok()
        .and_then(|file| add(file, hash).ok())
        .unwrap_or_else(|| *UNREADABLE)
}

/// What a program has said about the memory of all its replicas.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Memory {
    pub(crate) bytes: Option<usize>,
    pub(crate) cache_bytes: Option<usize>,
}

impl Memory {
    /// The budget of each of so many replicas, and the options of its versions. By default they
    /// take half of the machine's memory, or of the process's limit.
    pub(crate) fn of_each(self, replicas: usize) -> Result<(Budget, StateOptions), OpenError> {
        let of_machine = || memory_bytes().map_or(UNKNOWN_BYTES, |bytes| (bytes / 2) as usize);
        let least = MEMORY_BYTES_MIN * replicas;
        let bytes = self.bytes.unwrap_or_else(|| of_machine().max(least));
        if bytes < least {
            return Err(OpenError::Memory { bytes, least });
        }
        let budget = Budget::new(bytes / replicas);
        let cache_bytes = match (self.cache_bytes, self.bytes) {
            (None, _) => budget.cache_bytes(),
            (Some(asked), None) => asked / replicas,
            (Some(asked), Some(_)) => budget.cache_bytes().min(asked / replicas),
        };
        Ok((budget, budget.state_options(cache_bytes)))
    }
}

/// Makes the allocator give large blocks back to the system at once, if the budget is small.
///
/// glibc otherwise raises the size from which it does so to that of the largest freed block. Each
/// thread's heap then keeps its largest buffers, which together take more than the data.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[allow(
    unsafe_code,
    reason = "the function takes two numbers, and any thread may call it at any time"
)]
pub(crate) fn keep_heaps_small(budget: Budget) {
    use std::ffi::c_int;
    unsafe extern "C" {
        safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
    }
    const M_MMAP_THRESHOLD: c_int = -3;
    /// A larger budget has room for those buffers, and saves the page faults.
    const SMALL_BYTES: usize = 1 << 30;
    if budget.bytes() < SMALL_BYTES {
        mallopt(M_MMAP_THRESHOLD, 128 << 10);
    }
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub(crate) fn keep_heaps_small(_: Budget) {}

#[cfg(target_os = "linux")]
fn memory_bytes() -> Option<u64> {
    let found = rustix::system::sysinfo();
    let limit = group_limit(|path| std::fs::read_to_string(path).ok());
    let of_process = rustix::process::getrlimit(rustix::process::Resource::Data).current;
    let all = Some(found.totalram as u64 * u64::from(found.mem_unit));
    [all, limit, of_process].into_iter().flatten().min()
}

/// The lowest limit on memory of the process's control group and of those above it, in either
/// version of control groups. `read` gives the text of a file.
#[cfg(target_os = "linux")]
fn group_limit(read: impl Fn(&std::path::Path) -> Option<String>) -> Option<u64> {
    use std::path::Path;
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (root, files): (_, &[_]) = match controllers {
            // Beyond `memory.high` the kernel throttles the process instead of killing it.
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
            "memory" => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"]),
            _ => return None,
        };
        let of_group = |group| files.iter().map(move |file| Path::new(root).join(group).join(file));
        let paths = Path::new(group).ancestors().flat_map(of_group);
        paths.filter_map(|path| read(&path)?.trim().parse().ok()).min()
    };
    read(Path::new("/proc/self/cgroup"))?.lines().filter_map(limit_of).min()
}

#[cfg(not(target_os = "linux"))]
fn memory_bytes() -> Option<u64> {
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        group_limit(|path| match path.strip_prefix("/sys/fs/cgroup") {
            Ok(path) => Some(files.iter().find(|(name, _)| path == *name)?.1.to_owned()),
            Err(_) => Some(groups.to_owned()),
        })
    }

    #[test]
    fn one_host_with_an_edited_or_unreadable_library_is_another_program() {
        let (folder, host) = (tempfile::tempdir().unwrap(), 7);
        for (name, code) in [("old", "100"), ("copy", "100"), ("new", "120")] {
            std::fs::write(folder.path().join(name), code).unwrap();
        }
        let [old, copy, new, deleted] = ["old", "copy", "new", "deleted"]
            .map(|name| with_library(host, Some(&File::open(folder.path().join(name))), hash_file));
        assert_eq!((old, host), (copy, with_library(host, None, hash_file)));
        assert_eq!(std::collections::BTreeSet::from([host, old, new, deleted]).len(), 4);
    }

    #[test]
    fn the_lowest_limit_above_a_process_counts() {
        let nested = [
            ("a/b/memory.max", "max\n"),
            ("a/memory.max", "70\n"),
            ("memory.max", "90\n"),
        ];
        assert_eq!(limit("0::/a/b\n", &nested), Some(70));
        assert_eq!(limit("0::/\n", &nested), Some(90));
        assert_eq!(limit("0::/a/b\n", &nested[..1]), None);
        let throttled = [nested[1], ("a/b/memory.high", "max\n"), ("memory.high", "60\n")];
        assert_eq!(limit("0::/a/b\n", &throttled), Some(60));
        let older = [("memory/memory.limit_in_bytes", "50\n")];
        assert_eq!(limit("4:cpu:/x\n3:memory:/x\n", &older), Some(50));
    }
}
