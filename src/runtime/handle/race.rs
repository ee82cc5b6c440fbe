//! Runs the [race](plimsoll_engine::client::failover) of a call: sends it where the race says, and
//! waits for answers and for the race's time.

use std::future::{Future, pending, poll_fn};
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use plimsoll_engine::engine::{Answer, Call};
use smallvec::SmallVec;
use tokio::sync::{oneshot, watch};
use tokio::time::sleep_until;

use super::shared::Shared;
use crate::runtime::mail::calls::{Calls, NotTaken};
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Monotonic;
use plimsoll_engine::client::failover::{Failure, Miss, Next, Question, Race, SUSPECT_PATIENCE};
use plimsoll_protocol::{Query, Reply};

/// A call listens for news of silent nodes only once it has waited this long. Most calls end
/// sooner, and no silence is noticed sooner.
const LISTENS_AFTER: Duration = Duration::from_millis(10);

/// The answers that replicas owe, each with the place of its replica.
type Open = SmallVec<(usize, oneshot::Receiver<Answer>), 1>;

/// A race, and the answers that it waits for. Dropping it ends the race.
pub(super) struct Running<'a> {
    shared: &'a Shared,
    race: Race,
    began: Monotonic,
    open: Open,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if self.race.holds_router() {
            self.race.end(&mut self.shared.router());
        }
    }
}

impl<'a> Running<'a> {
    pub(super) fn new(shared: &'a Shared, question: Question) -> Self {
        let now = shared.now();
        Self {
            shared,
            race: Race::new(question, now).probing(),
            began: now,
            open: Open::new(),
        }
    }

    /// See [`Race::prefer`].
    pub(super) fn prefer(&mut self, home: &[NodeId]) {
        self.race.prefer(home);
    }

    /// See [`Race::set_testified`].
    pub(super) fn set_testified(&mut self) {
        self.race.set_testified();
    }

    pub(super) fn race(&self) -> &Race {
        &self.race
    }

    /// Returns the first result. `hand_over` gives the call to a replica, and `take` takes the
    /// result out of an answer that is no refusal.
    pub(super) async fn run<A>(
        &mut self,
        mut hand_over: impl FnMut(&Calls) -> Result<oneshot::Receiver<Answer>, NotTaken>,
        take: impl Fn(&Calls, Answer) -> Result<A, Miss>,
    ) -> Result<A, Failure> {
        let Self {
            shared,
            race,
            open,
            began,
        } = self;
        let (mut now, mut words, mut probe) = (*began, None, None);
        loop {
            let next = race.next(&mut shared.router(), now);
            match next {
                Next::Fail(failure) => return Err(failure),
                Next::Wait => {
                    if let Some((place, mode)) = race.take_probe(now) {
                        let query = Query::default();
                        probe = shared.replicas()[place].send(Call::Read { mode, query }).ok();
                    }
                }
                Next::Ask(place) => match hand_over(&shared.replicas()[place]) {
                    Ok(answer) => open.push((place, answer)),
                    Err(why) => {
                        race.on_miss(&mut shared.router(), (place, Miss::NotTaken(why.refusal())), now);
                        continue;
                    }
                },
            }
            let wake_at = match words.is_none() && shared.own.is_empty() {
                true => race.wake_at().min(now.plus(LISTENS_AFTER)),
                false => race.wake_at(),
            };
            let mut answer = None;
            let answered = tokio::select! {
                biased;
                place = first_answer(open, &mut answer) => Some(place),
                () = sleep_until(shared.instant(wake_at)) => None,
                () = news(&mut words) => None,
                () = has_snapshot(&mut probe) => {
                    race.on_probe_answered(&mut shared.router(), shared.now());
                    None
                }
            };
            now = shared.now();
            let Some(place) = answered else {
                words.get_or_insert_with(|| shared.words.subscribe());
                continue;
            };
            let result = match answer {
                Some(Answer::Reply(Reply::Refused(refusal))) => Err(Miss::Refused(refusal)),
                Some(Answer::Reply(Reply::Unknown(doubt))) => Err(Miss::Unknown(Some(doubt))),
                Some(answer) => take(&shared.replicas()[place], answer),
                None => Err(Miss::Unknown(None)),
            };
            match result {
                Ok(result) => {
                    race.on_result(&mut shared.router(), place, now);
                    return Ok(result);
                }
                Err(miss) => race.on_miss(&mut shared.router(), (place, miss), now),
            }
        }
    }
}

/// Waits for the next answer, and returns its place. The answer goes into `slot`, because it is
/// large and each future would copy it. There is none if the replica has stopped, or the connection
/// to it has broken.
fn first_answer(open: &mut Open, slot: &mut Option<Answer>) -> impl Future<Output = usize> {
    poll_fn(|context| {
        for number in 0..open.len() {
            if let Poll::Ready(answer) = Pin::new(&mut open[number].1).poll(context) {
                *slot = answer.ok();
                return Poll::Ready(open.remove(number).0);
            }
        }
        Poll::Pending
    })
}

/// Ends when a probe is answered. One that is refused counts as unanswered.
async fn has_snapshot(probe: &mut Option<oneshot::Receiver<Answer>>) {
    if let Some(answer) = probe {
        let answer = answer.await;
        *probe = None;
        if let Ok(Answer::Rows(Ok(_), _)) = answer {
            return;
        }
    }
    pending().await
}

