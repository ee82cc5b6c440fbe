//! Every bound of the system in one place.
//!
//! For each bound, "Beyond:" says what happens when it is exceeded. The compiler checks how the
//! bounds relate to each other.

use std::time::Duration;

/// Bytes of one key. Beyond: the transaction is refused as invalid before it is submitted.
pub const KEY_BYTES_MAX: usize = 4 << 10;

/// Bytes of one stored value. Beyond: a deterministic abort that names the size.
pub const VALUE_BYTES_MAX: usize = 1 << 20;

/// Lists, structs and options within each other in an encoded value. Beyond: the value is neither
/// written nor read. Otherwise a type that contains itself would be followed until the stack
/// overflows.
pub const VALUE_NESTING_MAX: usize = 128;

/// Elements in the lists of one encoded value that take no bytes, such as those of a `Vec<()>`.
/// Beyond: the value is neither written nor read. Otherwise a few bytes could say that such a list
/// is endless.
pub const EMPTY_ELEMENTS_MAX: u64 = 1 << 16;

/// Bytes that a record or an output may have beyond the largest value: for its key, which is in the
/// arguments and in the footprint, and for what is around both.
const AROUND_VALUE_BYTES: usize = 16 << 10;

/// Bytes of a thunk's encoded output. Beyond: a deterministic abort that names the size. A thunk
/// can return the largest value.
pub const OUTPUT_BYTES_MAX: usize = VALUE_BYTES_MAX + AROUND_VALUE_BYTES;

/// Bytes of one encoded record: arguments and footprint. Beyond: the transaction is refused as
/// invalid before it is submitted. A record can put the largest value under the longest key.
pub const RECORD_BYTES_MAX: usize = VALUE_BYTES_MAX + AROUND_VALUE_BYTES;

/// Keys and ranges in one footprint. Beyond: the transaction is refused as invalid before it is
/// submitted.
pub const FOOTPRINT_KEYS_MAX: usize = 10_000;

/// Thunks that may be evaluated within each other. Beyond: a deterministic abort that names the
/// thunk, before the stack of any replica overflows.
pub const CALLS_NESTED_MAX: usize = 64;

/// Bytes that one transaction may touch while it is evaluated. Beyond: a deterministic abort.
///
/// The cost counts the keys and values that are read, scanned and written, each with
/// [`ACCESS_COST`] or [`ENTRY_COST`] in addition. It also counts both sides of a union eight more
/// times, and the output. A processor of today takes some 30 ms for the greatest cost, and every
/// replica evaluates nothing else in that time. With a higher bound, every waiting caller would
/// notice the delay. The bound is enough for a record of [`FOOTPRINT_KEYS_MAX`] keys that are read
/// and written, for 60,000 short rows of a range, and for a union with the largest set. It is part
/// of what a version of the record format promises.
pub const EVALUATION_COST_MAX: u64 = 16 << 20;

/// A transaction of this cost or more counts as costly, and its client is charged for it. The cost
/// is in bytes touched. The bytes of the arguments count [`RECORD_BYTE_COST`] times.
pub const COSTLY_FROM: u64 = 64 << 10;

/// As how many touched bytes each byte of a record's arguments counts. Each such byte is sent to
/// every member, and logged and synced there. That takes about so many times as long as to touch it
/// in memory.
pub const RECORD_BYTE_COST: u64 = 16;

/// What one client's costly transactions may cost each second at one node, while others wait for
/// evaluation as well. It is a tenth of what a processor of today evaluates. A client that asks
/// three nodes has three such shares. Beyond: its next costly transaction waits for admission,
/// unless the worker is idle for half of the time.
pub const CLIENT_COST_PER_SECOND: u64 = 64 << 20;

/// What the costly transactions of one client that are under way at one node may cost together,
/// also while no other client waits. A client that comes then waits for these.
pub const CLIENT_OPEN_COST_MAX: u64 = 4 * EVALUATION_COST_MAX;

/// How long the turn of a node lasts. While others wait for evaluation, the node lets in one long
/// transaction in its turn. A turn is longer than a transaction of the greatest cost takes. So two
/// long ones, from two nodes or two clients, do not delay the same other transactions.
pub const TURN: Duration = Duration::from_millis(50);

