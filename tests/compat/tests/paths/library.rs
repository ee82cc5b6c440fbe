//! The items of `plimsoll`, and the variants of its enums.

const _: () = { use plimsoll::{Plimsoll, client, codec, driver, executor, groups, guide, handoff, id, key, lattice,
    limits, machinery, macros, net, prelude, protocol, query, quorum, replica, role, runtime, store, table, thunk, time,
    transaction}; };
const _: () = { use plimsoll::client::{NotSubmitted, admit, arguments, output, resolution, resolve, staged}; };
const _: () = { use plimsoll::client::staged::{Ask, AskId, End, Ended, Invalid, Mailbox, Stage, Staging, Told, start,
    start_alone}; };
const _: () = { use plimsoll::codec::{Decode, DecodeError, Encode, EncodeError, HEADER_BYTES, Header, Kind,
    claim_bytes_max, decode, decode_plain, decode_value, encode, encode_plain, encode_value, encoded_len}; };
const _: () = { use plimsoll::driver::{Answer, Call, Caller, ClientShare, Distant, Done, Driver, Dump, Effect, Gate,
    GroupStatus, HeldBytes, Helper, Input, Intent, Latencies, LocalReader, LogWriter, MayBeFull, NotLetIn, Observer,
    Page, Pipeline, Policy, Prices, Question, Queue, Queues, Reader, Refusals, ReplicaStatus, Report, Shape, Stages,
    Synced, Ticket, Tried, Work, Worker, Write}; };
const _: () = { use plimsoll::executor::{Answer, Assembly, BatchRun, Changes, ChangesQuery, Checkpoint, Chunk,
    ChunkCursor, ChunkError, Computed, DryRun, Heading, KeyChange, Known, Lease, Participant, Place, Progress, Schedule,
    Search, SerialExecutor, SnapshotError, SnapshotIntake, SnapshotSource, Sought, Status, Turn, UnreadPiece,
    content_of, lacking, merged}; };
const _: () = { use plimsoll::groups::{Contribution, Forget, Given, GroupBug, GroupId, GroupMap, GroupSet, GroupsError,
    Layout, Route, Rule, Unread, Values}; };
const _: () = { use plimsoll::guide::{groups, tables, transactions}; };
const _: () = { use plimsoll::handoff::{Batch, ChunkTaken, Evaluated, Gift, Reach, SnapshotRequest}; };
const _: () = { use plimsoll::id::{ClusterId, Epoch, GenesisId, GroupId, NoTransactionId, NodeId, RequestId, StorageId,
    TransactionId}; };
const _: () = { use plimsoll::key::{Direction, Key, KeyRange, SYSTEM_PREFIX, Value}; };
const _: () = { use plimsoll::lattice::{Digest, Matrix, Row, RowsOfTwoNodes}; };
const _: () = { use plimsoll::limits::{ABORT_TEXT_BYTES_MAX, ACCESS_COST, ACQUAINTANCES_MAX, AHEAD_BYTES_MAX,
    ANSWERS_BYTES_MAX, APPEND_BYTES_MAX, BACKUP_OBJECT_BYTES_MAX, BALLOT_ROUND_MAX, BATCH_RECORDS_MAX, CALLS_NESTED_MAX,
    CEILING_AHEAD_MAX, CHANGES_BACKLOGS_MAX, CHANGES_BYTES_MAX, CHANGES_MAX, CHANGES_RECENT_BYTES_MAX,
    CHANGES_RECENT_MAX, CHANGES_WALKS_MAX, CHANGES_WALK_VERSIONS, CLIENT_COST_PER_SECOND, CLIENT_OPEN_COST_MAX,
    CLIENT_RESERVATIONS_MAX, CLOCK_HELD_MAX, CLOCK_STEP_AFTER, CONTRIBUTIONS_KEPT_FOR, CONTRIBUTIONS_WAITING_BYTES_MAX,
    CONTRIBUTION_BYTES_MAX, COORDINATORS_MAX, COSTLY_FROM, DECLARATIONS_MAX, DECLARED_BYTES_MAX, DIGEST_INTERVAL,
    EMPTY_ELEMENTS_MAX, ENTRY_BYTES, ENTRY_COST, EVALUATION_COST_MAX, FOOTPRINT_KEYS_MAX, FRAME_BYTES_MAX,
    FRAME_CLAIM_BYTES_MAX, GROUPS_MAX, GUESTS_MAX, ID_AHEAD_MAX, KEY_BYTES_MAX, LOG_ENTRY_BYTES_MAX, LONG_FROM,
    MEMBERS_MAX, OUTCOME_WINDOW, OUTPUT_BYTES_MAX, PAGE_BYTES_MAX, QUERY_PARTS_MAX, READS_WAITING_MAX,
    RECORDS_KEPT_BYTES, RECORDS_OUT_MAX, RECORD_BYTES_MAX, RECORD_BYTE_COST, RESERVATIONS_MAX, RESERVATION_BYTES_MAX,
    RESERVATION_MAX, SNAPSHOT_CHUNK_BYTES_MAX, SNAPSHOT_CURSOR_BYTES_MAX, STALE_KEYS_NAMED_MAX, STREAM_BYTES_KEPT_MAX,
    TABLE_NAME_BYTES_MAX, THUNKS_MAX, THUNK_NAME_BYTES_MAX, TURN, UNSTABLE_BYTES_MAX, VALUE_BYTES_MAX,
    VALUE_NESTING_MAX, VERSION_RETENTION, WATCHES_WAITING_MAX}; };
