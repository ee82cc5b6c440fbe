//! What a node does with what comes in: frames go to its replica, and requests are answered.
//!
//! This runs on the event loop. A request that only the replica answers is passed on at once, with
//! the duty to answer it, so transactions and reads need no task of their own.

mod testified;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use plimsoll_core::groups::steering::late_rules;
use plimsoll_core::thunk::build::Active;
use plimsoll_core::thunk::called::Called;
use plimsoll_core::thunk::query::{query_call, query_id};
use plimsoll_engine::client::interest::{Interest, Poll};
use plimsoll_engine::engine::restores::{Marking, marking, may_restore};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::serving::Served;
use super::shares::{Client, Door, Shares};
use crate::blocking;
use crate::net::{AnswerBytes, Caller, Duty, Endpoint, Later, Service, weight};
use crate::runtime::mail::calls::Origin;
use crate::runtime::mail::calls::{Calls, NotTaken, Respond};
use crate::runtime::mail::inbox::Event;
use crate::runtime::remote::allowed::{
    ADMINISTRATION, check, check_confined, check_found, check_restore, check_transaction, confined, may_read,
};
use crate::runtime::remote::wire::{Answered, Request, Response, admit, decode, encode, unknown_query};
use crate::runtime::remote::wire::{RelayedClient, Typed};
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::key::Value;
use plimsoll_core::role::{self, Scope};
use plimsoll_core::thunk::Registry;
use plimsoll_core::thunk::ignored::Ignored;
use plimsoll_core::time::Now;
use plimsoll_core::transaction::{ThunkId, Transaction};
use plimsoll_engine::engine::{Answer, Call, Intent, NotLetIn, Ticket};
use plimsoll_engine::executor::{Changes, SnapshotError};
use plimsoll_engine::replica::Genesis;
use plimsoll_protocol::message::Message;
use plimsoll_protocol::{Refusal, Reply};
use testified::Testified;

/// How long a client waits here for changes of a range, or for other silent nodes, before the
/// answer is that there are none. The client itself waits longer before it gives up on the node.
const CHANGES_PATIENCE: Duration = Duration::from_secs(4);

/// Larger arguments are admitted, and larger answers encoded, on another thread than the loop's.
const LOOP_BYTES_MAX: usize = 16 << 10;

/// A transaction as a client sends it.
type Sent = (TransactionId, ThunkId, Value);

impl Served {
    /// Begins to serve before the replica starts, if the node proposes to found a cluster.
    pub(crate) fn serve_unfounded(self: &Arc<Self>, endpoint: &Endpoint, proposed: Vec<NodeId>) {
        if !self.proposed.get_or_init(|| proposed).is_empty() {
            self.serve(endpoint);
        }
    }

    /// Begins to serve, unless it has begun already.
    pub(crate) fn serve(self: &Arc<Self>, endpoint: &Endpoint) {
        self.serving.call_once(|| endpoint.serve(service(Arc::clone(self))));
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
    Service::for_batches(take, move |caller| {
        let session = Session::new(Arc::clone(&served), shares.of(&caller), (caller, false));
        Box::new(move |batch| {
            let arrival = session.arrival();
            let take = |(bytes, duty)| session.take(&arrival, bytes, duty);
            batch.into_iter().filter_map(take).collect()
        })
    })
}

/// One connection of a client or of another node.
struct Session {
    served: Arc<Served>,
    caller: Caller,
    client: Arc<Client>,
    calls: Calls,
    /// The keys of the client's live queries, and what ends the last question for them.
    interest: Mutex<(Interest, Option<oneshot::Sender<()>>)>,
    respond: Respond,
    /// The same for transactions that are [`confined`].
    respond_confined: Respond,
    /// What to add to the result, if this session stands for one attempt at a quorum read.
    testified: Option<Testified>,
}

/// What the requests of a batch share.
struct Arrival {
    registry: Arc<Registry>,
    now: Now,
    active: Option<Arc<Active>>,
}

fn encoded(Answered { response, held }: Answered) -> AnswerBytes {
    match held.bytes() {
        0 => encode(&response).into(),
        _ => AnswerBytes::holding(encode(&response), held),
    }
}

/// Does work on so many bytes: here if they are few, and otherwise on a thread that may wait.
async fn by_size<T: Send + 'static>(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    match bytes <= LOOP_BYTES_MAX {
        true => work(),
        false => blocking::run(work).await,
    }
}