/// A transaction of this cost or more is long: an eighth of what one may cost.
pub const LONG_FROM: u64 = EVALUATION_COST_MAX / 8;

/// Staged transactions for which one client holds reservations through one node. Beyond: the next
/// reservation waits for admission. Even through five nodes, one client cannot hold all
/// [`RESERVATIONS_MAX`].
pub const CLIENT_RESERVATIONS_MAX: usize = 24;

/// Bytes that count as touched for finding or writing one key, whatever lies there.
pub const ACCESS_COST: usize = 768;

/// Bytes that count as touched for each entry of a range that is scanned. The next entry lies
/// beside the last one, so it is found sooner than a single key.
pub const ENTRY_COST: usize = 256;

/// Bytes of an abort's wording, and of a key or a name in it. Beyond: it is cut, because every
/// outcome is kept for [`OUTCOME_WINDOW`].
pub const ABORT_TEXT_BYTES_MAX: usize = 4 << 10;

/// How many keys an abort names at most, of those that have made it stale.
pub const STALE_KEYS_NAMED_MAX: usize = 4;

/// Staged transactions that have reserved keys at a time. Beyond: a deterministic abort.
pub const RESERVATIONS_MAX: usize = 128;

/// Bytes of the keys and ranges of one reservation. Beyond: a deterministic abort.
pub const RESERVATION_BYTES_MAX: usize = 7 << 10;

/// Timestamp time for which a reservation holds at most. It is well below the 10 s that callers
/// wait, so that no single reservation makes them give up.
pub const RESERVATION_MAX: Duration = Duration::from_secs(5);

/// Bytes of a thunk's name. Beyond: registering it is refused.
pub const THUNK_NAME_BYTES_MAX: usize = 64;

/// Bytes of a table's name. Beyond: the table does not compile.
pub const TABLE_NAME_BYTES_MAX: usize = 64;

/// Thunks of one registry. Beyond: registering one more is refused.
pub const THUNKS_MAX: usize = 4_096;

/// Bytes of declarations in one message, if there is more than one. The rest travels in the next
/// one.
pub const DECLARED_BYTES_MAX: usize = 512 << 10;

/// Bytes of records in one `Append`. The rest travels in the next one.
pub const APPEND_BYTES_MAX: usize = 2 << 20;

/// Bytes of one stream's records that are sent to a member before it has acknowledged them. The
/// rest waits, so that a member that catches up is not flooded.
pub const UNACKNOWLEDGED_BYTES_MAX: usize = 8 << 20;

/// Bytes of one encoded frame, its header included. Beyond: it is refused before anything is
/// allocated.
pub const FRAME_BYTES_MAX: usize = 8 << 20;

/// Bytes that the values decoded from one frame may claim in memory. Beyond: the frame is refused
/// while decoding.
///
/// An integer claims at most eight bytes for each byte of its encoding. The rest is room for the
/// keys of one footprint.
pub const FRAME_CLAIM_BYTES_MAX: usize = 10 * FRAME_BYTES_MAX;

/// Bytes of one encoded entry of the log, its header included. Beyond: it is not written, and it is
/// refused when read.
pub const LOG_ENTRY_BYTES_MAX: usize = 8 << 20;

/// Bytes of one encoded piece of a snapshot, its header included. Beyond: it is refused before
/// anything is allocated.
pub const SNAPSHOT_CHUNK_BYTES_MAX: usize = 4 << 20;

/// Bytes of one encoded object of a backup, its header included: 8 MiB, and the changes of one
/// transaction. Beyond: it is refused when read.
pub const BACKUP_OBJECT_BYTES_MAX: usize = 32 << 20;

/// Bytes of an encoded place in a snapshot. Beyond: the request is refused.
pub const SNAPSHOT_CURSOR_BYTES_MAX: usize = KEY_BYTES_MAX + 64;

/// Bytes of a coordinator's own records that a majority does not hold yet. Beyond: a submit is
/// refused as overloaded.
pub const UNSTABLE_BYTES_MAX: usize = 64 << 20;

/// Reads that wait for the evaluated bound. Beyond: a read is refused as overloaded.
pub const READS_WAITING_MAX: usize = 100_000;