/// Ends when the router has news of silence, if the caller listens.
async fn news(words: &mut Option<watch::Receiver<()>>) {
    match words {
        // The sender lives as long as the handle.
        Some(words) => drop(words.changed().await),
        None => pending().await,
    }
}

impl Shared {
    /// Ends when the replica at `place` becomes suspected. If it is suspected already, it ends
    /// after a short time.
    pub(super) async fn falls_silent(&self, place: usize) {
        let (mut words, is_suspect) = (Some(self.words.subscribe()), || self.router().is_suspect(place));
        if is_suspect() {
            return tokio::time::sleep(SUSPECT_PATIENCE).await;
        }
        while !is_suspect() {
            news(&mut words).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::runtime::handle::database::Plimsoll;
    use crate::runtime::handle::shared::Elsewhere;
    use crate::runtime::mail::code::Code;
    use crate::runtime::mail::inbox::inbox;
    use plimsoll_core::id::{NodeId, TransactionId};
    use plimsoll_core::key::Value;
    use plimsoll_core::thunk::{Get, Registry};
    use plimsoll_core::time::{Hlc, Timestamp};
    use plimsoll_core::transaction::{Outcome, Settlement, ThunkId};
    use plimsoll_engine::client;
    use plimsoll_engine::client::failover::Kind;
    use plimsoll_engine::engine::{HeldBytes, Page};
    use plimsoll_protocol::ReadMode;

    /// A database of two replicas. The first one takes every transaction and never answers. Returns
    /// also the ids that each replica was given.
    fn database() -> (Plimsoll, [Arc<Mutex<Vec<TransactionId>>>; 2]) {
        let ids = [(); 2].map(|()| Arc::<Mutex<Vec<TransactionId>>>::default());
        let replicas = ids.iter().zip(1..).map(|(ids, node)| {
            let (handle, mut inbox) = inbox(NodeId::new(node), 100);
            let ids = Arc::clone(ids);
            tokio::spawn(async move {
                let mut unanswered = Vec::new();
                while let Some((caller, call)) = inbox.calls.recv().await {
                    // Anything else is a probe.
                    let Call::Submit { transaction, .. } = call else {
                        let (at, found, end) = (Hlc::ZERO, Default::default(), None);
                        caller.send(Answer::Rows(Ok(Page { at, found, end }), HeldBytes::default()));
                        continue;
                    };
                    ids.lock().unwrap().push(transaction.id);
                    let record = Timestamp {
                        hlc: Hlc::from_bits(1),
                        node: NodeId::new(node),
                    };
                    let settlement = Settlement {
                        record,
                        id: transaction.id,
                        effective: record,
                        outcome: Outcome::Committed(Value::default()),
                    };
                    match node {
                        1 => unanswered.push(caller),
                        _ => caller.send(Answer::Settled(settlement, HeldBytes::default())),
                    }
                }
            });
            handle
        });
        let (code, deadline) = (Code::new(Registry::with_builtins()), Duration::from_secs(3_600));
        let ways = replicas.map(|replica| replica.calls).collect();
        let shared = Shared::elsewhere(ways, code, deadline, Box::new(Elsewhere));
        (Plimsoll::new(shared), ids)
    }

    #[tokio::test]
    async fn a_replica_that_says_nothing_costs_one_wait_and_others_are_asked_from_then_on() {
        let (database, [silent, other]) = database();
        let submit = async |database: &Plimsoll| {
            let arguments = client::arguments(&Get { keys: Vec::new() }).unwrap();
            let id = Plimsoll::new_id();
            let settled = database.submit_encoded(id, ThunkId::of::<Get>(), arguments).await;
            assert_eq!(settled.unwrap().id, id);
        };
        for _ in 0..5 {
            submit(&database).await;
        }
        let ids = |ids: &Mutex<Vec<TransactionId>>| ids.lock().unwrap().clone();
        assert_eq!((ids(&silent).len(), ids(&other).len()), (1, 5));
        assert_eq!(ids(&silent)[0], ids(&other)[0], "it has one effect, under one id");
    }

    #[tokio::test]
    async fn who_waits_for_a_node_that_is_said_to_be_silent_asks_the_next_one_at_once() {
        let (database, [silent, other]) = database();
        let shared = &database.shared;
        let (first, second) = (NodeId::new(1), NodeId::new(2));
        // The first replica is only slow, unless it is said to be silent.
        let ask = async || {
            let transaction = || client::resolve(Plimsoll::new_id(), Plimsoll::new_id());
            let hand_over = |replica: &Calls| replica.submit(None, transaction);
            let mut running = Running::new(shared, database.question(Kind::DryRun(ReadMode::Strict), 0));
            running.run(hand_over, |replica, _| Ok(replica.node)).await.ok()
        };
        let telling = async {
            tokio::time::sleep(3 * LISTENS_AFTER).await;
            shared.on_word(second, &[first]);
        };
        let counts = || [&silent, &other].map(|ids| ids.lock().unwrap().len());
        assert_eq!(tokio::join!(ask(), telling).0, Some(second));
        assert_eq!(counts(), [1, 1]);
        assert_eq!(
            (ask().await, counts()),
            (Some(second), [1, 2]),
            "the silent one is not asked any more"
        );
    }
}