impl Session {
    fn new(served: Arc<Served>, client: Arc<Client>, (caller, is_relayed): (Caller, bool)) -> Arc<Self> {
        let origin = match caller.client() {
            _ if is_relayed => Origin::Peer,
            Some(client) if client.scope != Scope::default() => Origin::Limited(Arc::new(caller.clone())),
            _ => Origin::Unlimited,
        };
        let calls = served
            .replica
            .calls
            .of_client(Arc::clone(&client.share))
            .of_origin(origin);
        let respond: Respond = Arc::new(|answer| encoded(answer.into()));
        let (counting, limited) = (calls.clone(), caller.clone());
        let kept_to_scope = move |answer| match answer {
            Answer::Settled(settlement, held) => match check_confined(&limited, &settlement) {
                Ok(()) => Answer::Settled(settlement, held),
                Err(refusal) => Answer::Reply(Reply::Refused(counting.refuse(refusal))),
            },
            other => other,
        };
        Arc::new(Self {
            served,
            caller,
            client,
            calls,
            interest: Mutex::default(),
            respond: Arc::clone(&respond),
            respond_confined: Arc::new(move |answer| respond(kept_to_scope(answer))),
            testified: None,
        })
    }

    /// The session for one request whose call has terms of its own.
    fn for_one(&self, calls: Calls) -> Self {
        Self {
            served: Arc::clone(&self.served),
            caller: self.caller.clone(),
            client: Arc::clone(&self.client),
            calls,
            interest: Mutex::default(),
            respond: Arc::clone(&self.respond),
            respond_confined: Arc::clone(&self.respond_confined),
            testified: self.testified,
        }
    }

    fn arrival(&self) -> Arrival {
        Arrival {
            active: self.served.code.rollout().active.clone(),
            registry: self.served.code.current(),
            now: self.served.clocks.now(),
        }
    }

    /// Answers a request or passes it on. Returns the rest of the work if that has to wait.
    fn take(self: &Arc<Self>, arrival: &Arrival, bytes: Bytes, duty: Duty) -> Option<Later> {
        match decode(&bytes) {
            Ok(Request::Testified { read, omits_entries }) => self.take_testified(arrival, &read, omits_entries, duty),
            Ok(request) => self.take_request(arrival, request, duty),
            Err(error) => self.dispatch(arrival, Err(Response::Malformed(error).into()), duty),
        }
    }

    #[inline]
    fn take_request(self: &Arc<Self>, arrival: &Arrival, request: Request, duty: Duty) -> Option<Later> {
        let mut partition = None;
        let (mut request, ignored) = match request {
            Request::Within(call, first) => {
                partition = Some(first);
                (Request::Typed(call), None)
            }
            Request::Ignoring(call, ignored) => (Request::Typed(call), Some(ignored)),
            request => (request, None),
        };
        let relayed = match (&mut request, &self.caller) {
            (Request::Typed(call), Caller::Node(peer)) if self.served.code.rollout().members.contains_key(peer) => self
                .relayed(call.client.take().map(|client| *client))
                .map(Some)
                .ok_or_else(|| Response::Stopped.into()),
            _ => self
                .rejection(&request)
                .map_or(Ok(None), |response| Err(response.into())),
        };
        let session = match relayed {
            Ok(ref relayed) => relayed.as_ref().unwrap_or(self),
            Err(response) => return self.dispatch(arrival, Err(response), duty),
        };
        match ignored {
            None => match session.translated(arrival, request) {
                Ok(Request::Submit { id, thunk, arguments }) => {
                    session.enter(arrival, (id, thunk, arguments), partition, duty)
                }
                request => session.dispatch(arrival, request, duty),
            },
            Some(ignored) => session.take_ignoring(arrival, (request, ignored.into()), duty),
        }
    }

