//! The fields of a call's arguments that its receiver has ignored. The call takes them along,
//! because another build may admit it. Tests: `http/tests/arguments/`.

use std::collections::BTreeSet;

pub use crate::codec::value::probe::PathStep;
use crate::codec::value::probe::has_field;
use crate::encoding::{Decode, Encode};
use crate::thunk::Registry;
use crate::transaction::ThunkId;

/// How many paths are checked, and how many characters of a name in them are kept.
const PATHS_MAX: usize = 256;
const NAME_CHARACTERS_MAX: usize = 128;

/// The fields that were ignored, apart from nulls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Ignored {
    thunk: ThunkId,
    /// Whether the caller has named no version, and so means the latest.
    means_latest: bool,
    paths: BTreeSet<Vec<PathStep>>,
}

impl PathStep {
    /// The step to a field or variant.
    pub fn named(name: &str) -> Self {
        Self::Name(name.chars().take(NAME_CHARACTERS_MAX).collect())
    }
}

impl Ignored {
    /// No fields yet, of a call of this thunk or query.
    pub fn new(thunk: ThunkId, means_latest: bool) -> Self {
        Self {
            thunk,
            means_latest,
            paths: BTreeSet::new(),
        }
    }

    /// Notes a field.
    pub fn add(&mut self, path: impl FnOnce() -> Vec<PathStep>) {
        if self.paths.len() <= PATHS_MAX {
            self.paths.insert(path());
        }
    }

    /// Whether no field was ignored.
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// The fields as a list for a sentence.
    pub fn listed(&self) -> String {
        listed(self.paths.iter())
    }

    /// Checks that this build would have ignored the fields too. `has_same_type` says that its
    /// arguments are known to be of the receiver's type.
    ///
    /// # Errors
    ///
    /// The reason for a refusal, which names the fields that this build has or may have.
    pub fn check(&self, registry: &Registry, has_same_type: bool) -> Result<(), String> {
        let versions = registry
            .ids()
            .filter(|id| self.means_latest && id.name == self.thunk.name);
        let meant = versions.max().unwrap_or(&self.thunk);
        let is_registered = registry.contains(meant) || registry.is_query(meant);
        if !is_registered || has_same_type && *meant == self.thunk {
            return Ok(());
        }
        let may_have = |path: &&Vec<PathStep>| {
            has_field(path, |probe| {
                drop(registry.arguments_from(meant, &mut <dyn erased_serde::Deserializer<'_>>::erase(probe)));
            }) != Some(false)
        };
        let fields = match self.paths.len() > PATHS_MAX {
            true => format!("more than {PATHS_MAX} fields"),
            false => listed(self.paths.iter().filter(may_have)),
        };
        match fields.is_empty() {
            true => Ok(()),
            false => Err(format!(
                "the program that received this call of {} is of another build, and would drop {fields} from its \
                 arguments; send it to a node of the active build",
                meant.name
            )),
        }
    }
}

fn listed<'a>(paths: impl Iterator<Item = &'a Vec<PathStep>>) -> String {
    let step = |step: &PathStep| match step {
        PathStep::Name(name) => name.clone(),
        PathStep::Position(position) => position.to_string(),
        PathStep::Each => "*".to_owned(),
    };
    let path = |path: &Vec<PathStep>| format!("`{}`", Vec::from_iter(path.iter().map(step)).join("."));
    Vec::from_iter(paths.map(path)).join(", ")
}
