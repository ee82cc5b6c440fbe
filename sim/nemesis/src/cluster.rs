//! A cluster of real processes on loopback: its seats, the nodes that have them, their folders,
//! clocks and certificates.
//!
//! Each node has a machine of its own: an address with a proxy in front, a folder, a clock and a
//! log. A seat is the place of one node; when its node is replaced, another node on another machine
//! has it. How a cluster begins is the affair of [`Cluster::begin`] and `Cluster::arguments` alone.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::net::{Credentials, CredentialsFiles};
use tokio::sync::{Mutex as SlowMutex, MutexGuard as SlowGuard};

use crate::links::{Host, Links};
use crate::process::{self, Launch, Process};
use crate::proxy::{HOSTS_MAX, Network};
use crate::trouble::Trouble;

/// How long a node may take from its start until it says that it serves.
const START_PATIENCE: Duration = Duration::from_secs(60);

/// What is preloaded into the nodes, so that a part of their machines can be harmed. A file of each
/// machine says how much, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shim {
    /// Moves the clock.
    Clock,
    /// Makes every sync of the disk longer.
    Disk,
    /// Moves the clock too, and takes the space of the disk. The file says in which way.
    Outage,
    /// Kills the process. The file says at which step.
    Kill,
}

impl Shim {
    /// The name of its files.
    fn name(self) -> &'static str {
        match self {
            Self::Clock => "clock",
            Self::Disk => "disk",
            Self::Outage => "outage",
            Self::Kill => "kill",
        }
    }

    fn source(self) -> &'static str {
        match self {
            Self::Clock => include_str!("clock.c"),
            Self::Disk => include_str!("disk.c"),
            Self::Outage => concat!(include_str!("clock.c"), include_str!("outage.c")),
            Self::Kill => include_str!("kill.c"),
        }
    }

    /// The shims whose files it reads.
    fn parts(self) -> &'static [Self] {
        match self {
            Self::Clock => &[Self::Clock],
            Self::Disk => &[Self::Disk],
            Self::Outage => &[Self::Clock, Self::Outage],
            Self::Kill => &[Self::Kill],
        }
    }

    /// The variable that names the file of a machine.
    fn variable(self) -> &'static str {
        match self {
            Self::Clock => "NEMESIS_CLOCK",
            Self::Disk => "NEMESIS_DISK",
            Self::Outage => "NEMESIS_OUTAGE",
            Self::Kill => "NEMESIS_KILL",
        }
    }
}

/// A node and the machine that it runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Resident {
    pub(crate) node: u32,
    pub(crate) host: Host,
}

/// A cluster. Its processes are killed when this is dropped.
pub(crate) struct Cluster {
    program: PathBuf,
    /// What every node is started with besides.
    serve: Vec<String>,
    folder: PathBuf,
    /// What is preloaded, and its library.
    shim: Option<(Shim, PathBuf)>,
    network: Network,
    places: Mutex<Places>,
    /// The process of each seat. A fault that needs it keeps it locked.
    processes: Vec<SlowMutex<Option<Process>>>,
}

/// Who is where.
struct Places {
    /// By seat.
    residents: Vec<Resident>,
    /// The newest numbers. None is ever used again.
    last_node: u32,
    last_host: Host,
    /// The nodes that start as the second build.
    deployed: BTreeSet<u32>,
}

/// What a cluster is made of.
pub(crate) struct Site<'a> {
    pub(crate) program: &'a Path,
    /// Further arguments of `plimsoll serve`.
    pub(crate) serve: &'a [String],
    /// Where everything of it lies.
    pub(crate) folder: &'a Path,
    pub(crate) nodes: u32,
    pub(crate) groups: u32,
    pub(crate) links: Arc<Links>,
    /// What is preloaded into the nodes.
    pub(crate) shim: Option<Shim>,
}

impl Cluster {
    /// Makes the certificates and the network of a cluster, and starts its nodes.
    ///
    /// # Errors
    ///
    /// A node does not start, or the harness lacks something: an address, a compiler of C, a place
    /// to write to.
    pub(crate) async fn begin(site: Site<'_>) -> Result<Self, Trouble> {
        let cluster = Self::prepare(site).await?;
        // None is waited for before all are there: a node may need the others to begin.
        let residents = cluster.residents();
        let launched: Result<Vec<Process>, Trouble> = residents.iter().map(|one| cluster.launch(*one)).collect();
        for (seat, mut process) in launched?.into_iter().enumerate() {
            cluster.serves(residents[seat], &mut process).await?;
            *cluster.process(seat).await = Some(process);
        }
        Ok(cluster)
    }