/// Bytes of its own records that a coordinator keeps because its versions are not flushed past
/// them. Beyond: a submit is refused as overloaded.
pub const STREAM_BYTES_KEPT_MAX: usize = 256 << 20;

/// Bytes of records of all streams that a node keeps for members that are behind, unless its
/// profile says otherwise. Beyond: the node drops the oldest ones once they are flushed here. A
/// member that needs them is sent a snapshot.
pub const RECORDS_KEPT_BYTES: usize = 256 << 20;

/// Records in one batch for the executor. A batch may be larger only by further records at the same
/// [`Hlc`](crate::time::Hlc). The rest makes the next batch.
pub const BATCH_RECORDS_MAX: usize = 4_096;

/// Bytes of writes that were evaluated before their turn and are not taken in yet. Beyond: no
/// further record is evaluated before its turn.
pub const AHEAD_BYTES_MAX: usize = 64 << 20;

/// Records in the batches that the executor has and has not finished. Beyond: it gets no further
/// batch. The bound is much larger than one batch, so that further ones are out when the first is
/// held up.
pub const RECORDS_OUT_MAX: usize = 65_536;

/// Bytes of the encoded arguments that a thunk's `audit` lists. The history keeps them with each
/// row that the thunk changes.
pub const AUDITED_BYTES_MAX: usize = 4 << 10;

/// Timestamp time for which the outcome of a transaction id is kept. An older id is refused at
/// evaluation, because it may have taken effect before.
pub const OUTCOME_WINDOW: Duration = Duration::from_secs(600);

/// How far the time in a transaction id may lie ahead of its timestamp. Beyond: it is refused at
/// evaluation, because its outcome would have to be kept for too long.
pub const ID_AHEAD_MAX: Duration = Duration::from_secs(60);

/// How far ahead of need the persisted clock bound is kept at most, however slow the disk is. An
/// answer to a prepare lies at most this much ahead of the time, plus the offset that clocks may
/// have. Beyond: the answer is dropped.
pub const CEILING_AHEAD_MAX: Duration = Duration::from_secs(30);

/// How long a node relies on its monotonic clock alone. Beyond: it stores and votes, but issues
/// nothing until a majority of the members shows the same time again. By then, monotonic clocks
/// that are off by 100 millionths are 0.36 s apart.
pub const CLOCK_HELD_MAX: Duration = Duration::from_secs(3_600);

/// How long the members' clocks must show another time before a node follows it, if that time is
/// further off than clocks may be apart.
pub const CLOCK_STEP_AFTER: Duration = Duration::from_secs(5);

/// How long a running cluster keeps to its time after all clocks were set far ahead or back.
/// Beyond: it steps ahead to the clocks, or runs a tenth slower until they have caught up.
pub const CLOCK_DOUBTED_FOR: Duration = Duration::from_secs(3_600);

/// Timestamp time for which a running replica keeps old versions at least. After a restart it has
/// those since its last flush. Beyond: a read of an older snapshot is refused, and so is a watch
/// that begins before it.
pub const VERSION_RETENTION: Duration = Duration::from_secs(30);

/// Age of a snapshot up to which a node renews its lease for a client, such as `plimsoll export`.
/// Beyond: the snapshot is kept no longer, because every version since then takes space meanwhile.
pub const LEASED_SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(3_600);

/// Time for which the read of a leased snapshot may make no progress. Beyond: a node no longer
/// renews the lease, because the reader may never go on.
pub const LEASED_SNAPSHOT_PAUSE_MAX: Duration = Duration::from_secs(600);

/// Keys and ranges of one query. Beyond: the read is refused before anything is read.
pub const QUERY_PARTS_MAX: usize = 10_000;

/// Bytes of one page of an answer: its keys and values, and [`ENTRY_BYTES`] for each entry. The
/// rest comes with the next page.
pub const PAGE_BYTES_MAX: usize = 4 << 20;

/// Bytes of a capture: the call, the rows that it read and its writes.
/// Beyond: the transaction cannot be explained or replayed.
pub const CAPTURE_BYTES_MAX: usize = 6 << 20;

