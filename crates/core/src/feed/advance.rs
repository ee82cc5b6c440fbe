//! The transaction of a feed's consumer, which changes the feed's state and orders the groups to
//! follow.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::keys::{FeedName, Kind};
use super::state::{BatchId, FeedState, Progress, Tracker, TrackerOrder, encoded, states_in};
use crate::id::GroupId;
use crate::key::Value;
use crate::limits::{FEED_ABSENCE_MAX, FEEDS_OF_TABLE_MAX, GROUPS_MAX};
use crate::thunk::{Evaluation, Thunk};
use crate::time::Hlc;
use crate::transaction::{Abort, Footprint, ThunkId};

/// Begins a generation of a feed, or acknowledges a batch. Repeating it does no harm.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Advance {
    pub name: FeedName,
    /// How many groups the consumer believes there are. Each gets an order.
    pub groups: u8,
    pub command: Command,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Takes effect only if the feed has this generation, or none.
    Begin {
        replaces: Option<u64>,
    },
    Acknowledge {
        batch: BatchId,
        upto: Progress,
    },
    /// Only sets the time of the consumer's last transaction, if the feed has this generation.
    Confirm {
        generation: u64,
    },
}

/// What an [`Advance`] has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Advanced {
    /// It has taken effect.
    Done,
    /// Another consumer has acknowledged a batch.
    Superseded,
    /// The generation has ended.
    Outdated,
    /// The database has another number of groups.
    Groups(u8),
}

impl Advance {
    pub(crate) fn is(thunk: &ThunkId) -> bool {
        thunk.name == Self::NAME
    }

    pub(super) fn order(&self) -> fn(Tracker) -> TrackerOrder {
        match self.command {
            Command::Begin { .. } => TrackerOrder::Begin,
            Command::Acknowledge { .. } | Command::Confirm { .. } => TrackerOrder::Renew,
        }
    }

    fn groups_in(&self, evaluation: &Evaluation<'_>) -> u8 {
        let exists =
            |group: &u8| evaluation.owner(&self.name.key(Kind::Order, *group)) == Some(GroupId::new((*group).into()));
        (2..=GROUPS_MAX as u8).take_while(exists).last().unwrap_or(1)
    }

    /// The state that follows `stored`, if this is evaluated at the time `renewed`.
    pub(super) fn after(
        &self,
        stored: Option<FeedState>,
        renewed: Hlc,
        evaluation: &mut Evaluation<'_>,
    ) -> Result<FeedState, Advanced> {
        let groups = self.groups_in(evaluation);
        match (self.command, stored) {
            _ if groups != self.groups => Err(Advanced::Groups(groups)),
            (Command::Begin { replaces }, Some(state)) if replaces != Some(state.generation) => Err(Advanced::Outdated),
            (Command::Begin { .. }, _) => Ok(FeedState {
                generation: evaluation.number_of_id(),
                groups,
                acknowledged: None,
                progress: Progress::start_of(0),
                renewed,
            }),
            (Command::Acknowledge { batch, upto }, Some(state))
                if state.awaits(batch) || state.acknowledged == Some(batch) =>
            {
                Ok(FeedState {
                    acknowledged: Some(batch),
                    progress: upto.clamp(state.progress, Progress::start_of(state.progress.open_round())),
                    renewed,
                    ..state
                })
            }
            (Command::Acknowledge { .. }, Some(state)) if state.acknowledged.is_some() => Err(Advanced::Superseded),
            (Command::Confirm { generation }, Some(state)) if generation == state.generation => {
                Ok(FeedState { renewed, ..state })
            }
            (Command::Acknowledge { .. } | Command::Confirm { .. }, _) => Err(Advanced::Outdated),
        }
    }
}

impl Thunk for Advance {
    const NAME: &'static str = "plimsoll.feed";
    const VERSION: u32 = 1;
    type Output = Advanced;

    fn footprint(&self) -> Footprint {
        let orders = (1..=self.groups).map(|group| self.name.key(Kind::Order, group));
        Footprint::new().write_all(orders).write(self.name.states_key())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Advanced, Abort> {
        let states = States::read(&self.name, 1, evaluation)?;
        let state = match self.after(states.own(), evaluation.now().hlc, evaluation) {
            Ok(state) => state,
            Err(found) => return Ok(found),
        };
        let stored = states.with(state)?;
        for group in 1..=self.groups {
            give_order(&self.name, group, state, self.order(), evaluation)?;
        }
        evaluation.put(&self.name.states_key(), stored)?;
        Ok(Advanced::Done)
    }
}

/// The states of all feeds of one feed's table, as a group has them.
pub(super) struct States<'a> {
    name: &'a FeedName,
    all: BTreeMap<String, FeedState>,
}

impl<'a> States<'a> {
    pub(super) fn read(name: &'a FeedName, group: u8, evaluation: &mut Evaluation<'_>) -> Result<Self, Abort> {
        if !name.is_valid() {
            return Err(Abort::Malformed("a feed or its table has an invalid name".to_owned()));
        }
        let all = states_in(evaluation.get(&name.states_key_in(group))?.as_ref());
        Ok(Self { name, all })
    }

    pub(super) fn own(&self) -> Option<FeedState> {
        self.all.get(&self.name.feed).copied()
    }

    /// What to store once the feed has this state. Feeds that have been abandoned are left out.
    pub(super) fn with(mut self, state: FeedState) -> Result<Value, Abort> {
        let FeedName { table, feed } = self.name;
        self.all
            .retain(|_, other| state.renewed <= other.renewed.plus(FEED_ABSENCE_MAX));
        self.all.insert(feed.clone(), state);
        if self.all.len() > FEEDS_OF_TABLE_MAX {
            return Err(Abort::Refused(format!(
                "table {table} already has {FEEDS_OF_TABLE_MAX} feeds; reuse the name of one that is no longer consumed"
            )));
        }
        Ok(encoded(&self.all))
    }
}

/// Has a group's executor track the feed in this state.
pub(super) fn give_order(
    name: &FeedName,
    group: u8,
    state: FeedState,
    order: fn(Tracker) -> TrackerOrder,
    evaluation: &mut Evaluation<'_>,
) -> Result<(), Abort> {
    let tracker = Tracker {
        name: name.clone(),
        group,
        state,
        deletions: 0,
        has_lapsed: false,
    };
    evaluation.put(&name.key(Kind::Order, group), encoded(&order(tracker)))
}