    /// Refuses a call that has lost a field which this build has. Otherwise the call keeps the
    /// list, since this node may relay it.
    fn take_ignoring(
        &self,
        arrival: &Arrival,
        (request, ignored): (Request, Arc<Ignored>),
        duty: Duty,
    ) -> Option<Later> {
        // Translation lets no other signature pass.
        let has_same_type = matches!(&request, Request::Typed(call) if call.signature.is_some());
        let request = self.translated(arrival, request).and_then(|request| {
            let node = self.calls.node;
            match ignored.check(&arrival.registry, has_same_type) {
                Ok(()) => Ok(request),
                Err(reason) => Err(self.refused(Refusal::NotAdmitted { node, reason }).into()),
            }
        });
        let session = Arc::new(self.for_one(self.calls.clone().ignoring(Some(ignored))));
        session.dispatch(arrival, request, duty)
    }

    /// The session for a call that the member of this one relays. Its clients share its allowance.
    fn relayed(&self, client: Option<RelayedClient>) -> Option<Arc<Self>> {
        let caller = match client {
            Some((name, keys, thunks)) => Caller::Writer(role::Client {
                name: name.parse().ok()?,
                scope: Scope { keys, thunks },
            }),
            None => self.caller.clone(),
        };
        Some(Self::new(
            Arc::clone(&self.served),
            Arc::clone(&self.client),
            (caller, true),
        ))
    }

    /// The request with its arguments as this build has them. Admission says if that has failed.
    fn translated(
        &self,
        Arrival { registry, active, .. }: &Arrival,
        mut request: Request,
    ) -> Result<Request, Box<Response>> {
        if let (Request::Submit { thunk, arguments, .. } | Request::DryRun { thunk, arguments, .. }, Some(active)) =
            (&mut request, active)
            && let Some(arranged) = Called(registry, thunk, arguments).arranged(active)
        {
            *arguments = arranged;
        }
        let Request::Typed(call) = request else {
            return Ok(request);
        };

        let Typed {
            dry_run,
            id,
            thunk,
            arguments,
            signature,
            ..
        } = call;
        let called = Called(registry, &thunk, &arguments);
        let arguments = match signature {
            Some(_) if called.signature().is_some_and(|own| own != signature) => {
                return Err(Response::OtherSignature.into());
            }
            Some(_) => arguments,
            None => called.by_position().unwrap_or(arguments),
        };
        Ok(match dry_run {
            Some(mode) => Request::DryRun {
                mode,
                id,
                thunk,
                arguments,
            },
            None => Request::Submit { id, thunk, arguments },
        })
    }

    fn dispatch(
        self: &Arc<Self>,
        arrival: &Arrival,
        request: Result<Request, Box<Response>>,
        duty: Duty,
    ) -> Option<Later> {
        let call = match request {
            Ok(Request::Submit { id, thunk, arguments }) => {
                return self.enter(arrival, (id, thunk, arguments), None, duty);
            }
            Ok(Request::Read { mode, query }) => Call::Read { mode, query },
            Ok(Request::Status(id)) => return Some(Box::pin(Arc::clone(self).look_up(id, duty))),
            Ok(Request::Written(poll)) => return Some(Arc::clone(self).tell_written(poll, duty)),
            Ok(Request::Testimony) => {
                self.respond(duty, Response::Testimony(self.served.replica.testimony()));
                return None;
            }
            Ok(Request::Trace(id)) => Call::Trace(id),
            Ok(Request::Code) => Call::Code,
            Ok(Request::Health) => Call::Health,
            Ok(Request::Groups) => Call::Groups,
            Ok(other) => return Some(Box::pin(Arc::clone(self).answer_later(other, duty))),
            Err(response) => {
                self.respond(duty, *response);
                return None;
            }
        };
        self.forward(call, duty, &self.respond);
        None
    }