/// How many calls one `deploy plan --replay` tries at most.
pub const REPLAYED_CALLS_MAX: usize = 10_000;

/// Bytes that count for an entry of an answer in addition to its key and value. They also count for
/// a key or a range that has no entry.
pub const ENTRY_BYTES: usize = 64;

/// Bytes of all answers to reads, dry runs and watches, and of large outputs, that a replica holds
/// until their callers have them. One client may hold an eighth of the free bytes. The fewer bytes
/// are free, the smaller are its pages. Beyond: a read is refused, and the caller asks again a
/// moment later. A client's transactions wait for admission until it has read its answers.
pub const ANSWERS_BYTES_MAX: usize = 256 << 20;

/// The least memory budget of a replica, in bytes. A lower one is refused when the database opens.
pub const MEMORY_BYTES_MIN: usize = 128 << 20;

/// Changes in one answer to a watch. The rest comes with the next one.
pub const CHANGES_MAX: usize = 10_000;

/// Bytes of the keys and values in one answer to a watch. The first change may have more. The rest
/// comes with the next answer.
pub const CHANGES_BYTES_MAX: usize = 4 << 20;

/// Changes that a replica has at hand while it is watched, and changes that one walk over its
/// versions keeps. Beyond: a watch that asks for others needs another walk.
pub const CHANGES_RECENT_MAX: usize = 32_768;

/// Bytes of the keys and values of these changes.
pub const CHANGES_RECENT_BYTES_MAX: usize = 32 << 20;

/// Versions that a walk for changes passes before other work has its turn.
pub const CHANGES_WALK_VERSIONS: usize = 4_096;

/// Walks for changes that a replica continues at a time. Beyond: a watch is told that there is
/// nothing new, and asks again.
pub const CHANGES_WALKS_MAX: usize = 4;

/// Walks of which a replica keeps the changes that did not fit into their answer. Beyond: it
/// forgets the oldest walk, and makes it again when needed.
pub const CHANGES_BACKLOGS_MAX: usize = 4;

/// Watches of a handle without a replica in its process. Each holds one of the 1,024 requests that
/// a connection may have in flight. Beyond: a further one is refused before it begins.
pub const REMOTE_WATCHES_MAX: usize = 1_000;

/// Watches that wait at a replica for changes. Beyond: a watch is told at once that there is
/// nothing new, and asks again.
pub const WATCHES_WAITING_MAX: usize = 1_024;

/// Timestamp time between two digests of a replica's state. The boundaries are multiples of it.
pub const DIGEST_INTERVAL: Duration = Duration::from_millis(1_024);

/// Attempts to decide one decree. Beyond: the message is refused. No honest node comes near this
/// number.
pub const BALLOT_ROUND_MAX: u64 = 1 << 48;

/// Nodes that one node remembers: every member that ever existed, and every node that has come with
/// a certificate. Beyond: the node does not accept a new one.
pub const ACQUAINTANCES_MAX: usize = 1_024;

/// Members of one epoch. Beyond: the membership is refused.
pub const MEMBERS_MAX: usize = 31;

/// Coordinators of one epoch. Beyond: the membership is refused.
pub const COORDINATORS_MAX: usize = 31;