    /// Makes the certificates, the data directories and the network, and starts no node.
    pub(crate) async fn prepare(site: Site<'_>) -> Result<Self, Trouble> {
        let Site {
            program,
            serve,
            folder,
            nodes,
            groups,
            links,
            shim,
        } = site;
        let (count, credentials) = (nodes.to_string(), folder.join("credentials").display().to_string());
        process::run(program, &["certs", "all", "--nodes", &count, "--out", &credentials]).await?;
        let (out, divided) = (folder.display().to_string(), format!("--groups={groups}"));
        // The program of an earlier release does not know the option.
        let init = ["init", "--nodes", &count, "--out", &out]
            .into_iter()
            .chain((groups > 1).then_some(&*divided));
        process::run(program, &Vec::from_iter(init)).await?;
        let shim = match shim {
            Some(shim) => Some((shim, compile(shim, folder).await?)),
            None => None,
        };
        let cluster = Self {
            program: program.to_owned(),
            serve: serve.to_owned(),
            folder: folder.to_owned(),
            shim,
            network: Network::open(links).map_err(|error| Trouble::harness("no addresses on loopback", error))?,
            places: Mutex::new(Places {
                residents: Vec::new(),
                last_node: nodes,
                last_host: 0,
                deployed: BTreeSet::new(),
            }),
            processes: (0..nodes).map(|_| SlowMutex::default()).collect(),
        };
        for node in 1..=nodes {
            let host = cluster.add_machine()?;
            cluster.places().residents.push(Resident { node, host });
        }
        Ok(cluster)
    }

    /// What a node is started with, beside where it listens.
    fn arguments(&self, resident: Resident) -> Vec<String> {
        let mut arguments = vec![
            format!("--folder={}", self.data(resident.host).display()),
            format!(
                "--credentials={}",
                self.credentials(&format!("node-{}", resident.node)).display()
            ),
        ];
        let others = self.residents().into_iter().filter(|other| other.node != resident.node);
        arguments.extend(others.map(|other| format!("--peer={}={}", other.node, self.network.front(other.host))));
        arguments
    }

    /// Starts the process of a node, and does not wait for it.
    pub(crate) fn launch(&self, resident: Resident) -> Result<Process, Trouble> {
        self.launch_with(resident, Vec::new())
    }

    /// Launches a node with these variables in its environment.
    pub(crate) fn launch_with(
        &self,
        resident: Resident,
        mut variables: Vec<(&'static str, PathBuf)>,
    ) -> Result<Process, Trouble> {
        let Resident { node, host } = resident;
        let mut arguments = vec![
            "serve".to_owned(),
            format!("--listen={}", self.network.node(host)),
            format!("--advertise={}", self.network.front(host)),
        ];
        arguments.extend(self.arguments(resident));
        arguments.extend_from_slice(&self.serve);
        variables.extend(
            self.places()
                .deployed
                .contains(&node)
                .then(|| ("PLIMSOLL_BUILD_NAME", "second".into())),
        );
        if let Some((shim, library)) = &self.shim {
            variables.push(("LD_PRELOAD", library.clone()));
            variables.extend(
                shim.parts()
                    .iter()
                    .map(|part| (part.variable(), self.said_to(*part, host))),
            );
        }
        Process::start(Launch {
            name: format!("n{node} on machine {host}"),
            program: &self.program,
            arguments: &arguments,
            variables,
            log: self.log(host),
        })
    }

    /// Starts the process of a node, and waits until it serves.
    ///
    /// # Errors
    ///
    /// It ends before, or takes too long.
    pub(crate) async fn start(&self, resident: Resident) -> Result<Process, Trouble> {
        let mut process = self.launch(resident)?;
        self.serves(resident, &mut process).await?;
        Ok(process)
    }

    /// Waits until a node that was launched says that it serves.
    pub(crate) async fn serves(&self, resident: Resident, process: &mut Process) -> Result<(), Trouble> {
        process
            .says(&format!("n{} serves at", resident.node), START_PATIENCE)
            .await
    }

    /// The process of a seat. Others wait for it until this is dropped.
    pub(crate) async fn process(&self, seat: usize) -> SlowGuard<'_, Option<Process>> {
        self.processes[seat].lock().await
    }

