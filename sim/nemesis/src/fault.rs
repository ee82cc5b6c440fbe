//! The faults: their classes, and what each one does to a machine.
//!
//! A *seat* is a place of the cluster, counted from 0. The node at a seat changes when it is
//! replaced.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;

/// A kind of fault that can be selected by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Class {
    /// A process is killed, and started again.
    Kill,
    /// A process is stopped by SIGSTOP, and goes on.
    Stop,
    /// A process is told to end by SIGTERM, and started again.
    Restart,
    /// Some or all links of a machine carry nothing, in one direction or in both.
    Cut,
    /// The links of a machine lose a share of what they carry.
    Loss,
    /// The links of a machine are slow.
    Delay,
    /// The clock of a machine steps while its process runs, for a while or for good.
    Clock,
    /// A process is killed, and started again while the clock of its machine is wrong.
    Boot,
    /// A disk is gone: another node takes the place of the one that had it.
    Replace,
    /// A data directory is emptied, and its node started again under the same number.
    Wipe,
    /// A data directory is replaced by an older copy of itself, and its node started again.
    Restore,
    /// A node runs twice: from its data directory and from a copy of it.
    Copy,
}

/// A part of a machine that a fault takes. Two faults never take the same part of a machine at
/// once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    Process,
    Clock,
    Links,
}

/// One fault of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    /// When it begins, counted from the first fault that may be.
    pub(crate) at: Duration,
    /// How long it lasts; what follows until the node is sound again is not part of it.
    pub(crate) lasts: Duration,
    /// The seat that it hits.
    pub(crate) seat: usize,
    pub(crate) harm: Harm,
}

/// What a fault does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Harm {
    Kill,
    Stop,
    Restart,
    Cut {
        way: Way,
        /// The seat at the other end; absent: all others.
        peer: Option<usize>,
    },
    Loss {
        percent: u32,
    },
    Delay {
        by: Duration,
    },
    Clock {
        by_ms: i64,
        /// It is never set right again.
        is_for_good: bool,
    },
    Boot {
        by_ms: i64,
        /// It is killed again before the clock is right.
        dies: bool,
    },
    Replace,
    Wipe,
    Restore,
    Copy,
}

/// A direction of links, as the machine that is hit sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    Both,
    In,
    Out,
}

impl Class {
    /// All classes, in the order in which they are reported.
    pub fn all() -> Vec<Self> {
        Self::value_variants().to_vec()
    }

    /// The name by which it is selected.
    pub fn name(self) -> String {
        let value = self.to_possible_value().expect("no class is hidden");
        value.get_name().to_owned()
    }

    /// The parts of a machine that its faults take.
    pub(crate) fn parts(self) -> &'static [Part] {
        match self {
            Self::Kill | Self::Stop | Self::Restart => &[Part::Process],
            Self::Cut | Self::Loss | Self::Delay => &[Part::Links],
            Self::Clock => &[Part::Clock],
            Self::Boot => &[Part::Process, Part::Clock],
            Self::Replace | Self::Wipe | Self::Restore | Self::Copy => &[Part::Process, Part::Clock, Part::Links],
        }
    }

    /// Whether it needs clocks that can be set.
    pub(crate) fn needs_clocks(self) -> bool {
        matches!(self, Self::Clock | Self::Boot)
    }
}

impl Harm {
    pub(crate) fn class(self) -> Class {
        match self {
            Self::Kill => Class::Kill,
            Self::Stop => Class::Stop,
            Self::Restart => Class::Restart,
            Self::Cut { .. } => Class::Cut,
            Self::Loss { .. } => Class::Loss,
            Self::Delay { .. } => Class::Delay,
            Self::Clock { .. } => Class::Clock,
            Self::Boot { .. } => Class::Boot,
            Self::Replace => Class::Replace,
            Self::Wipe => Class::Wipe,
            Self::Restore => Class::Restore,
            Self::Copy => Class::Copy,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seat {}: {}", self.seat + 1, self.harm)?;
        match self.harm {
            Harm::Clock { is_for_good: true, .. } => f.write_str(", for good"),
            _ => write!(f, ", for {:.1} s", self.lasts.as_secs_f64()),
        }
    }
}

impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.class().name())?;
        match self {
            Self::Cut { way, peer } => {
                let way = match way {
                    Way::Both => "in both directions",
                    Way::In => "what comes in",
                    Way::Out => "what goes out",
                };
                match peer {
                    Some(peer) => write!(f, " {way}, seat {} alone", peer + 1),
                    None => write!(f, " {way}, all others"),
                }
            }
            Self::Loss { percent } => write!(f, " of {percent} %"),
            Self::Delay { by } => write!(f, " of {} ms", by.as_millis()),
            Self::Clock { by_ms, .. } => write!(f, " by {by_ms:+} ms"),
            Self::Boot { by_ms, dies } => {
                write!(f, " with {by_ms:+} ms{}", if *dies { ", and killed again" } else { "" })
            }
            _ => Ok(()),
        }
    }
}
