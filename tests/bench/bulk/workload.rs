//! The figures, and the rows that they touch on both sides.

use std::sync::LazyLock;

use crate::fallible::Fallible;
use crate::setting::setting;

pub(crate) static ROWS: LazyLock<u64> = LazyLock::new(|| setting("ROWS", 200_000).max(1).next_multiple_of(SUMMED));
/// The rows of one transaction of a load.
pub(crate) const BATCH: u64 = 1_000;
/// The rows of one sum.
pub(crate) const SUMMED: u64 = 20_000;
/// The rows of one city.
pub(crate) const CITIZENS: u64 = 200;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Figure {
    Load,
    LoadBeside,
    Scan,
    Sum,
    ByIndex,
    Backup,
    Export,
    Update100,
    Update5000,
    Delete,
    Restore,
    Import,
    CatchUp,
    Index,
    Unique,
    IndexBusy,
    IndexWriter,
    DropIndex,
    AddField,
    Migrate,
    /// An empty database opens and closes. This and the next are taken off the others.
    Start,
    /// The loaded one does so, with a release that changes nothing.
    Restart,
}

use Figure::*;

pub(crate) const READS: [Figure; 5] = [Scan, Sum, ByIndex, Backup, Export];
pub(crate) const CHANGES: [Figure; 14] = [
    Update100,
    Update5000,
    Delete,
    LoadBeside,
    Restore,
    Import,
    CatchUp,
    Index,
    Unique,
    IndexBusy,
    IndexWriter,
    DropIndex,
    AddField,
    Migrate,
];

impl Figure {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Load => "load",
            LoadBeside => "load_beside",
            Scan => "scan",
            Sum => "sum",
            ByIndex => "by_index",
            Backup => "backup",
            Export => "export",
            Update100 => "update_100",
            Update5000 => "update_5000",
            Delete => "delete",
            Restore => "restore",
            Import => "import",
            CatchUp => "catch_up",
            Index => "index",
            Unique => "unique",
            IndexBusy => "index_busy",
            IndexWriter => "index_writer",
            DropIndex => "drop_index",
            AddField => "add_field",
            Migrate => "migrate",
            Start => "start",
            Restart => "restart",
        }
    }

    /// How many rows it reads or changes.
    pub(crate) fn rows(self) -> u64 {
        match self {
            ByIndex | Update100 | Update5000 | Delete => *ROWS / 2,
            _ => *ROWS,
        }
    }

    pub(crate) fn needs_cluster(self) -> bool {
        matches!(self, LoadBeside | Export | Import | CatchUp)
    }

    pub(crate) fn starts_empty(self) -> bool {
        matches!(self, Load | LoadBeside | Restore | Import | Start)
    }

    pub(crate) fn is_deploy(self) -> bool {
        self.adds_index() || matches!(self, DropIndex | AddField | Migrate)
    }

    pub(crate) fn adds_index(self) -> bool {
        matches!(self, Index | Unique | IndexBusy | IndexWriter)
    }

    /// The first row and the number of rows of each call of an update.
    pub(crate) fn updates(self) -> impl Iterator<Item = (u64, u64)> {
        let count = if self == Update100 { 100 } else { 5_000 };
        (0..self.rows() / count).map(move |call| (call * 7_919 % (*ROWS / count) * count, count))
    }

    /// The statement of a figure that has only one. `online` is how the peer spells that an index
    /// is changed beside writers.
    pub(crate) fn statement(self, online: &str) -> Fallible<String> {
        Ok(match self {
            Index | IndexBusy | IndexWriter => format!("create index {online} by_joined on users (joined)"),
            Unique => format!("create unique index {online} by_name on users (name)"),
            DropIndex => format!("drop index {online} by_city"),
            AddField => "alter table users add column nickname text".into(),
            Migrate => "update users set balance = balance + 1".into(),
            Delete => format!("delete from users where id < {}", self.rows()),
            _ => return Err(format!("the peer has no statement for {self:?}").into()),
        })
    }
}

pub(crate) fn cities() -> u64 {
    *ROWS / CITIZENS
}

/// The numbers of the cities that `by_index` reads.
pub(crate) fn read_cities() -> impl Iterator<Item = u64> {
    (0..ByIndex.rows() / CITIZENS).map(|call| call * 7_919 % cities())
}

/// The first row of each sum.
pub(crate) fn sums() -> impl Iterator<Item = u64> {
    (0..*ROWS).step_by(SUMMED as usize)
}

pub(crate) trait Peer {
    /// The processes whose time counts, with that of their children.
    fn servers(&self) -> Vec<u32>;
    /// Makes the table that the figure starts from.
    fn prepare(&mut self, figure: Figure) -> Fallible;
    /// Returns the seconds, if it knows them better than its caller.
    fn run(&mut self, figure: Figure) -> Fallible<Option<f64>>;
}
