//! What a node does with what comes in: frames go to its replica, and requests are answered.
//!
//! This runs on the event loop. A request that only the replica answers is passed on at once, with
//! the duty to answer it, so transactions and reads need no task of their own.

mod testified;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use plimsoll_core::capture::CaptureRequest;
use plimsoll_core::groups::steering::late_rules;
use plimsoll_core::record::Submitted;
use plimsoll_core::thunk::build::Active;
use plimsoll_core::thunk::query::query_call;
use plimsoll_engine::client::interest::{Interest, Poll};
use plimsoll_engine::engine::restores::{Marking, marking, may_restore};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::serving::Served;
use super::shares::{Client, Door, Shares};
use crate::blocking;
use crate::net::{AnswerBytes, Caller, Duty, Endpoint, Later, Protocol, Service, weight};
use crate::runtime::mail::calls::Origin;
use crate::runtime::mail::calls::{Calls, NotTaken, Respond};
use crate::runtime::mail::inbox::Event;
use crate::runtime::remote::allowed::{
    ADMINISTRATION, check, check_confined, check_found, check_restore, check_transaction, confined, may_lease, may_read,
};
use crate::runtime::remote::captures;
use crate::runtime::remote::codec::{complete_call, decode_request, encode_response};
use crate::runtime::remote::status::{NodeStatus, StatusQuery, StatusSource};
use crate::runtime::remote::wire::{Answered, ArgumentForm, CallOrigin, CallRequest, Purpose, RelayedClient};
use crate::runtime::remote::wire::{Request, Response, Written, admit, unknown_query};
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::role::{self, Scope};
use plimsoll_core::table::Definition;
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::{Hlc, Now};
use plimsoll_core::transaction::Transaction;
use plimsoll_engine::engine::{Answer, Call, Callee, Intent, NotLetIn, Ticket};
use plimsoll_engine::executor::Changes;
use plimsoll_engine::replica::Genesis;
use plimsoll_protocol::message::Message;
use plimsoll_protocol::{ReadMode, Refusal, Reply};
use testified::Testified;

/// How long a client waits here for changes of a range, or for other silent nodes, before the
/// answer is that there are none. The client itself waits longer before it gives up on the node.
const CHANGES_PATIENCE: Duration = Duration::from_secs(4);

/// Larger arguments are admitted, and larger answers encoded, on another thread than the loop's.
const LOOP_BYTES_MAX: usize = 16 << 10;

