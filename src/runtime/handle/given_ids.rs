//! Ids that callers give to an embedded database with groups.
//!
//! There a call with declared keys has its home by those keys. So another call under the same id,
//! or the same one after an edit, may have a home that does not know the id (I-34). All groups are
//! in this process, so the handle asks them all, and lets one call of an id pass at a time.
//! Tests: `tests/groups/database.rs`.

use super::database::Plimsoll;
use super::error::SubmitError;
use super::shared::check_runtime;
use super::turns::Turns;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Abort, Outcome, Settlement, Transaction};
use plimsoll_engine::executor::Known;

impl Plimsoll {
    /// `replayed` is a snapshot that covers the logs, unless a poison transaction blocks them.
    pub(crate) fn note_embedded_groups(&self, replayed: Option<Hlc>) {
        // From now on a replica that is still replaying is passed over.
        replayed.inspect(|at| self.shared.on_settled(*at));
        self.shared.given_ids.get_or_init(Turns::default);
    }

    /// The outcome that the id of this call has in any group.
    pub(super) async fn settled_anywhere(
        &self,
        mut transaction: Transaction,
    ) -> Result<Option<Settlement>, SubmitError> {
        check_runtime()?;
        let is_confined = self.confine(&mut transaction)?;
        self.check_transaction(&transaction).map_err(SubmitError::Refused)?;
        let Known::Settled {
            effective,
            outcome,
            content,
        } = self.known_of(transaction.id).await?.known
        else {
            return Ok(None);
        };
        let (id, record) = (transaction.id, effective);
        let mut settlement = Settlement {
            record,
            id,
            effective,
            outcome,
        };
        if settlement.ends_attempt() {
            return Ok(None);
        }
        // A cluster, from which this database may have been rebuilt, compares arguments by name.
        transaction.header.content = self.registry().content_by_name(&transaction.call);
        if !plimsoll_engine::executor::is_repetition(&transaction, content) {
            settlement.outcome = Outcome::Aborted(Abort::IdTaken { first: effective });
        }
        if is_confined {
            self.check_confined(&settlement).map_err(SubmitError::Refused)?;
        }
        Ok(Some(settlement))
    }
}
