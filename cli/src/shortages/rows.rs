//! What the host can withhold, and how a process does that to itself.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::{env, iter};

use plimsoll::net::Address;
use rustix::process::{Resource, Rlimit, geteuid, getrlimit, setrlimit};

const NOBODY: u32 = 65_534;
const HOSTS: &str = "127.0.0.1 node.test\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shortage {
    Threads,
    FileDescriptors,
    AddressSpace,
    LogReader,
    NameResolution,
    WorkingDirectory,
    /// overlayfs does not tell whether a read would wait.
    RwfNowait,
}

impl Shortage {
    pub(super) const ALL: [Self; 7] = [
        Self::Threads,
        Self::FileDescriptors,
        Self::AddressSpace,
        Self::LogReader,
        Self::NameResolution,
        Self::WorkingDirectory,
        Self::RwfNowait,
    ];

    /// The command that runs this program in `folder`; `None` if the machine cannot set that up.
    pub(super) fn command(self, folder: &Path) -> Option<Command> {
        let mounts = match self {
            // Only the file is asked, so no name server is.
            Self::NameResolution => {
                fs::write(folder.join("hosts"), HOSTS).unwrap();
                fs::write(folder.join("switch"), "hosts: files\n").unwrap();
                "mount --bind hosts /etc/hosts && mount --bind switch /etc/nsswitch.conf"
            }
            Self::RwfNowait => {
                "mkdir -p lower upper work merged && \
                 mount -t overlay none -o lowerdir=lower,upperdir=upper,workdir=work merged && cd merged"
            }
            // The limit on threads does not bind root.
            Self::Threads if geteuid().is_root() => {
                std::os::unix::fs::chown(folder, Some(NOBODY), Some(NOBODY)).unwrap();
                let mut command = Command::new("/proc/self/exe");
                command.uid(NOBODY).gid(NOBODY);
                return Some(command);
            }
            _ => return Some(Command::new(env::current_exe().unwrap())),
        };
        let in_namespace = |script: &str| {
            let mut command = Command::new("unshare");
            command
                .args(["--map-root-user", "--mount", "sh", "-c", script])
                .current_dir(folder);
            command
        };
        in_namespace(mounts)
            .output()
            .ok()
            .filter(|tried| tried.status.success())?;
        let mut command = in_namespace(&format!("{mounts} && exec \"$0\" \"$@\""));
        command.arg(env::current_exe().unwrap());
        Some(command)
    }

    /// How nodes know the one that listens at `socket`.
    pub(super) fn address(self, socket: SocketAddr) -> Address {
        match self {
            Self::NameResolution => Address::Host(format!("node.test:{}", socket.port())),
            _ => socket.into(),
        }
    }

    /// Whether work may have to wait for the end of the shortage.
    pub(super) fn may_delay(self) -> bool {
        self == Self::FileDescriptors
    }

    /// Begins the shortage, checks that it is one, and returns what ends it.
    pub(super) fn begin(self) -> Box<dyn FnOnce()> {
        match self {
            Self::Threads => {
                let end = limit(Resource::Nproc, 1);
                assert!(std::thread::Builder::new().spawn(|| ()).is_err());
                end
            }
            Self::FileDescriptors => {
                // Unlike files that are held open, this also withholds what the databases close.
                let end = limit(Resource::Nofile, 0);
                assert!(File::open("/dev/null").is_err());
                end
            }
            Self::AddressSpace => {
                let status = fs::read_to_string("/proc/self/status").unwrap();
                let used = status.split_once("VmData:").unwrap().1.split_whitespace().next();
                let used_kib: u64 = used.unwrap().parse().unwrap();
                // That is enough for the heap, but not for the stack of a thunk.
                let end = limit(Resource::Data, (used_kib << 10) + (60 << 20));
                assert!(std::thread::Builder::new().stack_size(64 << 20).spawn(|| ()).is_err());
                end
            }
            // The parent reads nothing until the end, and this is more than a pipe holds.
            Self::LogReader => {
                iter::repeat_n("x".repeat(1 << 10), 2 << 10).for_each(|line| tracing::warn!(line));
                Box::new(|| ())
            }
            Self::NameResolution => {
                fs::write("hosts", "").unwrap();
                assert!(std::net::ToSocketAddrs::to_socket_addrs("node.test:1").is_err());
                Box::new(|| fs::write("hosts", HOSTS).unwrap())
            }
            // The relative paths of all databases now lead to other directories.
            Self::WorkingDirectory => {
                let home = env::current_dir().unwrap();
                let others = ["node-1", "node-2", "node-3"].map(|name| home.join("other").join(name));
                others.iter().for_each(|other| fs::create_dir_all(other).unwrap());
                env::set_current_dir("other").unwrap();
                Box::new(move || {
                    env::set_current_dir(home).unwrap();
                    for other in others {
                        assert_eq!(fs::read_dir(&other).unwrap().count(), 0, "{}", other.display());
                    }
                })
            }
            // It lasts as long as the mount.
            Self::RwfNowait => Box::new(|| ()),
        }
    }
}

/// Lowers a limit of this process, and returns what restores it.
fn limit(resource: Resource, to: u64) -> Box<dyn FnOnce()> {
    let before = getrlimit(resource);
    let current = Some(to);
    setrlimit(resource, Rlimit { current, ..before }).unwrap();
    Box::new(move || setrlimit(resource, before).unwrap())
}