const _: () = { use plimsoll::machinery::{client, codec, driver, executor, handoff, lattice, protocol, quorum, replica,
    store}; };
const _: () = { use plimsoll::macros::{Deserialize, Serialize, serde}; };
const _: () = { use plimsoll::net::{Address, AnswerBytes, Authority, Bounds, Caller, Certificate, ClientConnection,
    ConnectError, Credentials, CredentialsError, CredentialsFiles, Endpoint, EndpointError, InvalidAddress,
    InvalidBounds, IssueError, Issued, Load, Part, PeerStatus, Peers, REVOKED, Refused, RenewError, RequestError,
    Serial, Service, Validity}; };
const _: () = { use plimsoll::prelude::{Abort, Committed, Direction, Evaluation, Footprint, Key, KeyRange, Plimsoll,
    Query, ReadMode, Row, Scan, SubmitError, Table, TableKey, Thunk, Timestamp, TransactionId, Value, thunk}; };
const _: () = { use plimsoll::protocol::{Acceptor, Batch, Bug, Change, ChangeError, ChunkTaken, Divergence, Doubt,
    Effect, Evaluated, Input, LogEntry, NoPlacement, Placement, Query, Reach, ReadMode, Recovered, Refusal, Reply, Scan,
    SyncMark, Trace, config, decree, frame, hello, host, invariants, message, node, validation}; };
const _: () = { use plimsoll::protocol::config::{InvalidProfile, Membership, MembershipError, NodeConfig, Profile,
    Start}; };
const _: () = { use plimsoll::protocol::decree::{Answer, Ballot, Decree}; };
const _: () = { use plimsoll::protocol::frame::{Frame, FrameError}; };
const _: () = { use plimsoll::protocol::hello::{Acquaintance, Chain, Hello, Reception, Run, Unwelcome}; };
const _: () = { use plimsoll::protocol::host::{Gathered, Host, HostEffects, HostInput, News, Restart, Seen, Task,
    first_membership}; };
const _: () = { use plimsoll::protocol::invariants::{Invariant, Thoroughness, Violation, Watcher}; };
const _: () = { use plimsoll::protocol::message::{Accept, Accepted, Acquainted, Append, Ask, Decided, Declaration,
    Declared, Fetch, Forward, Gone, HostMessage, Message, Outbid, Prepare, Promise, Promised, ReadId, SnapshotChunk,
    SnapshotRequest}; };
const _: () = { use plimsoll::protocol::node::{Counters, Node, Rest, Standing, Stop}; };
const _: () = { use plimsoll::protocol::validation::{InvalidMessage, validate}; };
const _: () = { use plimsoll::query::{NoReadMode, PageEnd, Query, ReadMode, Scan}; };
const _: () = { use plimsoll::quorum::{majority, reached_by_majority}; };
const _: () = { use plimsoll::replica::{DiskState, Genesis, Identity, MemoryState, Notes, Partition, PieceReader,
    Recent, Repair, ReplicaLog, ReplicaState, StateOptions, repair}; };
