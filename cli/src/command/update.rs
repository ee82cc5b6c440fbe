//! `update` and `put --table`: writes of one typed row.

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::runtime::Committed;
use plimsoll::thunk::Expected;
use plimsoll::time::Timestamp;
use plimsoll_core::table::put_rows::{Change, PutRows, Reply, Request};
use plimsoll_http::rows::parse_json;
use plimsoll_http::typed::Typed;
use serde_json::Map;

use super::write::{EXIT_STATUS, place};
use super::{Answer, Failure};
use crate::ask::Ask;
use crate::ask::access::Access;
use crate::ask::submit::{Identity, submit};

/// Change some fields of a table's row. Its index entries follow.
#[derive(Args)]
#[command(after_help = EXIT_STATUS)]
pub(crate) struct UpdateArguments {
    /// The table.
    #[arg(long, value_name = "NAME")]
    table: String,
    /// The row's key in JSON, such as `7` or `["ann",7]`.
    #[arg(allow_negative_numbers = true)]
    key: String,
    /// The fields with their new values, as in `{"cents": 99}`. Each is replaced as a whole.
    fields: String,
    #[command(flatten)]
    condition: Condition,
    #[command(flatten)]
    identity: Identity,
    #[command(flatten)]
    access: Access,
}

/// What a row must be for a write to take effect.
#[derive(Args, Clone, Copy)]
pub(super) struct Condition {
    /// Write only if the row still has this `timestamp`, which `get --json` prints.
    #[arg(long, value_name = "TIMESTAMP", requires = "table")]
    expect: Option<Timestamp>,
}

/// A write of one row, as it was typed.
pub(super) struct RowWrite<'a> {
    pub(super) table: &'a str,
    pub(super) key: &'a str,
    pub(super) json: &'a str,
    pub(super) request: fn(Change) -> Request,
    pub(super) condition: Condition,
    pub(super) identity: Identity,
}

impl Ask for UpdateArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let write = RowWrite {
            table: &self.table,
            key: &self.key,
            json: &self.fields,
            request: Request::Update,
            condition: self.condition,
            identity: self.identity,
        };
        write.submit(database).await
    }
}

impl RowWrite<'_> {
    pub(super) async fn submit(self, database: &Plimsoll) -> Result<Answer, Failure> {
        let input = parse_json(self.json).map_err(|error| Failure::Usage(format!("the row is not JSON: {error}")))?;
        let mut typed = Typed::for_writing(database, self.table).await;
        let key = typed.key(database, self.table, self.key).await;
        let key = key.map_err(|error| Failure::Failed(error.to_string()))?;
        let change = Change {
            key: key.map_err(Failure::Usage)?,
            input,
            expected: Vec::from_iter(self.condition.expect.map(Expected::Version)),
        };
        let call = PutRows {
            table: self.table.to_owned(),
            request: (self.request)(change),
        };
        let tell = |committed: &Committed<Reply>| (place(committed), Map::new());
        Ok(submit(database, self.identity, &call, tell).await)
    }
}
