//! What a node does with what comes in: frames go to its replica, and requests are answered.

use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::neighbours::Neighbours;
use super::shares::{Client, Door, Shares};
use crate::driver::{Answer, Budget, Call};
use crate::executor::{Changes, Journal, JournalCursor, JournalPage, WeakJournal};
use crate::id::NodeId;
use crate::net::{AnswerBytes, Caller, Endpoint, Service, weight};
use crate::protocol::message::Message;
use crate::protocol::{Refusal, Reply};
use crate::replica::Genesis;
use crate::runtime::elsewhere::allowed::{
    ADMINISTRATION, check, check_confined, check_found, check_transaction, confined,
};
use crate::runtime::elsewhere::wire::{Answered, Request, Response, admit, decode, encode};
use crate::runtime::mail::calls::{Calls, NotTaken};
use crate::runtime::mail::code::Code;
use crate::runtime::mail::inbox::{Event, ReplicaHandle};
use crate::runtime::process::Process;
use crate::runtime::time::Clocks;
use crate::time::Hlc;

/// How long a client waits here for changes of a range, or for other silent nodes, before the
/// answer is that there are none. The client itself waits longer before it gives up on the node.
const CHANGES_PATIENCE: Duration = Duration::from_secs(4);

/// About how many bytes of journalled results go into one answer.
const RESULTS_BYTES: usize = 1 << 20;

/// Bytes of frames that may wait for a replica, however large its budget.
const FRAMES_BYTES_MAX: usize = 256 << 20;

/// What the endpoint of a node serves.
pub(super) struct Served {
    pub(super) replica: ReplicaHandle,
    pub(super) code: Arc<Code>,
    pub(super) neighbours: Arc<Neighbours>,
    process: Arc<Process>,
    pub(super) clocks: Clocks,
    /// Bytes of frames that may wait for the replica.
    frames_bytes: u32,
    /// Set once the replica has started.
    started: OnceLock<(Genesis, WeakJournal)>,
    /// The first members that the node proposes until then.
    proposed: OnceLock<Vec<NodeId>>,
    serving: Once,
}

impl Served {
    pub(super) fn new(
        replica: ReplicaHandle,
        code: Arc<Code>,
        neighbours: Arc<Neighbours>,
        process: Arc<Process>,
        clocks: Clocks,
        budget: Budget,
    ) -> Arc<Self> {
        Arc::new(Self {
            replica,
            code,
            neighbours,
            process,
            clocks,
            frames_bytes: (2 * budget.in_flight_bytes()).min(FRAMES_BYTES_MAX) as u32,
            started: OnceLock::new(),
            proposed: OnceLock::new(),
            serving: Once::new(),
        })
    }

    pub(super) fn on_started(&self, genesis: Genesis, journal: &Journal) {
        self.started.get_or_init(|| (genesis, journal.downgrade()));
    }

    /// Begins to serve before the replica starts, if the node proposes to found a cluster.
    pub(super) fn serve_unfounded(self: &Arc<Self>, endpoint: &Endpoint, proposed: Vec<NodeId>) {
        if !self.proposed.get_or_init(|| proposed).is_empty() {
            self.serve(endpoint);
        }
    }

    /// Begins to serve, unless it has begun already.
    pub(super) fn serve(self: &Arc<Self>, endpoint: &Endpoint) {
        self.serving.call_once(|| endpoint.serve(service(Arc::clone(self))));
    }

    /// The results in the journal. Only members get them, and none of a replica that has diverged.
    async fn results(&self, caller: &Caller, above: Hlc, from: JournalCursor) -> Option<JournalPage> {
        let Ok(Answer::Inspected(status)) = self.replica.calls.send(Call::Inspect).ok()?.await else {
            return None;
        };
        let is_member = matches!(caller, Caller::Node(node) if status.members.contains(node));
        if !is_member || status.divergence.is_some() {
            return Some(JournalPage::default());
        }
        let journal = self.started.get()?.1.upgrade();
        let reading = tokio::task::spawn_blocking(move || journal.page(above, from, RESULTS_BYTES));
        reading.await.ok()?.ok()
    }
}

fn service(served: Arc<Served>) -> Service {
    let frames = served.replica.inbox.clone();
    let room = Arc::new(Semaphore::new(served.frames_bytes as usize));
    let most = served.frames_bytes;
    // While the replica's thread is held up, peers keep resending their unacknowledged records.
    let take = move |from, messages: Vec<Message>| {
        let bytes = messages.iter().map(weight).sum::<usize>().min(most as usize);
        let held = Arc::clone(&room).try_acquire_many_owned(bytes as u32).ok();
        held.is_some() && frames.try_send(Event::Frame { from, messages, held }).is_ok()
    };
    let shares = Shares::default();
    Service::for_releases(take, move |caller, reads_annex| {
        let client = shares.of(&caller);
        let calls = served.replica.calls.of_client(Arc::clone(&client.share));
        let connection = Arc::new((caller, client, calls, Arc::clone(&served)));
        move |bytes: Vec<u8>| {
            let connection = Arc::clone(&connection);
            async move {
                let (caller, client, calls, served) = &*connection;
                let request = decode(&bytes);
                // The request may wait for long, and holds its own copy of the bytes.
                drop(bytes);
                let Answered { mut response, held } = match request {
                    Ok(request) => match check(caller, &request) {
                        Ok(()) => answer((caller, client), request, calls, served).await,
                        Err(refusal) => Response::Reply(Reply::Refused(calls.refuse(refusal))).into(),
                    },
                    Err(error) => Response::Malformed(error).into(),
                };
                if !reads_annex {
                    response.remove_annexes();
                }
                AnswerBytes::holding(encode(&response), held)
            }
        }
    })
}