const _: () = { use plimsoll::role::{Client, ClientName, InvalidName, Role, Scope}; };
const _: () = { use plimsoll::runtime::{Batch, Builder, ChangeMembersError, Committed, Compacted, Distant, DryRun,
    DryRunError, Entries, GroupStatus, Latencies, Members, NodeBuilder, OpenError, Plimsoll, Queue, Queues, ReadError,
    Refusals, RemoteBuilder, Repaired, ReplicaStatus, ResolveError, Rows, Snapshot, StagedCommitted, StagedError,
    Stages, SubmitError, TableRows, Trace, Unavailable, Uncertain, Watch, WatchError}; };
const _: () = { use plimsoll::store::{DiskVersions, History, Log, MemoryLog, MemoryVersions, OutcomeTable,
    OutcomeVisitor, Portion, StoreError, TableSizes, VersionVisitor, Versions, disk, segments, versions}; };
const _: () = { use plimsoll::store::disk::{Crash, Disk, Fault, FaultRates, File, FolderDisk, SECTOR_BYTES,
    SimulatedDisk, VerifiedBackend}; };
const _: () = { use plimsoll::store::segments::{FORMAT, Opened, Salvaged, SegmentLog, SegmentOptions}; };
const _: () = { use plimsoll::store::versions::{DiskVersions, Extent, Flush, FlushReport, Flushed, FlushedVersions,
    Settled, Standing}; };
const _: () = { use plimsoll::table::{ComponentOf, IndexEntries, IndexedTable, Indexes, Indexing, KeyError, Number,
    PrefixOf, Row, RowError, Table, TableKey, Taken, index, key, number, rows, tuple}; };
const _: () = { use plimsoll::table::index::{IndexEntries, IndexedTable, Indexes, Indexing, Taken}; };
const _: () = { use plimsoll::table::key::{KeyError, TableKey}; };
const _: () = { use plimsoll::table::number::{Number}; };
const _: () = { use plimsoll::table::tuple::{ComponentOf, PrefixOf}; };
const _: () = { use plimsoll::thunk::{Append, CompareAndSet, Delete, Direction, Effects, Entry, Evaluation, Expected,
    FootprintError, FormatError, Gave, Get, Guarded, Guards, Increment, Intent, Merge, Operation, Operations, Operator,
    OperatorError, Portion, Put, PutIfAbsent, RESERVED_PREFIX, Refuse, Registry, RegistryError, Reservation,
    Reservations, Reserve, Resolution, Resolve, Seen, Skipped, Thunk, ThunkList, UnknownThunk, View, Write, Written,
    register_builtins, required}; };
const _: () = { use plimsoll::time::{AheadOfClock, Hlc, HybridClock, Monotonic, NoBound, NoTimestamp, Now, Timestamp,
    WallTime}; };
const _: () = { use plimsoll::transaction::{Abort, Content, Ended, Footprint, Outcome, Record, Settlement, ThunkId,
    Transaction, Versioned}; };
const _: () = { use plimsoll::client::NotSubmitted::{FootprintTooLarge, KeyTooLong, NoFootprint, RecordTooLarge}; };
const _: () = { use plimsoll::client::staged::Ask::{Find, Pause, Read, Submit}; };
const _: () = { use plimsoll::client::staged::End::{Exhausted, Invalid, Settled}; };
const _: () = { use plimsoll::client::staged::Invalid::{Arguments, Transaction}; };
const _: () = { use plimsoll::client::staged::Told::{Found, Gone, Passed, Rows, Settled}; };
const _: () = { use plimsoll::codec::DecodeError::{ChecksumMismatch, ClaimsTooMuch, Malformed, OtherType, Oversized,
    TooDeep, TooShort, TrailingBytes, UnknownVersion, WrongKind}; };
const _: () = { use plimsoll::codec::EncodeError::{Oversized, TooDeep, Unreadable, Unsupported}; };
const _: () = { use plimsoll::codec::Kind::{Backup, Frame, LogEntry, SnapshotChunk}; };
const _: () = { use plimsoll::driver::Answer::{Changes, Inspected, Reply, Resigned, Rows, Settled, Silent, Status,
    Traced, Tried}; };
