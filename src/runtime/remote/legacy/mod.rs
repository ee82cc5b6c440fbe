//! The requests and responses of 0.5.0, for connections with the protocol version of that release.
//!
//! A node converts the requests of such a caller to today's, and its responses back. A client does
//! the reverse at such a node. The variants keep their order, which is their encoding.

mod queries;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use tokio::time::timeout_at;

use self::queries::OldDryRun;
use super::directory::Directory;
use super::status::{NodeStatus, Part, ReplicaError, StatusQuery};
use super::wire::{
    ArgumentForm, CallOrigin, CallRequest, ExchangeError, Found, Purpose, QuorumAttempt, RelayedClient, Request,
    Response, Written, decode, encode,
};
use crate::net::{Caller, RequestError};
use crate::runtime::process::ProcessStatus;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::groups::Rule;
use plimsoll_core::id::{GenesisId, GroupId, NodeId, TransactionId};
use plimsoll_core::key::Value;
use plimsoll_core::record::Submitted;
use plimsoll_core::record::legacy::{unwrap, wrap};
use plimsoll_core::thunk::build::Build;
use plimsoll_core::thunk::ignored::Ignored;
use plimsoll_core::thunk::meter::Figures;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::ThunkId;
use plimsoll_engine::client::interest::Poll;
use plimsoll_engine::engine::legacy::announcement;
use plimsoll_engine::engine::{
    Callee, CodeStatus, GroupLoad, HealingStatus, Health, LongRun, Page, ReplicaStatus, Rollout,
};
use plimsoll_engine::executor::{Changes, ChangesQuery, JournalCursor, JournalPage, SnapshotError, Status};
use plimsoll_protocol::node::witness::Testimony;
use plimsoll_protocol::{Change, Query, ReadMode, Refusal, Reply, Trace};

pub(super) use self::queries::identify_callee;

#[derive(Debug, Encode, Decode)]
enum OldRequest {
    Submit(TransactionId, OldInvocation),
    Read(ReadMode, Query),
    Change(Change),
    Status(TransactionId),
    Inspect,
    Directory(Directory),
    DryRun(ReadMode, TransactionId, OldInvocation),
    Changes(ChangesQuery),
    Genesis,
    Silent(Vec<NodeId>),
    Trace(TransactionId),
    Code,
    Results(Hlc, JournalCursor),
    Health,
    Process,
    BackedUp(Hlc),
    Layout,
    Groups,
    Resume([GroupId; 2]),
    Typed(Typed),
    Builds,
    Healing,
    Scrub,
    Testimony,
    Written(Poll),
    Ignoring(Typed, Box<Ignored>),
    Uptime,
    LongRuns,
    /// A transaction with the hash of its partition.
    Within(Typed, u64),
    Figures,
    /// `read` is an encoded read or dry run.
    Testified {
        read: Value,
        omits_entries: bool,
    },
    LateRules,
    Place(Vec<Rule>),
}

/// A call that says in which form its arguments are. A node sends one only to relay it.
#[derive(Debug, Encode, Decode)]
struct Typed {
    /// `None` for a transaction.
    dry_run: Option<ReadMode>,
    id: TransactionId,
    invocation: OldInvocation,
    /// `None` if the arguments have names.
    signature: Option<u64>,
    client: Option<Box<RelayedClient>>,
}

#[derive(Debug, Encode, Decode)]
struct OldInvocation {
    thunk: ThunkId,
    arguments: Value,
}

impl From<OldInvocation> for Submitted {
    fn from(OldInvocation { thunk, arguments }: OldInvocation) -> Self {
        unwrap(thunk, arguments)
    }
}

impl From<&Submitted> for OldInvocation {
    fn from(call: &Submitted) -> Self {
        let (thunk, arguments) = wrap(call);
        Self { thunk, arguments }
    }
}

#[derive(Debug, Encode, Decode)]
enum OldResponse {
    Reply(Reply),
    Rows(Result<Page, SnapshotError>),
    Status(Status),
    Inspected(Box<ReplicaStatus>),
    Directory(Directory),
    Stopped,
    Lost,
    Malformed(String),
    Tried(Result<(Hlc, Option<OldDryRun>), SnapshotError>),
    Changes(Result<Changes, SnapshotError>),
    Genesis(GenesisId, Vec<NodeId>),
    Silent(Vec<NodeId>),
    Traced(Option<Trace>),
    Code(Box<CodeStatus>),
    Results(JournalPage),
    Unfounded(Vec<NodeId>),
    Health(Box<Health>),
    Process(ProcessStatus),
    Layout(Option<Value>),
    Groups(Vec<GroupLoad>),
    OtherSignature,
    Builds(Rollout),
    Healing(HealingStatus),
    Testimony(Option<Testimony>),
    Written(Option<(Result<Changes, SnapshotError>, Option<Build>)>),
    Uptime(Duration),
    LongRuns(Vec<LongRun>),
    Figures(Vec<Figures>),
    Testified(Testimony, OldFound),
    LateRules(Vec<Rule>),
}

