//! Retries across a restart of an embedded database with groups.
//!
//! There a call with declared keys has its home by those keys, so an edit may move it, and the new
//! home would not know the id (I-34). The code changes only at a restart, and all groups are here.
//! So the handle asks them all for an id that an earlier process may have used.

use super::database::Plimsoll;
use super::error::SubmitError;
use super::shared::check_runtime;
use plimsoll_core::id::TransactionId;
use plimsoll_core::limits::ID_AHEAD_MAX;
use plimsoll_engine::executor::Known;

use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Abort, Outcome, Settlement, Transaction};

impl Plimsoll {
    /// `replayed` is a snapshot that covers the logs, unless a poison transaction blocks them.
    pub(crate) fn note_reopened(&self, replayed: Option<Hlc>) {
        // From now on a replica that is still replaying is passed over.
        replayed.inspect(|at| self.shared.on_settled(*at));
        let now = || Hlc::from_unix_millis(self.next_id().unix_millis());
        self.shared.reopened.get_or_init(|| replayed.unwrap_or_else(now));
    }

    pub(super) fn may_predate_opening(&self, id: TransactionId) -> bool {
        let reopened = self.shared.reopened.get();
        reopened.is_some_and(|at| id.unix_millis() <= at.plus(ID_AHEAD_MAX).unix_millis())
    }

    /// The outcome that an earlier process has given the id of this call, in any group.
    pub(super) async fn settled_before_opening(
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
        if settlement.ends_attempt() || self.shared.reopened.get() < Some(&effective.hlc) {
            return Ok(None);
        }
        if !content.may_be(transaction.call.content()) {
            // The home of a call without declared keys knows the forms that earlier releases gave
            // it.
            if self.registry().finds_keys(&transaction.call.thunk) {
                return Ok(None);
            }
            settlement.outcome = Outcome::Aborted(Abort::IdTaken { first: effective });
        }
        if is_confined {
            self.check_confined(&settlement).map_err(SubmitError::Refused)?;
        }
        Ok(Some(settlement))
    }
}