const _: () = { use plimsoll::driver::Call::{Change, Changes, DryRun, End, Inspect, Read, Resign, Silent, Status,
    Submit, Trace}; };
const _: () = { use plimsoll::driver::Done::{Answer, Ask, Dump, Report}; };
const _: () = { use plimsoll::driver::Effect::{Answer, Ask, Flush, Halt, Send, Try, Work, Write}; };
const _: () = { use plimsoll::driver::Input::{Call, Failed, FlushTook, Frame, Gone, Load, LogFull, LogHasRoom,
    Persisted, Reachable, Report, SyncTook, Wake}; };
const _: () = { use plimsoll::driver::NotLetIn::{Refused, Until}; };
const _: () = { use plimsoll::driver::Question::{Changed, Changes, DryRun, GoOn, Load, Read, ServeChunk, Status}; };
const _: () = { use plimsoll::driver::Report::{ChunkRead, ChunkTaken, Evaluated, Flush, Groups, Restored}; };
const _: () = { use plimsoll::driver::Shape::{Groups, Whole}; };
const _: () = { use plimsoll::driver::Synced::{Durable, Full, Nothing}; };
const _: () = { use plimsoll::driver::Work::{AddChunk, DiscardChunks, Dump, EndFlush, Evaluate, Groups, Load, Restore};
    };
const _: () = { use plimsoll::driver::Write::{Entries, Prune}; };
const _: () = { use plimsoll::executor::ChunkError::{Damaged, Gap, Incomplete, Malformed, OtherCheckpoint}; };
const _: () = { use plimsoll::executor::Known::{Expired, NotYet, Settled}; };
const _: () = { use plimsoll::executor::SnapshotError::{Collected, Failed}; };
const _: () = { use plimsoll::executor::Sought::{Found, Searching}; };
const _: () = { use plimsoll::executor::Turn::{Evaluated, Open, Running}; };
const _: () = { use plimsoll::groups::Contribution::{Repeated, Target, TooLarge, Values}; };
const _: () = { use plimsoll::groups::Given::{Absent, Forgotten, Present}; };
const _: () = { use plimsoll::groups::GroupBug::{ClockPerGroup, ForgottenEarly, HeldIsPresent, HomeIgnored,
    IgnorePending, NoRootWatermark, NoVerdict, OwnBounds, ReadLatest, RootCutIgnored, RootForgets, TimeoutAbsent,
    VoidLedger}; };
const _: () = { use plimsoll::groups::GroupsError::{Count, Empty, Members, NoGroup}; };
const _: () = { use plimsoll::groups::Unread::{Collected, TooLarge}; };
const _: () = { use plimsoll::handoff::ChunkTaken::{Complete, More, Refused}; };
const _: () = { use plimsoll::key::Direction::{Backward, Forward}; };
const _: () = { use plimsoll::net::Address::{Host, Socket}; };
const _: () = { use plimsoll::net::Caller::{Admin, Node, Reader, Writer}; };
const _: () = { use plimsoll::net::ConnectError::{CertificateRefused, Closed, NoAnswer, NotBelieved, NothingListens,
    Refused}; };
const _: () = { use plimsoll::net::CredentialsError::{Exposed, File, TwoClusters, Unusable}; };
const _: () = { use plimsoll::net::EndpointError::{Bounds, Credentials, NoRuntime, Socket}; };
const _: () = { use plimsoll::net::IssueError::{Certificate, Host, Key, Mismatch, NotMade, NotRenewed}; };
const _: () = { use plimsoll::net::Part::{Authority, Certificate, Key, Revoked}; };
const _: () = { use plimsoll::net::RenewError::{NoNetwork, Unusable}; };
const _: () = { use plimsoll::net::RequestError::{AnswerTooLarge, Closed, Failed, Lost, Overloaded, Refused, TooLarge,
    TooManyClients}; };
const _: () = { use plimsoll::prelude::SubmitError::{Aborted, Arguments, Invalid, KeysChange, Output, Refused,
    Unavailable, Unknown}; };