    /// The response to a request that the caller may not make, or that comes before the replica has
    /// started.
    fn rejection(&self, request: &Request) -> Option<Response> {
        match (check(&self.caller, request), self.served.started.get(), request) {
            (Err(refusal), ..) => Some(self.refused(refusal)),
            (_, Some(_), _) => None,
            (_, None, Request::Genesis) => Some(Response::Unfounded(
                self.served.proposed.get().cloned().unwrap_or_default(),
            )),
            (_, None, _) => Some(Response::Stopped),
        }
    }

    fn respond(&self, duty: Duty, response: Response) {
        duty.answer(encoded(response.into()));
    }

    fn refused(&self, refusal: Refusal) -> Response {
        Response::Reply(Reply::Refused(self.calls.refuse(refusal)))
    }

    fn forward(&self, call: Call, duty: Duty, respond: &Respond) {
        if let Some((duty, why)) = self.calls.forward(call, duty, respond) {
            self.respond(duty, not_taken(why));
        }
    }

    /// Asks for the admission of a transaction, and submits it.
    fn enter(self: &Arc<Self>, arrival: &Arrival, sent: Sent, partition: Option<u64>, duty: Duty) -> Option<Later> {
        let (_, thunk, arguments) = &sent;
        let intent = (arguments.as_bytes().len() <= LOOP_BYTES_MAX).then(|| Intent::of(thunk, arguments));
        let quick = intent.as_ref().filter(|intent| !may_restore(intent));
        match quick.map(|intent| self.calls.enter(intent, arrival.now)) {
            Some(Ok(ticket)) => self.submit(&arrival.registry, (sent, ticket), partition, duty),
            Some(Err(NotLetIn::Refused(refusal))) => self.respond(duty, self.refused(refusal)),
            Some(Err(NotLetIn::Until(_))) | None => {
                return Some(Box::pin(Arc::clone(self).enter_later(sent, partition, duty)));
            }
        }
        None
    }

    /// Checks whether the caller may set the marks of a restore that this transaction would.
    async fn check_marks(&self, (_, thunk, arguments): Sent) -> Result<(), Refusal> {
        if !matches!(self.caller, Caller::Writer(_)) || !may_restore(&Intent::of(&thunk, &arguments)) {
            return Ok(());
        }
        match by_size(arguments.as_bytes().len(), move || marking(&thunk, &arguments)).await {
            None | Some(Marking::Guarded) => Ok(()),
            _ => Box::pin(check_restore(&self.caller, &self.calls)).await,
        }
    }

    async fn enter_later(self: Arc<Self>, sent: Sent, partition: Option<u64>, duty: Duty) {
        if let Err(refusal) = self.check_marks(sent.clone()).await {
            return self.respond(duty, self.refused(refusal));
        }
        let (id, thunk, arguments) = &sent;
        match self
            .client
            .enter(
                &self.calls,
                (*id, thunk, arguments),
                &self.served.code.current(),
                self.served.clocks,
            )
            .await
        {
            Door::Open(ticket) => {
                let bytes = arguments.as_bytes().len();
                by_size(bytes, move || {
                    self.submit(&self.served.code.current(), (sent, ticket), partition, duty)
                })
                .await;
            }
            Door::Settled(settlement, permit) => {
                let response = Response::Reply(Reply::Settled(settlement));
                duty.answer(encoded(response.into()).with(permit));
            }
            Door::Refused(refusal) => self.respond(duty, self.refused(refusal)),
        }
    }

    fn submit(
        &self,
        registry: &Registry,
        ((id, thunk, arguments), ticket): (Sent, Ticket),
        partition: Option<u64>,
        duty: Duty,
    ) {
        let (arguments, respond) = match confined(&self.caller, &thunk, &arguments) {
            Some(confined) => (confined, &self.respond_confined),
            None => (arguments, &self.respond),
        };
        match self.admit(registry, (id, thunk, arguments)) {
            Ok(transaction) => self.forward(
                Call::Submit {
                    transaction,
                    ticket,
                    partition,
                },
                duty,
                respond,
            ),
            Err(refusal) => {
                // Its place is free before the client hears of it.
                drop(ticket);
                self.respond(duty, self.refused(refusal));
            }
        }
    }

