//! An [`Advance`] as one transaction for each group.
//!
//! A record in several groups that is issued just as one of them dies can be neither decided nor
//! flushed in the others, which stop once their memory is full. So the first group decides alone,
//! and the consumer then passes the new state on. It reads no batch until every group has that
//! state, so none is ever more than one round behind.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::advance::{Advance, Advanced, States, give_order};
use super::keys::{FeedName, Kind};
use super::state::{FeedState, TrackerOrder};
use crate::id::GroupId;
use crate::thunk::{Evaluation, Thunk};
use crate::transaction::{Abort, Footprint};

/// The first group may date a state a little after its record, but not by this much.
const AHEAD_MAX: Duration = Duration::from_secs(1);

/// A consumer's transaction in one group. Repeating it does no harm, however late.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupAdvance(Part);

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Part {
    First(Advance),
    Further {
        name: FeedName,
        group: u8,
        state: FeedState,
    },
}

/// The output of a [`GroupAdvance`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupAdvanced {
    /// What it has found.
    pub advanced: Advanced,
    /// The transactions that pass the new state on to the other groups.
    pub further: Vec<GroupAdvance>,
}

impl Advance {
    /// The same in a form that involves one group at a time; `None` if there is only one.
    pub fn by_group(&self) -> Option<GroupAdvance> {
        (self.groups > 1).then(|| GroupAdvance(Part::First(self.clone())))
    }
}

impl GroupAdvance {
    /// Passes a state of the first group on to another one.
    pub fn further(name: &FeedName, group: u8, state: FeedState) -> Self {
        let name = name.clone();
        Self(Part::Further { name, group, state })
    }
}

impl Thunk for GroupAdvance {
    const NAME: &'static str = Advance::NAME;
    const VERSION: u32 = 2;
    type Output = GroupAdvanced;

    fn footprint(&self) -> Footprint {
        let (name, group) = match &self.0 {
            Part::First(advance) => (&advance.name, 1),
            Part::Further { name, group, .. } => (name, *group),
        };
        Footprint::new().write_all([name.key(Kind::Order, group), name.states_key_in(group)])
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<GroupAdvanced, Abort> {
        match &self.0 {
            Part::First(advance) => decide(advance, evaluation),
            Part::Further { name, group, state } => follow(name, *group, *state, evaluation).map(|()| GroupAdvanced {
                advanced: Advanced::Done,
                further: Vec::new(),
            }),
        }
    }
}

fn decide(advance: &Advance, evaluation: &mut Evaluation<'_>) -> Result<GroupAdvanced, Abort> {
    let name = &advance.name;
    let states = States::read(name, 1, evaluation)?;
    // The other groups tell the later of two states by its time, and two records can share one.
    let now = evaluation.now().hlc;
    let renewed = states.own().map_or(now, |stored| stored.renewed.next().max(now));
    let state = match advance.after(states.own(), renewed, evaluation) {
        Ok(state) => state,
        Err(advanced) => {
            let further = Vec::new();
            return Ok(GroupAdvanced { advanced, further });
        }
    };
    evaluation.put(&name.states_key(), states.with(state)?)?;
    give_order(name, 1, state, advance.order(), evaluation)?;
    Ok(GroupAdvanced {
        advanced: Advanced::Done,
        further: Vec::from_iter((2..=state.groups).map(|group| GroupAdvance::further(name, group, state))),
    })
}

fn follow(name: &FeedName, group: u8, state: FeedState, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
    let states = States::read(name, group, evaluation)?;
    let order_key = name.key(Kind::Order, group);
    let is_further_group = group > 1 && evaluation.owner(&order_key) == Some(GroupId::new(group.into()));
    if !is_further_group || state.renewed > evaluation.now().hlc.plus(AHEAD_MAX) {
        return Err(Abort::Malformed(
            "the first group has given no such order to a feed".to_owned(),
        ));
    }
    // The copy bounds the number of feeds for which this group writes markers.
    if states.own().is_none_or(|own| own.renewed < state.renewed) {
        evaluation.put(&name.states_key_in(group), states.with(state)?)?;
    }
    give_order(name, group, state, TrackerOrder::Follow, evaluation)
}