const _: () = {
    assert!(
        5 * CLIENT_RESERVATIONS_MAX < RESERVATIONS_MAX,
        "one client leaves reservations for others"
    );
    assert!(
        10 * VALUE_BYTES_MAX as u64 + (1 << 20) <= EVALUATION_COST_MAX,
        "a union with the largest set can be paid for"
    );
    assert!(
        (FOOTPRINT_KEYS_MAX * 2 * (ACCESS_COST + 64)) as u64 <= EVALUATION_COST_MAX,
        "short values under all keys of a footprint can be read and written"
    );
    assert!(
        RESERVATIONS_MAX * (RESERVATION_BYTES_MAX + 64) <= VALUE_BYTES_MAX,
        "all reservations lie in one value"
    );
    assert!(
        VALUE_BYTES_MAX + 2 * KEY_BYTES_MAX + 2 * THUNK_NAME_BYTES_MAX + 1024 <= RECORD_BYTES_MAX,
        "a record can put the largest value under the longest key, which is named twice, and so can the last stage of a staged transaction"
    );
    assert!(
        VALUE_BYTES_MAX + KEY_BYTES_MAX + 64 <= OUTPUT_BYTES_MAX,
        "an output can hold the largest row"
    );
    assert!(
        KEY_BYTES_MAX <= ABORT_TEXT_BYTES_MAX && THUNK_NAME_BYTES_MAX <= ABORT_TEXT_BYTES_MAX,
        "an abort names every admissible key and thunk in full"
    );
    assert!(
        2 * TABLE_NAME_BYTES_MAX < KEY_BYTES_MAX,
        "a table's name leaves room for the keys of its rows"
    );
    assert!(
        RECORD_BYTES_MAX <= APPEND_BYTES_MAX,
        "one record always fits into one Append"
    );
    assert!(
        2 * APPEND_BYTES_MAX <= FRAME_BYTES_MAX,
        "an Append and the rest of a frame always fit"
    );
    assert!(
        (THUNKS_MAX + 2) * (THUNK_NAME_BYTES_MAX + 16) <= DECLARED_BYTES_MAX
            && DECLARED_BYTES_MAX <= APPEND_BYTES_MAX / 2,
        "one declaration always fits into its message, and that beside two Appends into a frame"
    );
    assert!(
        2 * APPEND_BYTES_MAX <= LOG_ENTRY_BYTES_MAX,
        "the records of an Append always fit into one entry of the log"
    );
    assert!(
        2 * VALUE_BYTES_MAX <= SNAPSHOT_CHUNK_BYTES_MAX && 2 * OUTPUT_BYTES_MAX <= SNAPSHOT_CHUNK_BYTES_MAX,
        "a version always fits into one chunk, and so does an outcome"
    );
    assert!(
        LOG_ENTRY_BYTES_MAX <= FRAME_BYTES_MAX && SNAPSHOT_CHUNK_BYTES_MAX <= FRAME_BYTES_MAX,
        "the bound on claims of a frame serves every kind"
    );
    assert!(
        UNSTABLE_BYTES_MAX <= STREAM_BYTES_KEPT_MAX,
        "what is not stable is never dropped"
    );
    assert!(
        SNAPSHOT_CHUNK_BYTES_MAX + 1024 <= FRAME_BYTES_MAX && SNAPSHOT_CURSOR_BYTES_MAX < APPEND_BYTES_MAX,
        "a piece of a snapshot fits into a frame of its own, and a request for one beside an Append"
    );
    assert!(
        KEY_BYTES_MAX + VALUE_BYTES_MAX <= CHANGES_BYTES_MAX,
        "every change fits into one answer"
    );
    assert!(
        CHANGES_BYTES_MAX + 64 * CHANGES_MAX + KEY_BYTES_MAX + 64 <= FRAME_BYTES_MAX,
        "an answer to a watch fits into a frame, with what stands around each change"
    );
    assert!(
        KEY_BYTES_MAX + VALUE_BYTES_MAX + 2 * ENTRY_BYTES <= PAGE_BYTES_MAX && PAGE_BYTES_MAX <= ANSWERS_BYTES_MAX / 8,
        "every entry fits into a page, and several pages beside each other"
    );
    assert!(
        PAGE_BYTES_MAX + KEY_BYTES_MAX + 1024 <= FRAME_BYTES_MAX,
        "a page fits into a frame, with where the next one begins"
    );
    assert!(
        CHANGES_MAX <= CHANGES_RECENT_MAX && CHANGES_BYTES_MAX <= CHANGES_RECENT_BYTES_MAX,
        "one walk finds at least one answer"
    );
};

/// Nodes of which declarations are known at a time: all that a node talks to. A front talks to
/// the members of every group. Beyond: the message is refused.
pub const DECLARATIONS_MAX: usize = (GROUPS_MAX as usize + 1) * MEMBERS_MAX;

/// Nodes outside the epoch that a node talks to at a time: learners and former members.
pub const GUESTS_MAX: usize = 16;

/// Groups that own keys. A transaction may touch all of them.
pub const GROUPS_MAX: u32 = 64;

/// Bytes that one group gives to others for one transaction: all that it has of the footprint, with
/// [`ENTRY_BYTES`] for each entry. Beyond that the transaction aborts.
pub const CONTRIBUTION_BYTES_MAX: usize = 4 << 20;