#[derive(Debug, Encode, Decode)]
enum OldFound {
    Rows(Page),
    Tried(Hlc, Option<OldDryRun>),
}

/// Decodes the request of a caller of 0.5.0.
pub(super) fn decode_request(caller: &Caller, bytes: &[u8]) -> Result<Request, String> {
    decode::<OldRequest>(bytes)?.upgrade(caller)
}

/// Encodes a response for a caller of 0.5.0.
pub(super) fn encode_response(response: Response) -> Vec<u8> {
    encode(&OldResponse::from(response))
}

/// Decodes the response of a node of 0.5.0. The result of a dry run does not say what has run, so
/// it is read as that of `callee`.
pub(crate) fn decode_response(bytes: &[u8], callee: Callee) -> Result<Response, String> {
    decode::<OldResponse>(bytes).map(|response| response.upgrade(callee))
}

/// Sends a request to a node of 0.5.0 at once, and returns the future of its response.
pub(crate) fn exchange<Answer>(
    request: Request,
    mut send: impl FnMut(Vec<u8>) -> Answer,
) -> BoxFuture<'static, Result<Response, ExchangeError>>
where
    Answer: Future<Output = Result<Bytes, RequestError>> + Send + 'static,
{
    if let Request::NodeStatus(query) = request {
        let ask = |part| Some((part, send(encode(&OldRequest::for_part(part)?))));
        return assemble_status(query, query.parts().filter_map(ask).collect()).boxed();
    }
    let callee = match &request {
        Request::Call(CallRequest {
            purpose: Purpose::DryRun { callee, .. },
            ..
        }) => *callee,
        _ => Callee::Thunk,
    };
    match OldRequest::of(request) {
        Some(request) => response_in(send(encode(&request)), callee).boxed(),
        None => ready(Ok(Response::Malformed("0.5.0 has no such request".to_owned()))).boxed(),
    }
}

async fn response_in(
    answer: impl Future<Output = Result<Bytes, RequestError>>,
    callee: Callee,
) -> Result<Response, ExchangeError> {
    decode_response(&answer.await?, callee).map_err(ExchangeError::InvalidResponse)
}

/// Waits for the response for each part. A node of 0.5.0 waits for its replica without a limit, so
/// the query's timeout is applied here.
async fn assemble_status(
    query: StatusQuery,
    answers: Vec<(Part, impl Future<Output = Result<Bytes, RequestError>>)>,
) -> Result<Response, ExchangeError> {
    let deadline = query.replica_deadline();
    let mut status = Box::<NodeStatus>::default();
    for (part, answer) in answers {
        let is_of_replica = part.call().is_some();
        let response = response_in(answer, Callee::Thunk);
        let response = match deadline {
            Some(deadline) if is_of_replica => timeout_at(deadline, response).await,
            _ => Ok(response.await),
        };
        let Ok(response) = response else {
            status.add_error(ReplicaError::TimedOut);
            continue;
        };
        match response? {
            Response::NodeStatus(more) => *status = merged(*status, *more),
            Response::Reply(Reply::Refused(refusal)) if is_of_replica => {
                status.add_error(ReplicaError::Refused(refusal));
            }
            Response::Stopped if is_of_replica => status.add_error(ReplicaError::Stopped),
            Response::Lost if is_of_replica => status.add_error(ReplicaError::Lost),
            // The node has rejected the request itself.
            other => return Ok(other),
        }
    }
    Ok(Response::NodeStatus(status))
}

fn merged(status: NodeStatus, more: NodeStatus) -> NodeStatus {
    NodeStatus {
        replica: status.replica.or(more.replica),
        health: status.health.or(more.health),
        code: status.code.or(more.code),
        groups: status.groups.or(more.groups),
        process: status.process.or(more.process),
        builds: status.builds.or(more.builds),
        healing: status.healing.or(more.healing),
        uptime: status.uptime.or(more.uptime),
        long_runs: status.long_runs.or(more.long_runs),
        figures: status.figures.or(more.figures),
        panics: status.panics.or(more.panics),
        replica_error: status.replica_error.or(more.replica_error),
    }
}

