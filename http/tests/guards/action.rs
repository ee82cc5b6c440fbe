//! The row of an action.

use std::time::Duration;

use plimsoll::action::{ACTIONS, Action, ActionError, ActionId, Run, action};
use plimsoll::prelude::*;

#[action(attempts = 1)]
pub(super) async fn misbehave(_: Run<'_, ()>, how: &str) -> Result<String, ActionError> {
    assert!(how != "panic", "on purpose");
    Ok("x".repeat(2 << 20))
}

#[thunk]
pub(super) fn enqueue(tx: &mut Evaluation<'_>, how: &str) -> Result<ActionId, Abort> {
    misbehave(how).enqueue(tx)
}

/// Runs the action, and returns the error that is stored for it. The worker must outlast that.
pub(super) async fn error_of(database: &Plimsoll, how: &str) -> String {
    let id = database.submit(&enqueue(how)).await.unwrap().output;
    let failed = async {
        loop {
            match database
                .row(ReadMode::Strict, ACTIONS, id)
                .await
                .unwrap()
                .unwrap()
                .error
            {
                Some(error) => return error,
                None => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    };
    tokio::select! {
        error = failed => error,
        ended = database.worker(()).action::<Misbehave>().run() => panic!("the worker has ended: {ended:?}"),
    }
}