/// A transaction as a client sends it.
type Sent = (TransactionId, Submitted);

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
    Service::for_batches(take, move |caller, protocol| {
        let session = Session::new(Arc::clone(&served), shares.of(&caller), protocol, (caller, false));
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
    protocol: Protocol,
    caller: Caller,
    /// The name that its records get: that of the client, also of one for which a member relays.
    name: Option<role::ClientName>,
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

fn encoded(protocol: Protocol, Answered { response, held }: Answered) -> AnswerBytes {
    match held.bytes() {
        0 => encode_response(protocol, response).into(),
        _ => AnswerBytes::holding(encode_response(protocol, response), held),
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
    fn new(
        served: Arc<Served>,
        client: Arc<Client>,
        protocol: Protocol,
        (caller, is_relayed): (Caller, bool),
    ) -> Arc<Self> {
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
        let respond: Respond = Arc::new(move |answer| encoded(protocol, answer.into()));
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
            protocol,
            name: caller.client().map(|client| client.name.clone()),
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
            protocol: self.protocol,
            caller: self.caller.clone(),
            name: self.name.clone(),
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
        let mut request = match decode_request(self.protocol, &self.caller, &bytes) {
            Ok(request) => request,
            Err(error) => {
                self.respond(duty, Response::Malformed(error));
                return None;
            }
        };
        match request.snapshot_mut().and_then(|(_, quorum)| *quorum) {
            Some(attempt) => self.take_testified(arrival, request, attempt, duty),
            None => self.take_request(arrival, request, duty),
        }
    }

    #[inline]
    fn take_request(self: &Arc<Self>, arrival: &Arrival, mut request: Request, duty: Duty) -> Option<Later> {
        if let Request::Call(call) = &mut request
            && !matches!(call.origin, CallOrigin::Direct)
            && self.is_of_member()
        {
            // The member has checked the role of its own caller.
            let Some(session) = self.relayed(std::mem::replace(&mut call.origin, CallOrigin::Direct)) else {
                self.respond(duty, Response::Stopped);
                return None;
            };
            return session.dispatch(arrival, request, duty);
        }
        if let Some(response) = self.rejection(&request) {
            self.respond(duty, response);
            return None;
        }
        self.dispatch(arrival, request, duty)
    }

    fn is_of_member(&self) -> bool {
        matches!(&self.caller, Caller::Node(peer) if self.served.code.rollout().members.contains_key(peer))
    }

    /// The session for a call that the member of this one relays. Its clients share its allowance.
    fn relayed(&self, origin: CallOrigin) -> Option<Arc<Self>> {
        let (client, name) = match origin {
            CallOrigin::Relayed { client } => (client.map(|client| *client), None),
            CallOrigin::RelayedFor(name) => (None, Some(*name)),
            CallOrigin::Direct => (None, None),
        };
        let caller = match client {
            Some(RelayedClient { name, keys, thunks }) => Caller::Writer(role::Client {
                name: name.parse().ok()?,
                scope: Scope { keys, thunks },
            }),
            None => self.caller.clone(),
        };
        let mut session = Self::new(
            Arc::clone(&self.served),
            Arc::clone(&self.client),
            self.protocol,
            (caller, true),
        );
        if name.is_some() {
            Arc::get_mut(&mut session).expect("it is new").name = name;
        }
        Some(session)
    }

    #[inline]
    fn dispatch(self: &Arc<Self>, arrival: &Arrival, request: Request, duty: Duty) -> Option<Later> {
        let call = match request {
            Request::Call(call) => return self.take_call(arrival, call, duty),
            Request::Read { mode, query, .. } => Call::Read { mode, query },
            Request::Status(id) => return Some(Box::pin(Arc::clone(self).look_up(id, duty))),
            Request::Written(poll) => return Some(Arc::clone(self).tell_written(poll, duty)),
            Request::Testimony => {
                self.respond(duty, Response::Testimony(self.served.replica.testimony()));
                return None;
            }
            Request::Trace(id) => Call::Trace(id),
            Request::AnnounceWatch => Call::AnnounceWatch,
            other => return Some(Box::pin(Arc::clone(self).answer_later(other, duty))),
        };
        self.forward(call, duty, &self.respond);
        None
    }

    fn take_call(self: &Arc<Self>, arrival: &Arrival, mut call: CallRequest, duty: Duty) -> Option<Later> {
        complete_call(self.protocol, &mut call, &arrival.registry);
        if let Err(response) = self.translate(arrival, &mut call) {
            self.respond(duty, *response);
            return None;
        }
        // The call keeps the list of the fields that it has lost, since this node may relay it.
        let ignoring = call.ignored.map(|ignored| {
            let calls = self.calls.clone().ignoring(Some(ignored.into()));
            Arc::new(self.for_one(calls))
        });
        let session = ignoring.as_ref().unwrap_or(self);
        let sent = (call.id, call.submitted);
        match call.purpose {
            Purpose::Submit { partition } => session.enter(arrival, sent, partition, duty),
            Purpose::DryRun { callee, mode, .. } => {
                Some(Box::pin(Arc::clone(session).dry_run(mode, callee, sent, duty)))
            }
        }
    }

    /// Gives the arguments the form that they have in this build. Arguments that cannot be read
    /// stay as they are, and admission reports them.
    fn translate(&self, arrival: &Arrival, call: &mut CallRequest) -> Result<(), Box<Response>> {
        let registry = &arrival.registry;
        let Submitted { thunk, arguments, .. } = &call.submitted;
        let translated = match call.form {
            ArgumentForm::Unspecified => arrival
                .active
                .as_ref()
                .and_then(|active| registry.arranged(thunk, arguments, active)),
            ArgumentForm::Named => registry.by_position(thunk, arguments),
            ArgumentForm::Positional { signature } => {
                if registry.signature(thunk).is_some_and(|own| own != Some(signature)) {
                    return Err(Response::OtherSignature.into());
                }
                None
            }
        };
        if let Some(arguments) = translated {
            call.submitted.arguments = arguments;
        }

        let has_same_type = matches!(call.form, ArgumentForm::Positional { .. });
        if let Some(ignored) = &call.ignored
            && let Err(reason) = ignored.check(&arrival.registry, has_same_type)
        {
            // The call has lost a field that this build has.
            let node = self.calls.node;
            return Err(self.refused(Refusal::NotAdmitted { node, reason }).into());
        }
        Ok(())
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
        duty.answer(encoded(self.protocol, response.into()));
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
        let (_, call) = &sent;
        let intent = (call.bytes() <= LOOP_BYTES_MAX).then(|| Intent::of(call));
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
    async fn check_marks(&self, (_, call): Sent) -> Result<(), Refusal> {
        if !matches!(self.caller, Caller::Writer(_)) || !may_restore(&Intent::of(&call)) {
            return Ok(());
        }
        match by_size(call.bytes(), move || marking(&call.thunk, &call.arguments)).await {
            None | Some(Marking::Guarded) => Ok(()),
            _ => Box::pin(check_restore(&self.caller, &self.calls)).await,
        }
    }

    async fn enter_later(self: Arc<Self>, sent: Sent, partition: Option<u64>, duty: Duty) {
        if let Err(refusal) = self.check_marks(sent.clone()).await {
            return self.respond(duty, self.refused(refusal));
        }
        let (id, call) = &sent;
        match self
            .client
            .enter(
                &self.calls,
                (*id, call),
                &self.served.code.current(),
                self.served.clocks,
            )
            .await
        {
            Door::Open(ticket) => {
                let bytes = call.bytes();
                by_size(bytes, move || {
                    self.submit(&self.served.code.current(), (sent, ticket), partition, duty)
                })
                .await;
            }
            Door::Settled(settlement, permit) => {
                let response = Response::Reply(Reply::Settled(settlement));
                duty.answer(encoded(self.protocol, response.into()).with(permit));
            }
            Door::Refused(refusal) => self.respond(duty, self.refused(refusal)),
        }
    }

    fn submit(&self, registry: &Registry, ((id, call), ticket): (Sent, Ticket), partition: Option<u64>, duty: Duty) {
        let (call, respond) = match confined(&self.caller, &call) {
            Some(confined) => (confined, &self.respond_confined),
            None => (call, &self.respond),
        };
        match self.admit(registry, (id, call)) {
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
    fn admit(&self, registry: &Registry, (id, call): Sent) -> Result<Transaction, Refusal> {
        let node = self.served.neighbours.own();
        let mut transaction = admit(registry, id, call).map_err(|reason| Refusal::NotAdmitted { node, reason })?;
        transaction.header.caller.clone_from(&self.name);
        check_transaction(&self.caller, &transaction).map(|()| transaction)
    }

    /// The same for the call of a query function.
    fn admit_query(&self, registry: &Registry, (_, call): Sent) -> Result<Transaction, Refusal> {
        if !registry.is_query(&call.thunk) {
            return Err(Refusal::NotAdmitted {
                node: self.calls.node,
                reason: unknown_query(&call.thunk),
            });
        }
        let query = query_call(call.thunk, call.arguments);
        check_transaction(&self.caller, &query).map(|()| query)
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
            let Some(Answer::Changes(found, held)) = answer else {
                return self.respond(duty, Response::Written(Written::Unknown));
            };
            let response = Response::Written(found.map_or_else(Written::Failed, |changes| self.visible(changes)));
            duty.answer(encoded(self.protocol, Answered { response, held }));
        })
    }

    /// The written keys that the caller may read.
    fn visible(&self, mut changes: Changes) -> Written {
        // An answer that ends within a large transaction names the key at which it ends.
        if changes
            .upto
            .key
            .as_ref()
            .is_some_and(|key| !may_read(&self.caller, key))
        {
            return Written::Withheld;
        }
        changes.changes.retain(|change| may_read(&self.caller, &change.key));
        let active = self.served.code.active();
        Written::Keys { changes, active }
    }

    /// Answers what is known of a transaction, once the client has taken earlier outcomes.
    async fn look_up(self: Arc<Self>, id: TransactionId, duty: Duty) {
        let permit = Arc::clone(&self.client.outcomes).acquire_owned().await;
        let answered = answered(self.calls.send(Call::Status(id))).await;
        duty.answer(encoded(self.protocol, answered).with(permit));
    }

    async fn answer_later(self: Arc<Self>, request: Request, duty: Duty) {
        let (genesis, _) = self.served.started.get().expect("the request was taken");
        let answered = self.answer(genesis, request).await;
        self.send_answer(answered, duty).await;
    }

    async fn dry_run(self: Arc<Self>, mode: ReadMode, callee: Callee, sent: Sent, duty: Duty) {
        let session = Arc::clone(&self);
        let bytes = sent.1.bytes();
        let admit = move || {
            let registry = session.served.code.current();
            match callee {
                Callee::Thunk => session.admit(&registry, sent),
                Callee::Query => session.admit_query(&registry, sent),
            }
        };
        let transaction = match by_size(bytes, admit).await {
            Ok(transaction) => transaction,
            Err(refusal) => return self.respond(duty, self.refused(refusal)),
        };
        let client = self.caller.client().cloned().map(Arc::new);
        let tried = answered(self.calls.send(Call::DryRun {
            callee,
            mode,
            transaction,
            client,
        }))
        .await;
        if let Response::Tried(Ok((_, found))) = &tried.response
            && let Err(refusal) = check_found(&self.caller, found)
        {
            return self.respond(duty, self.refused(refusal));
        }
        self.send_answer(tried, duty).await;
    }

    /// Renews the lease of a snapshot, and returns whether it has.
    async fn lease(&self, at: Hlc, progress: u64) -> bool {
        let registry = self.served.code.current();
        if !may_lease(&self.caller, registry.tables().map(Definition::name)) {
            return false;
        }
        let now = Duration::from_micros(self.served.clocks.now().monotonic.0);
        match self.client.leases.permit(at, progress, now) {
            Some(permit) => self.served.lease(at, permit).await,
            None => false,
        }
    }

    async fn node_status(&self, query: StatusQuery) -> NodeStatus {
        let served = &self.served;
        let source = StatusSource {
            replica: &served.replica,
            calls: &self.calls,
            code: &served.code,
            process: &served.process,
            uptime: Duration::from_micros(served.clocks.now().monotonic.0),
        };
        let mut status = source.collect(query).await;
        if let Some(replica) = &mut status.replica {
            // A replica knows nothing of the network.
            let endpoint = served.neighbours.endpoint();
            replica.certificate_ends_unix_s = endpoint.map(|endpoint| endpoint.validity().ends_unix_s);
        }
        status
    }

    async fn send_answer(&self, mut answered: Answered, duty: Duty) {
        if let Some(testified) = self.testified {
            answered = testified.complete(answered);
        }
        let protocol = self.protocol;
        by_size(answered.held.bytes(), move || duty.answer(encoded(protocol, answered))).await;
    }

    async fn answer(self: &Arc<Self>, genesis: &Genesis, request: Request) -> Answered {
        let Self {
            served, caller, calls, ..
        } = &**self;
        let neighbours = &served.neighbours;
        match request {
            Request::Call(_)
            | Request::Read { .. }
            | Request::Status(_)
            | Request::Trace(_)
            | Request::AnnounceWatch
            | Request::Testimony
            | Request::Written(_) => {
                unreachable!("it was passed on at once")
            }
            Request::Change(change) => {
                let response = answered(calls.send(Call::Change(change.clone()))).await;
                let (role, name) = (caller.role(), caller.name());
                tracing::info!(target: ADMINISTRATION, %role, name, %change, response = ?response.response, "answered");
                response
            }
            Request::NodeStatus(query) => Response::NodeStatus(Box::new(self.node_status(query).await)).into(),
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
            Request::Acquaintances => Box::pin(served.replica.acquaintances())
                .await
                .map_or(Response::Stopped, Response::Acquaintances)
                .into(),
            Request::Lease(at, progress) => Response::Leased(Box::pin(self.lease(at, progress)).await).into(),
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
            Request::Capture(request) => {
                // A plan asks for thousands of captures, so only the question that leads to them is
                // logged.
                if let CaptureRequest::Find(_) | CaptureRequest::Latest(_) | CaptureRequest::Panics = *request {
                    let (role, name) = (caller.role(), caller.name());
                    tracing::info!(target: ADMINISTRATION, %role, name, ?request, "showing captures");
                }
                let response = captures::answer(calls, &served.replica.panics, *request).await;
                Response::Captured(Box::new(response)).into()
            }
            Request::Scrub => {
                let (role, name) = (caller.role(), caller.name());
                tracing::info!(target: ADMINISTRATION, %role, name, "scrubbing");
                Response::status_with(|status| status.healing = Some(calls.scrub())).into()
            }
            Request::BackedUp(upto) => {
                if let Some(now_ms) = served.replica.clock.unix_millis() {
                    Arc::clone(&served.process).on_backup(upto, now_ms).await;
                }
                Response::status_with(|status| status.process = Some(served.process.status())).into()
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