impl OldRequest {
    fn upgrade(self, caller: &Caller) -> Result<Request, String> {
        let status = |part| Request::NodeStatus(StatusQuery::of(&[part]));
        Ok(match self {
            Self::Submit(id, invocation) => Request::Call(CallRequest::new(id, invocation.into(), purpose_of(None))),
            Self::DryRun(mode, id, invocation) => {
                Request::Call(CallRequest::new(id, invocation.into(), purpose_of(Some(mode))))
            }
            Self::Typed(call) => Request::Call(call.upgrade(caller)),
            Self::Ignoring(call, ignored) => Request::Call(CallRequest {
                ignored: Some(ignored),
                ..call.upgrade(caller)
            }),
            Self::Within(call, hash) => {
                let mut call = call.upgrade(caller);
                if let Purpose::Submit { partition } = &mut call.purpose {
                    *partition = Some(hash);
                }
                Request::Call(call)
            }
            Self::Testified { read, omits_entries } => {
                const NO_READ: &str = "only a read or a dry run comes with a testimony";
                let read: Self = decode(read.as_bytes())?;
                if matches!(read, Self::Testified { .. }) {
                    // Nesting without end would overflow the stack.
                    return Err(NO_READ.to_owned());
                }
                let mut request = read.upgrade(caller)?;
                let (_, quorum) = request.snapshot_mut().ok_or(NO_READ)?;
                *quorum = Some(QuorumAttempt { omits_entries });
                request
            }
            Self::Read(mode, query) => Request::Read {
                mode,
                query,
                quorum: None,
            },

            Self::Inspect => status(Part::Replica),
            Self::Health => status(Part::Health),
            Self::Code => status(Part::Code),
            Self::Groups => status(Part::Groups),
            Self::Process => status(Part::Process),
            Self::Builds => status(Part::Builds),
            Self::Healing => status(Part::Healing),
            Self::Uptime => status(Part::Uptime),
            Self::LongRuns => status(Part::LongRuns),
            Self::Figures => status(Part::Figures),

            Self::Change(change) => Request::Change(change),
            Self::Status(id) => Request::Status(id),
            Self::Directory(directory) => Request::Directory(directory),
            Self::Changes(query) if query == announcement::query() => Request::AnnounceWatch,
            Self::Changes(query) => Request::Changes(query),
            Self::Genesis => Request::Genesis,
            Self::Silent(nodes) => Request::Silent(nodes),
            Self::Trace(id) => Request::Trace(id),
            Self::Results(above, from) => Request::Results(above, from),
            Self::BackedUp(upto) => Request::BackedUp(upto),
            Self::Layout => Request::Layout,
            Self::Resume(groups) => Request::Resume(groups),
            Self::Scrub => Request::Scrub,
            Self::Testimony => Request::Testimony,
            Self::Written(poll) => Request::Written(poll),
            Self::LateRules => Request::LateRules,
            Self::Place(rules) => Request::Place(rules),
        })
    }

    /// Returns `None` if 0.5.0 has no single request for this.
    fn of(request: Request) -> Option<Self> {
        Some(match request {
            Request::NodeStatus(_) | Request::AdmitsEarlierNodes | Request::Acquaintances => return None,
            Request::Capture(_) => return None,
            Request::Lease(..) => return None,
            Request::Call(call) => Self::of_call(call),
            Request::Read { mode, query, quorum } => Self::Read(mode, query).in_attempt(quorum),
            Request::Change(change) => Self::Change(change),
            Request::Status(id) => Self::Status(id),
            Request::Directory(directory) => Self::Directory(directory),
            Request::Changes(query) => Self::Changes(query),
            Request::AnnounceWatch => Self::Changes(announcement::query()),
            Request::Genesis => Self::Genesis,
            Request::Silent(nodes) => Self::Silent(nodes),
            Request::Trace(id) => Self::Trace(id),
            Request::Results(above, from) => Self::Results(above, from),
            Request::BackedUp(upto) => Self::BackedUp(upto),
            Request::Layout => Self::Layout,
            Request::Resume(groups) => Self::Resume(groups),
            Request::Scrub => Self::Scrub,
            Request::Testimony => Self::Testimony,
            Request::Written(poll) => Self::Written(poll),
            Request::LateRules => Self::LateRules,
            Request::Place(rules) => Self::Place(rules),
        })
    }