    /// Makes a transaction, if it is valid and lies in the caller's scope.
    fn admit(&self, registry: &Registry, (id, thunk, arguments): Sent) -> Result<Transaction, Refusal> {
        let node = self.served.neighbours.own();
        let transaction =
            admit(registry, id, thunk, arguments).map_err(|reason| Refusal::NotAdmitted { node, reason })?;
        check_transaction(&self.caller, &transaction).map(|()| transaction)
    }

    /// The same for a dry run, which may call a query function.
    fn admit_dry_run(&self, registry: &Registry, (id, thunk, arguments): Sent) -> Result<Transaction, Refusal> {
        if registry.is_query(&thunk) {
            let call = query_call(thunk, arguments);
            check_transaction(&self.caller, &call).map(|()| call)
        } else if thunk == query_id(&thunk.name) && !registry.contains(&thunk) {
            Err(Refusal::NotAdmitted {
                node: self.calls.node,
                reason: unknown_query(&thunk),
            })
        } else {
            self.admit(registry, (id, thunk, arguments))
        }
    }

    /// Answers a poll for live queries. It takes the place of the one before.
    fn tell_written(self: Arc<Self>, poll: Poll, duty: Duty) -> Later {
        let (supersede, superseded) = oneshot::channel();
        let asked = {
            let (interest, last) = &mut *self.interest.lock().unwrap_or_else(PoisonError::into_inner);
            *last = Some(supersede);
            interest
                .take(poll)
                .and_then(|(query, sieve)| self.calls.sifting(sieve).send(Call::Changes(query)).ok())
        };
        Box::pin(async move {
            let answer = tokio::select! {
                answer = async { timeout(CHANGES_PATIENCE, asked?).await.ok()?.ok() } => answer,
                _ = superseded => None,
            };
            let Some(Answer::Changes(mut found, held)) = answer else {
                return self.respond(duty, Response::Written(None));
            };
            if let Ok(found) = &mut found {
                found.changes.retain(|change| may_read(&self.caller, &change.key));
            }
            // An answer that ends within a large transaction names a key. Without one, all queries
            // run again.
            let found =
                found.and_then(
                    |found| match found.upto.key.as_ref().is_none_or(|key| may_read(&self.caller, key)) {
                        true => Ok(found),
                        false => Err(SnapshotError::Collected {
                            at: found.upto.timestamp.hlc,
                            oldest: found.upto.timestamp.hlc,
                        }),
                    },
                );
            let response = Response::Written(Some((found, self.served.code.active())));
            duty.answer(encoded(Answered { response, held }));
        })
    }

    /// Answers what is known of a transaction, once the client has taken earlier outcomes.
    async fn look_up(self: Arc<Self>, id: TransactionId, duty: Duty) {
        let permit = Arc::clone(&self.client.outcomes).acquire_owned().await;
        let answered = answered(self.calls.send(Call::Status(id))).await;
        duty.answer(encoded(answered).with(permit));
    }

    async fn answer_later(self: Arc<Self>, request: Request, duty: Duty) {
        let (genesis, _) = self.served.started.get().expect("the request was taken");
        let mut answered = self.answer(genesis, request).await;
        if let Some(testified) = self.testified {
            answered = testified.complete(answered);
        }
        by_size(answered.held.bytes(), move || duty.answer(encoded(answered))).await;
    }

