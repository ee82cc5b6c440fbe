//! The thunk that only refuses.

use serde::{Deserialize, Serialize};

use crate::thunk::{Evaluation, Thunk};
use crate::transaction::{Abort, Footprint};

/// The end of a staged transaction whose stages refused. It writes nothing, and the guards apply to
/// the refusal as they do to a success.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refuse {
    /// Why the stages refused.
    pub reason: String,
}

impl Thunk for Refuse {
    const NAME: &'static str = "plimsoll.refuse";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new()
    }

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<(), Abort> {
        Err(Abort::Refused(self.reason.clone()))
    }
}