    /// Lets a node start as the other of two builds from now on.
    pub(crate) fn deploy(&self, node: u32) {
        let deployed = &mut self.places().deployed;
        if !deployed.remove(&node) {
            deployed.insert(node);
        }
    }

    /// How many seats there are.
    pub(crate) fn seats(&self) -> usize {
        self.processes.len()
    }

    /// Who has the seats.
    pub(crate) fn residents(&self) -> Vec<Resident> {
        self.places().residents.clone()
    }

    /// Who has a seat.
    pub(crate) fn resident(&self, seat: usize) -> Resident {
        self.places().residents[seat]
    }

    /// Gives a seat to another node.
    pub(crate) fn settle(&self, seat: usize, resident: Resident) {
        self.places().residents[seat] = resident;
    }

    /// A node that has never been, on a machine of its own, with its certificate.
    pub(crate) async fn new_node(&self) -> Result<Resident, Trouble> {
        let host = self.add_machine()?;
        let node = {
            let mut places = self.places();
            places.last_node += 1;
            places.last_node
        };
        let (authority, out) = (self.credentials("authority"), self.credentials(&format!("node-{node}")));
        let (authority, out) = (authority.display().to_string(), out.display().to_string());
        let arguments = [
            "certs",
            "node",
            &node.to_string(),
            "--authority",
            &authority,
            "--out",
            &out,
        ];
        process::run(&self.program, &arguments).await?;
        Ok(Resident { node, host })
    }

    /// A machine that has never been, with an empty folder and the right time.
    ///
    /// # Errors
    ///
    /// There are no more addresses.
    pub(crate) fn add_machine(&self) -> Result<Host, Trouble> {
        let mut places = self.places();
        if places.last_host == HOSTS_MAX {
            return Err(Trouble::Harness(format!(
                "a run can have {HOSTS_MAX} machines, and all were used"
            )));
        }
        places.last_host += 1;
        let host = places.last_host;
        self.network
            .add(host)
            .map_err(|error| Trouble::harness(self.network.front(host), error))?;
        Ok(host)
    }

    /// Where the node of a machine keeps its files.
    pub(crate) fn data(&self, host: Host) -> PathBuf {
        self.folder.join(format!("node-{host}"))
    }

    fn log(&self, host: Host) -> PathBuf {
        self.folder.join(format!("machine-{host}.log"))
    }

    fn credentials(&self, name: &str) -> PathBuf {
        self.folder.join("credentials").join(name)
    }

    /// The file that says how much a machine is harmed.
    fn said_to(&self, shim: Shim, host: Host) -> PathBuf {
        self.folder.join(format!("{}-{host}", shim.name()))
    }

    /// Sets the clock of a machine so many milliseconds ahead of the right time.
    pub(crate) fn set_clock(&self, host: Host, ahead_ms: i64) -> Result<(), Trouble> {
        self.harm(Shim::Clock, host, ahead_ms)
    }

    /// Harms a part of a machine by so many milliseconds from now on.
    pub(crate) fn harm(&self, shim: Shim, host: Host, ms: i64) -> Result<(), Trouble> {
        let is_preloaded = self
            .shim
            .as_ref()
            .is_some_and(|(preloaded, _)| preloaded.parts().contains(&shim));
        assert!(is_preloaded, "the nodes were not started with {shim:?}");
        // In one step: who reads half a file would see another number for a moment.
        let path = self.said_to(shim, host);
        let new = path.with_extension("new");
        fs::write(&new, ms.to_string()).map_err(Trouble::at(&new))?;
        fs::rename(&new, &path).map_err(Trouble::at(&path))
    }

    /// What nodes have said in panic, a line each.
    pub(crate) fn panics(&self) -> Result<Vec<String>, Trouble> {
        let mut panics = Vec::new();
        for host in 1..=self.places().last_host {
            let path = self.log(host);
            // A machine whose node was never started has none.
            if !path.exists() {
                continue;
            }
            let said = fs::read(&path).map_err(Trouble::at(&path))?;
            let said = String::from_utf8_lossy(&said);
            let lines = said.lines().filter(|line| line.contains("panicked at"));
            panics.extend(lines.map(|line| format!("machine {host}: {line}")));
        }
        Ok(panics)
    }