const _: () = { use plimsoll::protocol::Bug::{AppendFromStranger, CeilingUnremembered, EpochByNumber,
    ForwardedUnderNewId, LateSyncRaisesFencedRow, LowestCut, PromiseAheadUndeclared, RunUnchecked,
    SkipAboveEvaluatedIgnored, StartBelowPromise, StartFromFastest, StorageUnchecked, StreamContinued,
    StrictReadCarriedOver, VoteWithoutRecords}; };
const _: () = { use plimsoll::protocol::Change::{Join, Leave, Place, Replace, Skip}; };
const _: () = { use plimsoll::protocol::ChangeError::{Busy, CannotCoordinate, HasLeft, IsMember, LastMember, NoMajority,
    NoPlacement, NotCaughtUp, NotHeard, NotMember, NotSkipped, NotStandingBefore, TooMany, UsedUp}; };
const _: () = { use plimsoll::protocol::Doubt::{Blocked, CoveredBySnapshot, HasLeft, Quarantined, Unheard}; };
const _: () = { use plimsoll::protocol::Effect::{AddChunk, DiscardChunks, Evaluate, Halt, Persist, Quarantine, Read,
    Reply, Resigned, Restore, Send, ServeChunk}; };
const _: () = { use plimsoll::protocol::Input::{Change, ChunkServed, ChunkTaken, Declare, Evaluated, Gone, Persisted,
    Reachable, Read, Receive, Resign, Restored, Settled, Submit, Wake}; };
const _: () = { use plimsoll::protocol::LogEntry::{Ceiling, Covered, Decree, Held, Met, Of, Promised, Records, Run,
    Vote, Written}; };
const _: () = { use plimsoll::protocol::Placement::{All, AtMost, Nodes}; };
const _: () = { use plimsoll::protocol::Refusal::{AnswersWait, Blocked, Change, ClockExhausted, Disputed, InFuture,
    Lacking, NoConnection, NotAdmitted, NotAllowed, NotCoordinator, NotMember, NotWithGroups, OutOfScope, Outcast,
    Overloaded, Quarantined, Resigned, ShareSpent, StorageFull, TooLarge, Unavailable, Unreachable}; };
const _: () = { use plimsoll::protocol::Reply::{Changed, Refused, Settled, Unknown}; };
const _: () = { use plimsoll::protocol::config::MembershipError::{Count, Twice}; };
const _: () = { use plimsoll::protocol::config::Start::{Asking, AtOnce}; };
const _: () = { use plimsoll::protocol::frame::FrameError::{Invalid, Undecodable}; };
const _: () = { use plimsoll::protocol::hello::Reception::{Refused, Taken, Unheard}; };
const _: () = { use plimsoll::protocol::hello::Unwelcome::{Genesis, History, Restored, Storage, Superseded, Twice}; };
const _: () = { use plimsoll::protocol::host::HostInput::{News, Node}; };
const _: () = { use plimsoll::protocol::host::News::{Answered, Ended, Forgotten, Found, Gave, Missing, Node}; };
const _: () = { use plimsoll::protocol::host::Seen::{HostInput, HostStep, Input, Step}; };
const _: () = { use plimsoll::protocol::host::Task::{Answer, Evaluate, Node, Read, Recall, Receive}; };
const _: () = { use plimsoll::protocol::invariants::Invariant::{Agreement, Below, Complete, Cut, Durability, Inputs,
    Kept, Monotone, Once, OneClock, OneDecree, OneHome, OneSnapshot, Order, Owner, Prefix, Present, Promise, RealTime,
    RootCut, Stable, StrictReads, Tenure, Verdict}; };
const _: () = { use plimsoll::protocol::invariants::Thoroughness::{Cheap, Full}; };
const _: () = { use plimsoll::protocol::message::HostMessage::{Ended, Found, Give, Group, Read, Started, Stranded,
    Want}; };
const _: () = { use plimsoll::protocol::message::Message::{Accept, Accepted, Acquainted, Append, Ask, Decided, Declared,
    Fetch, Forward, Gone, Hello, Host, Outbid, Prepare, Promise, Promised, Row, SnapshotChunk, SnapshotRequest}; };
const _: () = { use plimsoll::protocol::node::Standing::{Behind, Blocked, Disputed, Evaluating, Full, HasLeft, Learning,
    NoMajority, Outcast, Quarantined, Resigning, Serving, Starting}; };