/// Bytes of contributions that wait for their records at one replica. Further ones are dropped, and
/// asked for later.
pub const CONTRIBUTIONS_WAITING_BYTES_MAX: usize = 256 << 20;

/// For how long contributions are kept for a member that is behind the majority of its group. One
/// that is further behind gets a snapshot.
pub const CONTRIBUTIONS_KEPT_FOR: Duration = Duration::from_secs(30);

const _: () = assert!(APPEND_BYTES_MAX + CONTRIBUTION_BYTES_MAX < FRAME_BYTES_MAX);
const _: () = assert!(CAPTURE_BYTES_MAX + 1024 <= FRAME_BYTES_MAX);

/// Feeds of one table that have had a consumer within [`FEED_ABSENCE_MAX`]. Beyond: a further one
/// is refused.
pub const FEEDS_OF_TABLE_MAX: usize = 16;

/// Rows in one batch of a feed. A batch of large rows ends with one page of a read.
pub const FEED_BATCH_ROWS_MAX: usize = 1_000;

/// For how long a feed collects changes without a consumer. Beyond: it drops them, and starts over.
pub const FEED_ABSENCE_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Deletions that a feed collects in one group without a consumer. Beyond: it starts over too.
pub const FEED_DELETIONS_MAX: u64 = 20_000_000;

/// Bytes of the encoded thunk of a scheduled transaction. Beyond that, scheduling it fails.
pub const JOB_ARGUMENTS_BYTES_MAX: usize = VALUE_BYTES_MAX / 4;

/// Rows that `delete_later` deletes in the calling transaction, or in one batch. From level 7 on, a
/// batch without groups takes four times as many, for four times the cost. Logged batches depend on
/// this number and the next, so a change needs a new version of their thunk.
pub(crate) const DELETION_BATCH_ROWS_MAX: usize = 256;

/// The cost at which a batch of `delete_later` takes no further row.
pub(crate) const DELETION_BATCH_COST: u64 = 1 << 20;

/// Bytes of an action's name. Beyond that, the action does not compile.
pub const ACTION_NAME_BYTES_MAX: usize = 48;

/// Bytes of an action's encoded arguments, and of its output, so that both fit into one job. Beyond
/// that, enqueuing it fails, or it ends with an unknown outcome.
pub const ACTION_VALUE_BYTES_MAX: usize = JOB_ARGUMENTS_BYTES_MAX / 4;

/// Bytes of an attempt's error. The rest is cut off.
pub const ACTION_ERROR_BYTES_MAX: usize = 1 << 10;

/// Attempts that one worker makes at a time. With more, it does not start.
pub const ACTIONS_AT_ONCE_MAX: usize = 10_000;

/// Actions that a worker leases in one transaction. Further ones wait for the next.
pub const ACTIONS_IN_LEASE_MAX: usize = 128;

/// Scheduled transactions that a node submits at a time. Further ones wait until those have ended.
pub const JOBS_IN_ROUND_MAX: usize = 512;

/// Bytes of scheduled transactions at which a node stops adding to those that it submits at a time.
pub const JOBS_IN_ROUND_BYTES_MAX: usize = 1 << 20;

/// How deep, and through how many parts, OpenAPI and generated clients follow one argument, output
/// or row. Beyond: the rest of the type is unknown.
pub(crate) const DESCRIBED_DEPTH_MAX: usize = 64;
pub(crate) const DESCRIBED_PARTS_MAX: usize = 10_000;

/// Bytes that one query function may touch, counted as for [`EVALUATION_COST_MAX`], unless it has
/// a limit of its own by `cost_mib`. Beyond: it aborts.
pub const QUERY_COST_MAX: u64 = 4 * EVALUATION_COST_MAX;

/// Live queries of a handle and its clones, and so of a node's HTTP API. Equal ones count once.
/// Beyond: a further one is refused.
pub const LIVE_QUERIES_MAX: usize = 20_000;

/// The bytes of its writes in other groups that a runner remembers, for start values.
pub const REMEMBERED_BYTES_MAX: usize = 8 << 20;
