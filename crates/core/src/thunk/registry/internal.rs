//! Internal thunks, which only other thunks, jobs and actions may call.
//!
//! Admission refuses them, and evaluation does not, so marking a thunk changes no logged record.
//! The runs of jobs bypass admission, and a nested call is no record.

use super::Registry;
use crate::transaction::ThunkId;

#[doc(hidden)]
impl Registry {
    #[inline]
    pub fn is_internal(&self, thunk: &ThunkId) -> bool {
        self.has_internal && self.find(thunk).is_some_and(|code| code.is_internal)
    }

    /// Keeps clients from calling a registered thunk.
    pub(crate) fn make_internal(&mut self, thunk: &ThunkId) {
        self.thunks.get_mut(thunk).expect("it is registered").is_internal = true;
        self.has_internal = true;
    }
}