async fn answer((caller, client): (&Caller, &Client), request: Request, calls: &Calls, served: &Served) -> Answered {
    let Some((genesis, _)) = served.started.get() else {
        return match request {
            Request::Genesis => Response::Unfounded(served.proposed.get().cloned().unwrap_or_default()).into(),
            _ => Response::Stopped.into(),
        };
    };
    let (registry, neighbours, clocks) = (&*served.code.current(), &served.neighbours, served.clocks);
    let refused = |refusal| Answered::from(Response::Reply(Reply::Refused(calls.refuse(refusal))));
    let not_admitted = |reason| {
        let node = neighbours.own();
        refused(Refusal::NotAdmitted { node, reason })
    };
    match request {
        Request::Submit { id, thunk, arguments } => {
            let ticket = match client.enter(calls, (id, &thunk, &arguments), clocks).await {
                Door::Open(ticket) => ticket,
                Door::Settled(settlement) => return Response::Reply(Reply::Settled(settlement)).into(),
                Door::Refused(refusal) => return refused(refusal),
            };
            let confined = confined(caller, &thunk, &arguments);
            let is_confined = confined.is_some();
            match admit(registry, id, thunk, confined.unwrap_or(arguments)) {
                Ok(transaction) => match check_transaction(caller, &transaction) {
                    Ok(()) => {
                        let ended = answered(calls.submit_with(ticket, transaction)).await;
                        let kept_to_scope = match &ended.response {
                            Response::Reply(Reply::Settled(end)) if is_confined => check_confined(caller, end),
                            _ => Ok(()),
                        };
                        kept_to_scope.map_or_else(refused, |()| ended)
                    }
                    Err(refusal) => refused(refusal),
                },
                Err(reason) => not_admitted(reason),
            }
        }
        Request::Change(change) => {
            let response = answered(calls.send(Call::Change(change.clone()))).await;
            let (role, name) = (caller.role(), caller.name());
            tracing::info!(target: ADMINISTRATION, %role, name, %change, response = ?response.response, "answered");
            response
        }
        Request::Status(id) => answered(calls.send(Call::Status(id))).await,
        Request::Trace(id) => answered(calls.send(Call::Trace(id))).await,
        Request::Inspect => match answered(calls.send(Call::Inspect)).await.response {
            Response::Inspected(mut status) => {
                let endpoint = neighbours.endpoint();
                status.certificate_ends_unix_s = endpoint.map(|endpoint| endpoint.validity().ends_unix_s);
                Response::Inspected(status).into()
            }
            other => other.into(),
        },
        Request::Read { mode, query } => answered(calls.send(Call::Read { mode, query })).await,
        Request::DryRun {
            mode,
            id,
            thunk,
            arguments,
        } => match admit(registry, id, thunk, arguments) {
            Ok(transaction) => match check_transaction(caller, &transaction) {
                Ok(()) => {
                    let tried = answered(calls.send(Call::DryRun { mode, transaction })).await;
                    let found = match &tried.response {
                        Response::Tried(Ok((_, found))) => check_found(caller, found),
                        _ => Ok(()),
                    };
                    found.map_or_else(refused, |()| tried)
                }
                Err(refusal) => refused(refusal),
            },
            Err(reason) => not_admitted(reason),
        },
        Request::Changes(query) => {
            // The caller may be gone, and changes may never come. So no place is kept for ever.
            let upto = query.after.clone();
            let asked = answered(calls.send(Call::Changes(query)));
            let answer = timeout(CHANGES_PATIENCE, asked).await;
            answer.unwrap_or_else(|_| Response::Changes(Ok(Changes::none(upto))).into())
        }
        Request::Silent(known) => {
            let asked = answered(calls.send(Call::Silent(known.clone())));
            let answer = timeout(CHANGES_PATIENCE, asked).await;
            answer.unwrap_or_else(|_| Response::Silent(known).into())
        }
        Request::Genesis => Response::Genesis(genesis.id, genesis.first.members.clone()).into(),
        Request::Code => answered(calls.send(Call::Code)).await,
        Request::Health => answered(calls.send(Call::Health)).await,
        Request::Process => Response::Process(served.process.status()).into(),
        Request::BackedUp(upto) => {
            if let Some(now_ms) = served.replica.clock.unix_millis() {
                Arc::clone(&served.process).on_backup(upto, now_ms).await;
            }
            Response::Process(served.process.status()).into()
        }
        Request::Results(above, from) => Box::pin(served.results(caller, above, from))
            .await
            .map_or(Response::Stopped, Response::Results)
            .into(),
        Request::Directory(theirs) => {
            // Clients get the directory, but what they say is not believed.
            if let Caller::Node(_) = caller {
                neighbours.learn(theirs);
            }
            Response::Directory(neighbours.directory().clone()).into()
        }
    }
}

/// Waits for the answer to a call, if the replica has taken it.
async fn answered(sent: Result<oneshot::Receiver<Answer>, NotTaken>) -> Answered {
    match sent {
        Ok(answer) => answer.await.map_or_else(|_| Response::Lost.into(), Answered::from),
        Err(NotTaken::Refused(refusal)) => Response::Reply(Reply::Refused(refusal)).into(),
        Err(NotTaken::Stopped) => Response::Stopped.into(),
    }
}