    /// The partition is only advice, so it is dropped where 0.5.0 has no field for it.
    fn of_call(call: CallRequest) -> Self {
        let id = call.id;
        let invocation = OldInvocation::from(&call.submitted);
        let (dry_run, quorum, partition) = match call.purpose {
            Purpose::Submit { partition } => (None, None, partition),
            // A node of 0.5.0 tells a query by its name.
            Purpose::DryRun { mode, quorum, .. } => (Some(mode), quorum, None),
        };
        let signature = match (call.form, dry_run) {
            (ArgumentForm::Unspecified, None) => return Self::Submit(id, invocation),
            (ArgumentForm::Unspecified, Some(mode)) => return Self::DryRun(mode, id, invocation).in_attempt(quorum),
            (ArgumentForm::Positional { signature }, _) => Some(signature),
            (ArgumentForm::Named, _) => None,
        };
        let client = match call.origin {
            CallOrigin::Direct | CallOrigin::RelayedFor(_) => None,
            CallOrigin::Relayed { client } => client,
        };
        let typed = Typed {
            dry_run,
            id,
            invocation,
            signature,
            client,
        };
        let request = match (call.ignored, partition) {
            (Some(ignored), _) => Self::Ignoring(typed, ignored),
            (None, Some(partition)) => Self::Within(typed, partition),
            (None, None) => Self::Typed(typed),
        };
        request.in_attempt(quorum)
    }

    fn in_attempt(self, quorum: Option<QuorumAttempt>) -> Self {
        match quorum {
            Some(QuorumAttempt { omits_entries }) => Self::Testified {
                read: Value::new(encode(&self)),
                omits_entries,
            },
            None => self,
        }
    }

    /// `None` for a part that 0.5.0 does not have.
    fn for_part(part: Part) -> Option<Self> {
        Some(match part {
            Part::Replica => Self::Inspect,
            Part::Health => Self::Health,
            Part::Code => Self::Code,
            Part::Groups => Self::Groups,
            Part::Process => Self::Process,
            Part::Builds => Self::Builds,
            Part::Healing => Self::Healing,
            Part::Uptime => Self::Uptime,
            Part::LongRuns => Self::LongRuns,
            Part::Figures => Self::Figures,
            Part::Panics => return None,
        })
    }
}

impl Typed {
    fn upgrade(self, caller: &Caller) -> CallRequest {
        let form = match self.signature {
            Some(signature) => ArgumentForm::Positional { signature },
            None => ArgumentForm::Named,
        };
        let origin = match caller {
            Caller::Node(_) => CallOrigin::Relayed { client: self.client },
            _ => CallOrigin::Direct,
        };
        CallRequest {
            form,
            origin,
            ..CallRequest::new(self.id, self.invocation.into(), purpose_of(self.dry_run))
        }
    }
}

/// A dry run counts as a thunk's until [`identify_callee`] has seen it.
fn purpose_of(dry_run: Option<ReadMode>) -> Purpose {
    match dry_run {
        Some(mode) => Purpose::DryRun {
            callee: Callee::Thunk,
            mode,
            quorum: None,
        },
        None => Purpose::Submit { partition: None },
    }
}

impl From<Response> for OldResponse {
    fn from(response: Response) -> Self {
        match response {
            Response::NodeStatus(status) => Self::of_status(*status),
            Response::Written(Written::Keys { changes, active }) => Self::Written(Some((Ok(changes), active))),
            Response::Written(Written::Failed(error)) => Self::Written(Some((Err(error), None))),
            Response::Written(Written::Withheld) => {
                // A client runs all its queries again after this error, whatever the times in it.
                let collected = SnapshotError::Collected {
                    at: Hlc::ZERO,
                    oldest: Hlc::ZERO,
                };
                Self::Written(Some((Err(collected), None)))
            }
            Response::Written(Written::Unknown) => Self::Written(None),
            Response::WatchAnnounced => Self::Changes(Ok(Changes::none(announcement::query().after))),
            Response::AdmitsEarlierNodes(_)
            | Response::Acquaintances(_)
            | Response::Leased(_)
            | Response::Captured(_) => {
                unreachable!("no request of 0.5.0 has this response")
            }
            Response::Tried(tried) => Self::Tried(tried.map(|(at, run)| (at, run.map(OldDryRun::from)))),
            Response::Testified(testimony, Found::Rows(page)) => Self::Testified(testimony, OldFound::Rows(page)),
            Response::Testified(testimony, Found::Tried(at, run)) => {
                Self::Testified(testimony, OldFound::Tried(at, run.map(OldDryRun::from)))
            }
            // A client retries this refusal at once, and holds nothing against the node.
            Response::Reply(Reply::Refused(Refusal::OtherSignature { .. })) => {
                Self::Reply(Reply::Refused(Refusal::ClockExhausted))
            }

            Response::Reply(reply) => Self::Reply(reply),
            Response::Rows(rows) => Self::Rows(rows),
            Response::Status(status) => Self::Status(status),
            Response::Directory(directory) => Self::Directory(directory),
            Response::Stopped => Self::Stopped,
            Response::Lost => Self::Lost,
            Response::Malformed(reason) => Self::Malformed(reason),
            Response::Changes(changes) => Self::Changes(changes),
            Response::Genesis(id, members) => Self::Genesis(id, members),
            Response::Silent(nodes) => Self::Silent(nodes),
            Response::Traced(trace) => Self::Traced(trace),
            Response::Results(page) => Self::Results(page),
            Response::Unfounded(members) => Self::Unfounded(members),
            Response::Layout(layout) => Self::Layout(layout),
            Response::OtherSignature => Self::OtherSignature,
            Response::Testimony(testimony) => Self::Testimony(testimony),
            Response::LateRules(rules) => Self::LateRules(rules),
        }
    }
}

