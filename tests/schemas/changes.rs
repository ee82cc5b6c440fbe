//! The first type of a row's body, and the edits of it.

use std::hash::{BuildHasher, RandomState};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// What the model knows of a row.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Facts {
    pub(crate) name: String,
    pub(crate) seconds: u64,
    pub(crate) level: Option<u32>,
    pub(crate) city: Option<String>,
    pub(crate) is_gold: bool,
}

/// What must come of deploying a type over rows of the first one.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Expect {
    /// It works, and can be rolled back.
    TwoWay,
    /// It works.
    OneWay,
    /// It works or is refused.
    Either,
    Refused,
}

pub(crate) trait Body: Default + Serialize + DeserializeOwned + 'static {
    /// Overwrites those facts that the type knows.
    fn tell(&self, facts: &mut Facts);
    fn set(&mut self, facts: &Facts);

    fn facts(&self) -> Facts {
        let mut facts = Facts::default();
        self.tell(&mut facts);
        facts
    }

    fn of(facts: &Facts) -> Self {
        let mut body = Self::default();
        body.set(facts);
        body
    }
}

#[derive(Default, Serialize, Deserialize)]
enum Plan {
    #[default]
    Free,
    #[serde(other)]
    Unknown,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
enum LaterPlan {
    Gold,
    #[default]
    Free,
    #[serde(other)]
    Unknown,
}

/// Each type with its fields, the field and unit of its time, and the field of its level.
macro_rules! bodies {
    ($($body:ident $fields:tt $time:ident * $unit:literal $(, $level:ident)?;)*) => {$(
        #[derive(Default, Serialize, Deserialize)]
        pub(crate) struct $body $fields

        impl Body for $body {
            fn tell(&self, facts: &mut Facts) {
                (facts.name, facts.seconds) = (self.name.clone(), u64::from(self.$time) / $unit);
                $(facts.level = self.$level;)?
            }

            fn set(&mut self, facts: &Facts) {
                (self.name, self.$time) = (facts.name.clone(), (facts.seconds * $unit) as _);
                $(self.$level = facts.level;)?
            }
        }
    )*};
}

bodies! {
    First { name: String, time: u32, level: Option<u32>, plan: Plan } time * 1, level;
    Widened { plan: Plan, level: Option<u32>, time: u64, name: String } time * 1, level;
    Renamed { name: String, time: u32, #[serde(alias = "level")] rank: Option<u32>, plan: Plan } time * 1, rank;
    Converted { name: String, #[serde(default)] millis: u64, level: Option<u32>, plan: Plan } millis * 1_000, level;
    Rescaled { name: String, time: u64, level: Option<u32>, plan: Plan } time * 1_000, level;
    Alike { name: String, time: u32, level: Option<u32>, plan: Plan } time * 1_000, level;
    Removed { name: String, time: u32, plan: Plan } time * 1;
    Narrowed { name: String, time: u8, level: Option<u32>, plan: Plan } time * 1, level;
    Misnamed { name: String, time: u32, rank: Option<u32>, plan: Plan } time * 1, rank;
    Random { name: String, time: u32, level: Option<u32>, plan: Plan, #[serde(default = "token")] token: u64 } time * 1, level;
}

/// Its name is an enum, whose variants the first type reads as texts.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Enumerated {
    name: Name,
    time: u32,
    level: Option<u32>,
    plan: Plan,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
enum Name {
    #[default]
    Ann,
    Bob,
    Cid,
    Dan,
    Eve,
}

impl Name {
    fn text(self) -> String {
        format!("n{}", self as u8)
    }
}

impl Body for Enumerated {
    fn tell(&self, facts: &mut Facts) {
        (facts.name, facts.seconds, facts.level) = (self.name.text(), self.time.into(), self.level);
    }

    /// A second conversion makes `Ann` of every name.
    fn set(&mut self, facts: &Facts) {
        let mut names = [Name::Bob, Name::Cid, Name::Dan, Name::Eve].into_iter();
        self.name = names.find(|name| name.text() == facts.name).unwrap_or_default();
        (self.time, self.level) = (facts.seconds as u32, facts.level);
    }
}

fn token() -> u64 {
    RandomState::new().hash_one(0)
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Added {
    name: String,
    city: Option<String>,
    time: u32,
    level: Option<u32>,
    plan: LaterPlan,
}

impl Body for Added {
    fn tell(&self, facts: &mut Facts) {
        *facts = Facts {
            name: self.name.clone(),
            seconds: self.time.into(),
            level: self.level,
            city: self.city.clone(),
            is_gold: self.plan == LaterPlan::Gold,
        };
    }

    fn set(&mut self, facts: &Facts) {
        *self = Self {
            name: facts.name.clone(),
            city: facts.city.clone(),
            time: facts.seconds as u32,
            level: facts.level,
            plan: if facts.is_gold {
                LaterPlan::Gold
            } else {
                LaterPlan::Free
            },
        };
    }
}