const _: () = { use plimsoll::protocol::validation::InvalidMessage::{Backwards, DeclarationNotAscending, Decree,
    FootprintNotAscending, PositionsNotAscending, RecordOutOfPlace, TooLarge}; };
const _: () = { use plimsoll::query::NoReadMode::{After, At, Bounded, Unknown}; };
const _: () = { use plimsoll::query::ReadMode::{After, At, Bounded, Snapshot, Strict}; };
const _: () = { use plimsoll::replica::Repair::{Dropped, Replace, Sound}; };
const _: () = { use plimsoll::role::Role::{Admin, Node, Reader, Writer}; };
const _: () = { use plimsoll::runtime::ChangeMembersError::{NoReplica, Refused, Unavailable, Unknown}; };
const _: () = { use plimsoll::runtime::DryRunError::{Arguments, Invalid, NotRegistered, NotRun, Output}; };
const _: () = { use plimsoll::runtime::OpenError::{Groups, HasBegun, Network, NoAnswer, NoCluster, NoFolder, NoNode,
    NoReplica, NoRuntime, NotANode, OtherGroups, OtherReplicas, Profile, Registry, ReplicaLost, Replicas, Store,
    Threads, Twice}; };
const _: () = { use plimsoll::runtime::ReadError::{Deadline, NoReplicaHere, Refused, Row, Snapshot, Unavailable}; };
const _: () = { use plimsoll::runtime::ResolveError::{Submit}; };
const _: () = { use plimsoll::runtime::StagedError::{Deadline, Exhausted, Read, Submit}; };
const _: () = { use plimsoll::runtime::Unavailable::{NoRuntime, Stopped}; };
const _: () = { use plimsoll::runtime::Uncertain::{Deadline, Doubt, Stopped}; };
const _: () = { use plimsoll::runtime::WatchError::{Collected, Deadline, NotBegun, Refused, Unavailable}; };
const _: () = { use plimsoll::store::StoreError::{Damaged, Exposed, Folder, Foreign, Full, Future, InUse, Medium}; };
const _: () = { use plimsoll::store::disk::Crash::{KeepAll, LoseAll, Random}; };
const _: () = { use plimsoll::store::disk::Fault::{Full, LostWrite, MisdirectedWrite, SnapshotError, StaleRead,
    SyncError, WriteError}; };
const _: () = { use plimsoll::table::KeyError::{Escape, Mark, NoEnd, NotText, Refused, TooShort, TrailingBytes}; };
const _: () = { use plimsoll::table::RowError::{Key, OtherTable, Value}; };
const _: () = { use plimsoll::thunk::Expected::{Absent, Present, Value, Version}; };
const _: () = { use plimsoll::thunk::FootprintError::{Arguments, NotGuardable, Panicked, System, UnknownThunk}; };
const _: () = { use plimsoll::thunk::FormatError::{Arguments, Output, UnknownThunk}; };
const _: () = { use plimsoll::thunk::Gave::{Met, Removed, Value, Written}; };
const _: () = { use plimsoll::thunk::Intent::{Append, Fail, Ignore, Replace}; };
const _: () = { use plimsoll::thunk::Operation::{Delete, Expect, Get, Write}; };
const _: () = { use plimsoll::thunk::Operator::{Add, Append, Max, Min, Union}; };
const _: () = { use plimsoll::thunk::OperatorError::{NotANumber, NotASet, Overflow, TooLarge}; };
const _: () = { use plimsoll::thunk::RegistryError::{Name, Reserved, TooMany, Twice}; };
const _: () = { use plimsoll::thunk::Resolution::{Aborted, Cancelled, Committed, Expired}; };
const _: () = { use plimsoll::thunk::Written::{Done, Ignored, Number}; };
const _: () = { use plimsoll::transaction::Abort::{Cancelled, Declined, Expired, FromFuture, IdTaken, KeyMissed,
    Malformed, NotDeterministic, Panicked, Refused, Reserved, Skipped, Stale, TooCostly, TooDeep, TooLarge, TooWide,
    Undeclared}; };
const _: () = { use plimsoll::transaction::Outcome::{Aborted, Committed}; };
