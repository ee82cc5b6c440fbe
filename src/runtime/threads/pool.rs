//! The queue of the threads that make dry runs and run query functions.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use crate::runtime::mail::calls::Caller;
use crate::thunk::Registry;
use plimsoll_core::internal::engine::Question;

#[derive(Default)]
pub(super) struct Pool {
    state: Mutex<State>,
    filled: Condvar,
}

#[derive(Default)]
struct State {
    registry: Arc<Registry>,
    waiting: VecDeque<Question<Caller>>,
    has_ended: bool,
}

impl Pool {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn ask(&self, question: Question<Caller>) {
        match question {
            Question::Load(registry) => self.state().registry = registry,
            question => self.state().waiting.push_back(question),
        }
        self.filled.notify_one();
    }

    /// The questions for one thread, each behind the code that it needs.
    pub(super) fn questions(self: Arc<Self>) -> impl Iterator<Item = Question<Caller>> {
        let next = move || {
            let state = self
                .filled
                .wait_while(self.state(), |state| state.waiting.is_empty() && !state.has_ended);
            let mut state = state.unwrap_or_else(PoisonError::into_inner);
            Some([Question::Load(Arc::clone(&state.registry)), state.waiting.pop_front()?])
        };
        std::iter::from_fn(next).flatten()
    }

    pub(super) fn end(&self) {
        *self.state() = State {
            has_ended: true,
            ..State::default()
        };
        self.filled.notify_all();
    }
}