    async fn answer(self: &Arc<Self>, genesis: &Genesis, request: Request) -> Answered {
        let Self {
            served, caller, calls, ..
        } = &**self;
        let neighbours = &served.neighbours;
        match request {
            Request::Typed(_)
            | Request::Ignoring(..)
            | Request::Within(..)
            | Request::Submit { .. }
            | Request::Read { .. }
            | Request::Status(_)
            | Request::Trace(_)
            | Request::Code
            | Request::Testimony
            | Request::Testified { .. }
            | Request::Written(_)
            | Request::Groups
            | Request::Health => {
                unreachable!("it was passed on at once")
            }
            Request::Change(change) => {
                let response = answered(calls.send(Call::Change(change.clone()))).await;
                let (role, name) = (caller.role(), caller.name());
                tracing::info!(target: ADMINISTRATION, %role, name, %change, response = ?response.response, "answered");
                response
            }
            Request::Inspect => match answered(calls.send(Call::Inspect)).await.response {
                Response::Inspected(mut status) => {
                    let endpoint = neighbours.endpoint();
                    status.certificate_ends_unix_s = endpoint.map(|endpoint| endpoint.validity().ends_unix_s);
                    Response::Inspected(status).into()
                }
                other => other.into(),
            },
            Request::DryRun {
                mode,
                id,
                thunk,
                arguments,
            } => {
                let (session, bytes) = (Arc::clone(self), arguments.as_bytes().len());
                let admit = move || session.admit_dry_run(&session.served.code.current(), (id, thunk, arguments));
                let tried = match by_size(bytes, admit).await {
                    Ok(transaction) => {
                        let client = caller.client().cloned().map(Arc::new);
                        answered(calls.send(Call::DryRun {
                            mode,
                            transaction,
                            client,
                        }))
                        .await
                    }
                    Err(refusal) => self.refused(refusal).into(),
                };
                let found = match &tried.response {
                    Response::Tried(Ok((_, found))) => check_found(caller, found),
                    _ => Ok(()),
                };
                found.map_or_else(|refusal| self.refused(refusal).into(), |()| tried)
            }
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
            Request::AdmitsEarlierNodes => match neighbours.endpoint() {
                Some(endpoint) => Response::AdmitsEarlierNodes(endpoint.admits_earlier_nodes()).into(),
                None => Response::Stopped.into(),
            },
            Request::Layout => Response::Layout(served.layout.get().cloned()).into(),
            Request::LateRules => Response::LateRules(late_rules(&served.code.current())).into(),
            Request::Place(rules) => {
                let (role, name) = (caller.role(), caller.name());
                tracing::info!(target: ADMINISTRATION, %role, name, ?rules, "adding rules of placement");
                answered(calls.send(Call::Place(rules))).await
            }
            Request::Resume(groups) => {
                let (role, name) = (caller.role(), caller.name());
                tracing::info!(target: ADMINISTRATION, %role, name, ?groups, "resuming groups");
                answered(calls.send(Call::Resume(groups))).await
            }
            Request::Healing => Response::Healing(calls.healing()).into(),
            Request::Scrub => {
                let (role, name) = (caller.role(), caller.name());
                tracing::info!(target: ADMINISTRATION, %role, name, "scrubbing");
                Response::Healing(calls.scrub()).into()
            }
            Request::Builds => Response::Builds(served.code.rollout().clone()).into(),
            Request::Uptime => Response::Uptime(Duration::from_micros(served.clocks.now().monotonic.0)).into(),
            Request::Figures => Response::Figures(served.code.figures()).into(),
            Request::LongRuns => Response::LongRuns(served.replica.pool.long_runs()).into(),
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
                    // New addresses are written to the disk.
                    let learning = Arc::clone(neighbours);
                    blocking::run(move || learning.learn(theirs)).await;
                }
                Response::Directory(neighbours.directory().clone()).into()
            }
        }
    }
}

fn not_taken(why: NotTaken) -> Response {
    why.refusal()
        .map_or(Response::Stopped, |refusal| Response::Reply(Reply::Refused(refusal)))
}

/// Waits for the answer to a call, if the replica has taken it.
async fn answered(sent: Result<oneshot::Receiver<Answer>, NotTaken>) -> Answered {
    match sent {
        Ok(answer) => answer.await.map_or_else(|_| Response::Lost.into(), Answered::from),
        Err(why) => not_taken(why).into(),
    }
}
