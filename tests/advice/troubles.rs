//! The states in which an operator looks for a remedy.

use std::fs;
use std::path::Path;

use super::site::Edition::{self, EditedConstant, Original};
use super::site::{Shape, Site};
use crate::deploys::rollouts::build_of;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Trouble {
    Kill,
    PowerCut,
    /// After a kill, and without a reboot.
    JournalDeleted,
    /// A bit in the length of a frame, which then looks torn.
    JournalBit,
    /// Damage in the rows of the first replica, whose log is complete.
    RowsBit,
    /// The same after two editions have taken payments.
    RowsBitAfterEdit,
    RowsDeleted,
    FlushedLogBit,
    /// The same in the directory of a release that did not restate its log.
    UnrestatedLogBit,
    UnflushedLogBit,
    GenesisBit,
}

use Trouble::*;

fn flip(path: &Path, at: impl FnOnce(&[u8]) -> Option<usize>) {
    let mut bytes = fs::read(path).unwrap();
    let at = at(&bytes).expect("the file has that");
    bytes[at] ^= 64;
    fs::write(path, bytes).unwrap();
}

fn flip_record(site: &Site, payment: &str) {
    flip(&site.files("log-0")[0], |bytes| {
        bytes
            .windows(payment.len())
            .position(|found| found == payment.as_bytes())
    });
}

impl Trouble {
    pub(super) fn last_edition(self) -> Edition {
        if self == RowsBitAfterEdit {
            EditedConstant
        } else {
            Original
        }
    }

    /// A stopped database in this state. Its old payments are flushed, and after a kill its recent
    /// ones are not, unless the machine has stalled.
    pub(super) async fn befall(self, shape: Shape) -> Site {
        let mut site = Site::new(shape);
        site.start(Original).await.unwrap();
        if let Shape::Nodes(_) = shape {
            site.original_build = build_of(&site.running[&1]).await.own;
        }
        site.pay(Original, "old").await;
        site.shut_down().await;
        site.start(self.last_edition()).await.unwrap();
        site.pay(self.last_edition(), "recent").await;
        match self {
            RowsBit | RowsBitAfterEdit | RowsDeleted | GenesisBit => site.shut_down().await,
            _ => site.kill().await,
        }
        match self {
            Kill => {}
            PowerCut => {
                site.delete("results-");
                site.files("evaluating")
                    .iter()
                    .for_each(|path| fs::write(path, [0; 4096]).unwrap());
            }
            JournalDeleted => site.delete("results-"),
            JournalBit => site.files("results-").iter().for_each(|path| flip(path, |_| Some(3))),
            RowsBit | RowsBitAfterEdit => {
                let runs = site
                    .files(".run")
                    .into_iter()
                    .filter(|path| path.starts_with(&site.replicas()[0]));
                runs.for_each(|path| flip(&path, |bytes| bytes.len().checked_sub(1)));
            }
            RowsDeleted => site.delete("versions-"),
            FlushedLogBit => flip_record(&site, "old payment 2"),
            UnrestatedLogBit => {
                site.delete("restated");
                flip_record(&site, "old payment 2");
            }
            UnflushedLogBit => flip_record(&site, "recent payment 3"),
            GenesisBit => flip(&site.files("genesis")[0], |_| Some(12)),
        }
        site
    }
}