    /// Where a node listens for datagrams. The TCP port of that number is free for HTTP.
    pub(crate) fn address(&self, resident: Resident) -> SocketAddr {
        self.network.node(resident.host)
    }

    /// All that `plimsoll status` prints.
    pub(crate) async fn status(&self) -> Result<String, Trouble> {
        let mut command = process::command(&self.program);
        command.args(["status", "--cluster"]).arg(self.credentials("admin"));
        for Resident { node, host } in self.residents() {
            command.arg(format!("--node={node}={}", self.network.front(host)));
        }
        let output = command.output().await.map_err(Trouble::at(&self.program))?;
        Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }

    /// The state of the links.
    pub(crate) fn links(&self) -> &Arc<Links> {
        self.network.links()
    }

    /// A handle on the cluster with the credentials of `who`, which asks the node of this seat
    /// first. It is open at once.
    pub(crate) async fn handle(&self, who: &str, first: usize, deadline: Duration) -> Result<Plimsoll, Trouble> {
        let folder = self.credentials(who);
        let credentials = Credentials::read(&CredentialsFiles {
            certificate: folder.join("certificate.pem"),
            key: folder.join("key.pem"),
            authority: folder.join("authority.pem"),
        });
        let credentials = credentials.map_err(|error| Trouble::harness("the clients' credentials", error))?;
        let mut builder = Plimsoll::remote(credentials)
            .registry(plimsoll_workload::registry())
            .deadline(deadline)
            .connect_lazily();
        let mut residents = self.residents();
        residents.rotate_left(first);
        for resident in residents {
            builder = builder.node(resident.node, self.network.front(resident.host).into());
        }
        builder
            .open()
            .await
            .map_err(|error| Trouble::harness("no handle on the cluster", error))
    }

    fn places(&self) -> MutexGuard<'_, Places> {
        // Each change is one step, so what a panicking thread leaves is whole.
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Compiles a library that is to be preloaded.
async fn compile(shim: Shim, folder: &Path) -> Result<PathBuf, Trouble> {
    let file = |kind| folder.join(shim.name()).with_extension(kind);
    let (source, library) = (file("c"), file("so"));
    fs::write(&source, shim.source()).map_err(Trouble::at(&source))?;
    let (from, to) = (source.display().to_string(), library.display().to_string());
    process::run(Path::new("cc"), &["-shared", "-fPIC", "-O2", "-o", &to, &from, "-ldl"]).await?;
    Ok(library)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_has_the_time_that_its_file_says() {
        let folder = tempfile::tempdir().unwrap();
        let (library, offset) = (
            compile(Shim::Clock, folder.path()).await.unwrap(),
            folder.path().join("clock"),
        );
        // The seconds between a process with this offset and one without, up to what both take to
        // start.
        let seconds = |ahead_ms: &str| {
            fs::write(&offset, ahead_ms).unwrap();
            let mut date = std::process::Command::new("date");
            date.arg("+%s")
                .env("LD_PRELOAD", &library)
                .env("NEMESIS_CLOCK", &offset);
            String::from_utf8(date.output().unwrap().stdout)
                .unwrap()
                .trim()
                .parse::<i64>()
                .unwrap()
        };
        let now = seconds("0");
        for (ahead_ms, ahead_s) in [("3600000", 3_600), ("-86400000", -86_400), ("no number", 0)] {
            let found = seconds(ahead_ms) - now;
            assert!((ahead_s..ahead_s + 60).contains(&found), "{ahead_ms}: {found}");
        }
    }

    #[tokio::test]
    async fn a_sync_takes_as_much_longer_as_the_file_says() {
        let folder = tempfile::tempdir().unwrap();
        let (library, said) = (
            compile(Shim::Disk, folder.path()).await.unwrap(),
            folder.path().join("disk"),
        );
        fs::write(&said, "300").unwrap();
        let began = tokio::time::Instant::now();
        let mut sync = std::process::Command::new("sync");
        sync.arg("--data")
            .arg(&said)
            .env("LD_PRELOAD", &library)
            .env("NEMESIS_DISK", &said);
        assert!(sync.status().unwrap().success());
        assert!(began.elapsed() >= Duration::from_millis(300));
    }
}
