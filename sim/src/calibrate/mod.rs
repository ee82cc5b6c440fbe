//! Makes a [`Calibration`](crate::calibration::Calibration) from measurements of real processes,
//! and compares its predictions with other measurements.
//!
//! Nothing here measures: that takes real processes, which `plimsoll-nemesis` runs. So everything
//! here is deterministic, and can be repeated from a file. See `docs/guide/simulator.md`.

mod fit;
mod predict;
mod table;
mod trials;

pub use fit::fit;
pub use table::{Row, table, validate};
pub use trials::{Measurements, for_fitting, for_validating, name_of};
