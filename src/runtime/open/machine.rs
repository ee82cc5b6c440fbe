//! How much of its machine a process uses by default, and what identifies its boot and its build.

use std::thread::available_parallelism;

use xxhash_rust::xxh3::xxh3_64;

/// The cache gets one part in this many of the machine's memory.
const PART: u64 = 8;

/// The cache where the machine does not report its memory.
const UNKNOWN_BYTES: u64 = 512 << 20;

/// The least and the most threads. With fewer, one transaction that takes long would hold up all
/// others. More help only where every transaction is costly.
const THREADS: (usize, usize) = (2, 8);

/// How many threads evaluate transactions of one replica: the number of the machine's processors,
/// within bounds.
pub(super) fn evaluation_threads() -> usize {
    available_parallelism()
        .map_or(THREADS.0, usize::from)
        .clamp(THREADS.0, THREADS.1)
}

/// Identifies this boot of the machine. `None` where the system does not tell.
pub(super) fn boot() -> Option<u64> {
    let id = std::fs::read("/proc/sys/kernel/random/boot_id").ok()?;
    Some(xxh3_64(&id))
}

/// Identifies this build of the program, by the length and the age of its file.
pub(super) fn build() -> u64 {
    let file = std::env::current_exe().and_then(std::fs::metadata).ok();
    let described = file.map(|file| format!("{} {:?}", file.len(), file.modified().ok()));
    xxh3_64(described.unwrap_or_default().as_bytes())
}

/// How many bytes of the data on disk are kept in memory for reads: an eighth of the machine's
/// memory, or of the limit of the process's container.
pub(super) fn cache_bytes() -> usize {
    (memory_bytes().map_or(UNKNOWN_BYTES, |bytes| bytes / PART)) as usize
}

#[cfg(target_os = "linux")]
fn memory_bytes() -> Option<u64> {
    let found = rustix::system::sysinfo();
    let limit = group_limit(|path| std::fs::read_to_string(path).ok());
    Some((found.totalram as u64 * u64::from(found.mem_unit)).min(limit.unwrap_or(u64::MAX)))
}

/// The lowest limit on memory of the process's control group and of those above it, in either
/// version of control groups. `read` gives the text of a file.
#[cfg(target_os = "linux")]
fn group_limit(read: impl Fn(&std::path::Path) -> Option<String>) -> Option<u64> {
    use std::path::Path;
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => return None,
        };
        let limit = |group| read(&Path::new(root).join(group).join(file))?.trim().parse().ok();
        Path::new(group).ancestors().filter_map(limit).min()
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
    fn the_lowest_limit_above_a_process_counts() {
        let nested = [
            ("a/b/memory.max", "max\n"),
            ("a/memory.max", "70\n"),
            ("memory.max", "90\n"),
        ];
        assert_eq!(limit("0::/a/b\n", &nested), Some(70));
        assert_eq!(limit("0::/\n", &nested), Some(90));
        assert_eq!(limit("0::/a/b\n", &nested[..1]), None);
        let older = [("memory/memory.limit_in_bytes", "50\n")];
        assert_eq!(limit("4:cpu:/x\n3:memory:/x\n", &older), Some(50));
    }
}