impl OldResponse {
    /// A request of 0.5.0 asks for one part, so the status has that part or an error.
    fn of_status(status: NodeStatus) -> Self {
        let part = (status.replica.map(Self::Inspected))
            .or(status.health.map(Self::Health))
            .or(status.code.map(Self::Code))
            .or(status.groups.map(Self::Groups))
            .or(status.process.map(Self::Process))
            .or(status.builds.map(Self::Builds))
            .or(status.healing.map(Self::Healing))
            .or(status.uptime.map(Self::Uptime))
            .or(status.long_runs.map(Self::LongRuns))
            .or(status.figures.map(Self::Figures));
        if let Some(part) = part {
            return part;
        }
        Response::from(status.replica_error.unwrap_or(ReplicaError::Lost)).into()
    }

    fn upgrade(self, callee: Callee) -> Response {
        let upgrade_run = |at, run: Option<OldDryRun>| run?.upgrade(callee, at);
        match self {
            Self::Inspected(replica) => Response::status_with(|status| status.replica = Some(replica)),
            Self::Health(health) => Response::status_with(|status| status.health = Some(health)),
            Self::Code(code) => Response::status_with(|status| status.code = Some(code)),
            Self::Groups(groups) => Response::status_with(|status| status.groups = Some(groups)),
            Self::Process(process) => Response::status_with(|status| status.process = Some(process)),
            Self::Builds(builds) => Response::status_with(|status| status.builds = Some(builds)),
            Self::Healing(healing) => Response::status_with(|status| status.healing = Some(healing)),
            Self::Uptime(uptime) => Response::status_with(|status| status.uptime = Some(uptime)),
            Self::LongRuns(runs) => Response::status_with(|status| status.long_runs = Some(runs)),
            Self::Figures(figures) => Response::status_with(|status| status.figures = Some(figures)),

            Self::Written(Some((Ok(changes), active))) => Response::Written(Written::Keys { changes, active }),
            Self::Written(Some((Err(error), _))) => Response::Written(Written::Failed(error)),
            Self::Written(None) => Response::Written(Written::Unknown),
            Self::Tried(tried) => Response::Tried(tried.map(|(at, run)| (at, upgrade_run(at, run)))),
            Self::Testified(testimony, OldFound::Rows(page)) => Response::Testified(testimony, Found::Rows(page)),
            Self::Testified(testimony, OldFound::Tried(at, run)) => {
                Response::Testified(testimony, Found::Tried(at, upgrade_run(at, run)))
            }

            Self::Reply(reply) => Response::Reply(reply),
            Self::Rows(rows) => Response::Rows(rows),
            Self::Status(status) => Response::Status(status),
            Self::Directory(directory) => Response::Directory(directory),
            Self::Stopped => Response::Stopped,
            Self::Lost => Response::Lost,
            Self::Malformed(reason) => Response::Malformed(reason),
            Self::Changes(changes) => Response::Changes(changes),
            Self::Genesis(id, members) => Response::Genesis(id, members),
            Self::Silent(nodes) => Response::Silent(nodes),
            Self::Traced(trace) => Response::Traced(trace),
            Self::Results(page) => Response::Results(page),
            Self::Unfounded(members) => Response::Unfounded(members),
            Self::Layout(layout) => Response::Layout(layout),
            Self::OtherSignature => Response::OtherSignature,
            Self::Testimony(testimony) => Response::Testimony(testimony),
            Self::LateRules(rules) => Response::LateRules(rules),
        }
    }
}
