//! Handles for one client, which may touch a part of the database only.

use std::borrow::Cow;
use std::sync::Arc;

use super::database::Plimsoll;
use crate::net::Caller;
use crate::runtime::mail::calls::{Calls, Origin};
use crate::runtime::remote::allowed;
use plimsoll_core::key::KeyRange;
use plimsoll_core::role::Client;
use plimsoll_core::transaction::{Settlement, Transaction};
use plimsoll_engine::client::{self, NotSubmitted};
use plimsoll_engine::engine::{Budget, Tried};
use plimsoll_protocol::{Query, Refusal};

impl Plimsoll {
    /// Returns a handle on the same database for one client. What lies outside of the
    /// [scope](crate::role::Scope) of the client is refused with [`Refusal::OutOfScope`]: reads,
    /// watches, dry runs and transactions. The scope counts as if the client had a certificate with
    /// it.
    ///
    /// Use this where a program acts for others, as over HTTP.
    ///
    /// ```
    /// # use plimsoll::Plimsoll;
    /// # use plimsoll::role::Client;
    /// # use plimsoll::thunk::Put;
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let database = Plimsoll::builder().in_memory().open().await?;
    /// let mut shop: Client = "shop".parse()?;
    /// shop.scope.keys.push("orders/".into());
    /// let of_shop = database.limited_to(shop);
    /// let put = |key: &str| Put { entries: vec![(key.into(), "1".into())] };
    /// assert!(of_shop.submit(&put("orders/7")).await.is_ok());
    /// assert!(of_shop.submit(&put("people/ann")).await.is_err());
    /// assert!(of_shop.dry_run(&put("people/ann")).await.is_err());
    /// assert!(of_shop.get("people/ann").await.is_err());
    /// # database.shutdown().await;
    /// # Ok(())
    /// # }
    /// ```
    pub fn limited_to(&self, client: Client) -> Self {
        Self {
            client: Some(Arc::new(Caller::Writer(client))),
            ..self.clone()
        }
    }

    pub(super) fn scoped<'a>(&self, replica: &'a Calls) -> Cow<'a, Calls> {
        if self.client.is_none() && self.ignored.is_none() {
            return Cow::Borrowed(replica);
        }
        let origin = self.client.clone().map_or(Origin::Unlimited, Origin::Limited);
        Cow::Owned(replica.of_origin(origin).ignoring(self.ignored.clone()))
    }

    fn check(&self, check: impl FnOnce(&Caller) -> Result<(), Refusal>) -> Result<(), Refusal> {
        self.client.as_deref().map_or(Ok(()), check)
    }

    pub(super) fn check_query(&self, query: &Query) -> Result<(), Refusal> {
        self.check(|client| allowed::check_query(client, query))
    }

    pub(super) fn check_range(&self, range: &KeyRange) -> Result<(), Refusal> {
        self.check(|client| allowed::check_range(client, range))
    }

    pub(super) fn check_transaction(&self, transaction: &Transaction) -> Result<(), Refusal> {
        self.check(|client| allowed::check_transaction(client, transaction))
    }

    /// Limits an open transaction to the scope of this handle. Returns whether it did.
    pub(super) fn confine(&self, transaction: &mut Transaction) -> Result<bool, NotSubmitted> {
        let client = self.client.as_deref();
        let Some(call) = client.and_then(|client| allowed::confined(client, &transaction.call)) else {
            return Ok(false);
        };
        *transaction = client::admit_submitted(&self.registry(), transaction.id, call)?;
        Ok(true)
    }

    pub(super) fn check_confined(&self, settlement: &Settlement) -> Result<(), Refusal> {
        self.check(|client| allowed::check_confined(client, settlement))
    }

    pub(super) fn check_found(&self, tried: &Tried) -> Result<(), Refusal> {
        self.check(|client| allowed::check_found(client, tried))
    }
}

#[doc(hidden)]
impl Plimsoll {
    /// Returns a handle for clients that can go to another node. Its calls do not wait until the
    /// deadline for a replica that is behind or a learner.
    pub fn impatient(self) -> Self {
        Self {
            is_impatient: true,
            ..self
        }
    }

    /// Whether replicas run in this process.
    pub fn has_replicas(&self) -> bool {
        !self.shared.own.is_empty()
    }

    /// The memory budget of each replica of this process.
    pub fn budget(&self) -> Budget {
        self.shared.budget.get().copied().unwrap_or_default()
    }
}
