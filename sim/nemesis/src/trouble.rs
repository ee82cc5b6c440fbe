//! What goes wrong in a run: by the product's fault, or by the harness's own.

use std::fmt::Display;
use std::io;
use std::path::Path;

/// Why something could not be done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Trouble {
    /// The product broke a promise. The run has failed.
    #[error("{0}")]
    Violation(String),
    /// The run could not be made, or not to its end: nothing is said of the product.
    #[error("{0}")]
    Harness(String),
}

impl Trouble {
    /// The harness could not do this, for that reason.
    pub(crate) fn harness(what: impl Display, why: impl Display) -> Self {
        Self::Harness(format!("{what}: {why}"))
    }

    /// For `map_err`: something was wrong with a file or folder.
    pub(crate) fn at(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::harness(path.display(), error)
    }
}
