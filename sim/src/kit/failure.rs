//! What a failed kit reports: the seed, the failed checks, the faults that are needed for the
//! failure, the trace, the page, and the command that runs the seed again.

use std::fmt;
use std::path::{Path, PathBuf};

use plimsoll::transaction::ThunkId;

use crate::page::Heading;
use crate::report::Percentiles;
use crate::scenario::FaultsConfig;

/// The environment variable that chooses one seed.
pub(super) const SEED_VARIABLE: &str = "PLIMSOLL_SEED";

/// A seed for which a check failed.
#[derive(Clone, Debug, PartialEq)]
pub struct Failed {
    /// The seed.
    pub seed: u64,
    /// Each check that failed, by its name, and why. A check is the user's own or one of the
    /// simulator's.
    pub checks: Vec<(String, String)>,
    /// With how many transactions it still fails, without those of the set-up. The checks, the
    /// trace and the page are of that run. A run that panicked has none that are known.
    pub transactions: usize,
    /// How many transactions the clients of the seed had begun.
    pub transactions_drawn: usize,
    /// How many clients submit the transactions that are left.
    pub clients: usize,
    /// After how many virtual seconds of load it fails.
    pub load_s: f64,
    /// The faults that are needed for the failure. All others were taken away, and it still fails.
    pub faults: FaultsConfig,
    /// How many faults the seed had drawn.
    pub faults_drawn: usize,
    /// The file with everything that happened; `None` if it could not be written.
    pub trace: Option<PathBuf>,
    /// The HTML page that shows the transactions; `None` if it could not be written.
    pub page: Option<PathBuf>,
    /// The command that runs this seed again.
    pub replay: String,
}

/// The result of seeds without a failure.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Passed {
    /// How many seeds were run.
    pub seeds: u64,
    /// Virtual time of all runs together, in seconds.
    pub virtual_seconds: f64,
    /// Transactions that clients saw commit, without those of the set-up.
    pub committed: u64,
    /// How many of these there were in a virtual second of load.
    pub commits_per_s: f64,
    /// How long clients waited for these, in virtual milliseconds.
    pub commit_ms: Percentiles,
    /// How many times stages were run again because something that they had read had changed.
    pub reruns: u64,
    /// The most times that the stages of one transaction were run.
    pub runs_max: u32,
    /// The highest cost of a transaction of each thunk, in bytes touched. The limit is
    /// [`EVALUATION_COST_MAX`](plimsoll::limits::EVALUATION_COST_MAX).
    pub costs: std::collections::BTreeMap<ThunkId, u64>,
    /// How many times each kind of fault really happened.
    pub faults: std::collections::BTreeMap<String, u64>,
    /// How many times each branch was reached that calls [`sometimes`](super::sometimes) or that
    /// [`Kit::sometimes`](super::Kit::sometimes) names.
    pub reached: std::collections::BTreeMap<&'static str, u64>,
    /// Checks that could not decide, with the seed and why.
    pub undecided: Vec<String>,
}

impl Failed {
    /// What the page says of the failure as a whole.
    pub(super) fn heading(&self) -> Heading<'_> {
        let faults = match (self.faults_drawn, self.faults.count()) {
            (0, _) => "The cluster had no faults.".to_owned(),
            (drawn, 0) => {
                format!("It fails without any of the seed's {drawn} machine and network faults.")
            }
            (drawn, left) => format!("Of the {drawn} faults of the seed, {left} are left."),
        };
        let transactions = match (self.transactions_drawn, self.transactions) {
            (0, _) => String::new(),
            (drawn, left) => format!(" Of the clients' {drawn} transactions, {left} are left."),
        };
        Heading {
            title: format!("A simulated test, seed {}", self.seed),
            checks: &self.checks,
            size: format!("This is the smallest failing run that was found.{transactions} {faults}"),
            replay: &self.replay,
        }
    }
}

impl std::error::Error for Failed {}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.checks.iter().map(|(name, _)| &name[..]).collect();
        writeln!(f, "seed {} failed: {}", self.seed, names.join(", "))?;
        for (name, why) in &self.checks {
            writeln!(f, "\n{name}: {why}")?;
        }
        match (self.faults_drawn, self.faults.count()) {
            (0, _) => writeln!(f, "\nthe seed has no faults")?,
            (drawn, 0) => writeln!(f, "\nit fails without any of the {drawn} faults of the seed")?,
            (drawn, left) => {
                writeln!(f, "\nof the {drawn} faults of the seed {left} are needed:")?;
                let table = toml::to_string(&self.faults).unwrap_or_else(|_| format!("{:?}", self.faults));
                // Settings that are still at zero are left out.
                let silent = ["= 0.0", "= false", "= []"];
                for line in table
                    .lines()
                    .filter(|line| !silent.iter().any(|end| line.ends_with(end)))
                {
                    writeln!(f, "  {line}")?;
                }
            }
        }
        let (clients, load_s) = (self.clients, self.load_s);
        let plural = if clients == 1 { "" } else { "s" };
        if let (left, drawn @ 1..) = (self.transactions, self.transactions_drawn) {
            writeln!(
                f,
                "it fails with {left} of {drawn} transactions, by {clients} client{plural} in {load_s:.2} virtual seconds"
            )?;
        }
        writeln!(f)?;
        if let Some(page) = &self.page {
            writeln!(f, "the transactions, on a page: {}", page.display())?;
        }
        if let Some(trace) = &self.trace {
            writeln!(f, "everything that happened there: {}", trace.display())?;
        }
        write!(f, "\nreplay with:\n  {}", self.replay)
    }
}

/// Returns the seed that the environment names. Panics if that is not a number.
pub(super) fn seed_asked_for() -> Option<u64> {
    let text = std::env::var(SEED_VARIABLE).ok()?;
    match text.trim().parse() {
        Ok(seed) => Some(seed),
        Err(_) => panic!("{SEED_VARIABLE} is {text:?}; set it to one seed (a number), or unset it"),
    }
}

/// Returns the name of the test that runs, if it has one: the test harness names threads after
/// tests.
pub(super) fn test_name() -> Option<String> {
    let thread = std::thread::current();
    thread.name().filter(|name| *name != "main").map(ToOwned::to_owned)
}

/// The command that runs `seed` again.
pub(super) fn replay(seed: u64, test: Option<&str>) -> String {
    match test {
        Some(test) => {
            let package = std::env::var("CARGO_PKG_NAME").map_or_else(|_| String::new(), |name| format!(" -p {name}"));
            format!("{SEED_VARIABLE}={seed} cargo test{package} {test} -- --exact --nocapture")
        }
        None => {
            let arguments: Vec<String> = std::env::args().collect();
            format!("{SEED_VARIABLE}={seed} {}", arguments.join(" "))
        }
    }
}

/// Writes a trace or a page to the folder of temporary files. Returns the path, or `None` if it
/// could not be written.
pub(super) fn write_file(seed: u64, test: Option<&str>, ending: &str, text: &str) -> Option<PathBuf> {
    let name: String = test.unwrap_or("run").replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let path = Path::new(&std::env::temp_dir()).join(format!("plimsoll-{name}-seed-{seed}.{ending}"));
    std::fs::write(&path, text).is_ok().then_some(path)
}
