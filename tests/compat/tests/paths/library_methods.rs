//! The methods and associated constants of `plimsoll`.

const _: fn() = || { use plimsoll::Plimsoll as T; let _ = (T::builder, T::change_members, T::follow, T::limited_to,
    T::members, T::new_id, T::next_id, T::node, T::read, T::registry, T::remote, T::renew, T::replicas, T::resolve,
    T::scan, T::shutdown, T::snapshot, T::standings, T::status, T::stop_replica, T::stopped, T::submit_encoded, T::tls,
    T::trace, T::watch); };
const _: fn() = || { use plimsoll::client::staged::Mailbox as T; let _ = (T::answer, T::take); };
const _: fn() = || { use plimsoll::client::staged::Stage as T; let _ = (T::at, T::run, T::scan); };
const _: fn() = || { use plimsoll::codec::Header as T; let _ = (T::envelope_bytes, T::payload_bytes, T::read); };
const _: fn() = || { use plimsoll::codec::Kind as T; let _ = (T::byte, T::bytes_max, T::version); };
const _: fn() = || { use plimsoll::driver::Distant as T; let _ = (T::among); };
const _: fn() = || { use plimsoll::driver::Gate as T; let _ = (T::count_refusal, T::enter, T::enter_as, T::has_room, T::new,
    T::refusal, T::refusals); };
const _: fn() = || { use plimsoll::driver::Intent as T; let _ = (T::of); };
const _: fn() = || { use plimsoll::driver::Latencies as T; let _ = (T::by_bound, T::count, T::sum); };
const _: fn() = || { use plimsoll::driver::LocalReader as T; let _ = (T::lease, T::read); };
const _: fn() = || { use plimsoll::driver::Pipeline as T; let _ = (T::end, T::give_up, T::note_effort, T::push, T::turn); };
const _: fn() = || { use plimsoll::driver::Queues as T; let _ = (T::named); };
const _: fn() = || { use plimsoll::driver::Refusals as T; let _ = (T::by_cause); };
const _: fn() = || { use plimsoll::executor::Answer as T; let _ = (T::append); };
const _: fn() = || { use plimsoll::executor::BatchRun as T; let _ = (T::pass, T::settled, T::stop_before, T::upcoming); };
const _: fn() = || { use plimsoll::executor::Changes as T; let _ = (T::none); };
const _: fn() = || { use plimsoll::executor::Chunk as T; let _ = (T::extent, T::from_bytes, T::heading, T::is_last, T::next,
    T::to_bytes); };
const _: fn() = || { use plimsoll::executor::ChunkCursor as T; let _ = (T::from_bytes, T::to_bytes); };
const _: fn() = || { use plimsoll::executor::Computed as T; let _ = (T::evaluated, T::price, T::settlement); };
const _: fn() = || { use plimsoll::executor::Participant as T; let _ = (T::add, T::awaited, T::first, T::go_ahead,
    T::made_bytes, T::missing, T::new, T::reach, T::receive, T::take_ended, T::take_gifts); };
const _: fn() = || { use plimsoll::executor::Place as T; let _ = (T::after); };
const _: fn() = || { use plimsoll::executor::Schedule as T; let _ = (T::add, T::bytes, T::come_to, T::end, T::has_ready,
    T::is_empty, T::is_evaluated, T::is_running, T::is_settled, T::last, T::leave, T::pass_below, T::take, T::written,
    T::written_within); };
const _: fn() = || { use plimsoll::executor::Search as T; let _ = (T::is_under_way, T::new, T::query); };
const _: fn() = || { use plimsoll::groups::Forget as T; let _ = (T::of); };
const _: fn() = || { use plimsoll::groups::GroupBug as T; let _ = (T::ALL); };
const _: fn() = || { use plimsoll::groups::GroupMap as T; let _ = (T::all, T::fingerprint, T::owner, T::owners, T::read_by);
    };
const _: fn() = || { use plimsoll::groups::GroupSet as T; let _ = (T::and, T::contains, T::is_empty, T::iter, T::len,
    T::with, T::without); };
const _: fn() = || { use plimsoll::groups::Layout as T; let _ = (T::fronts, T::held_by, T::is_uniform, T::map, T::members,
    T::neighbour); };
const _: fn() = || { use plimsoll::groups::Route as T; let _ = (T::is_across, T::of); };
const _: fn() = || { use plimsoll::groups::Rule as T; let _ = (T::hashed, T::in_group); };
const _: fn() = || { use plimsoll::groups::Values as T; let _ = (T::new); };
const _: fn() = || { use plimsoll::handoff::Gift as T; let _ = (T::given); };
const _: fn() = || { use plimsoll::handoff::Reach as T; let _ = (T::covers); };
const _: fn() = || { use plimsoll::id::ClusterId as T; let _ = (T::new, T::number); };
const _: fn() = || { use plimsoll::id::Epoch as T; let _ = (T::FIRST, T::new, T::next, T::number); };
const _: fn() = || { use plimsoll::id::GenesisId as T; let _ = (T::new, T::number); };
const _: fn() = || { use plimsoll::id::GroupId as T; let _ = (T::FIRST, T::ROOT, T::new, T::number); };
const _: fn() = || { use plimsoll::id::NodeId as T; let _ = (T::MAX, T::new, T::number); };
const _: fn() = || { use plimsoll::id::StorageId as T; let _ = (T::new, T::number); };
const _: fn() = || { use plimsoll::id::TransactionId as T; let _ = (T::as_u128, T::attempt, T::from_parts, T::from_u128,
    T::unix_millis, T::uuid); };
const _: fn() = || { use plimsoll::key::Key as T; let _ = (T::as_bytes, T::is_system, T::next); };
const _: fn() = || { use plimsoll::key::KeyRange as T; let _ = (T::beyond, T::contains, T::covers, T::end, T::from,
    T::is_empty, T::new, T::of_users, T::prefix, T::start); };
const _: fn() = || { use plimsoll::key::Value as T; let _ = (T::as_bytes, T::from_hex, T::hex); };
const _: fn() = || { use plimsoll::lattice::Matrix as T; let _ = (T::join, T::row, T::row_mut, T::rows, T::stable,
    T::wanted); };
const _: fn() = || { use plimsoll::lattice::Row as T; let _ = (T::join, T::new, T::position, T::raise_position); };
const _: fn() = || { use plimsoll::net::Authority as T; let _ = (T::certificate, T::cluster, T::from_pem, T::issue, T::key,
    T::new, T::node, T::renew, T::with_hosts); };
const _: fn() = || { use plimsoll::net::Bounds as T; let _ = (T::validate); };
const _: fn() = || { use plimsoll::net::Caller as T; let _ = (T::client, T::name, T::of_client, T::role); };
const _: fn() = || { use plimsoll::net::Certificate as T; let _ = (T::from_pem); };
const _: fn() = || { use plimsoll::net::ClientConnection as T; let _ = (T::has_ended, T::node, T::open, T::packets,
    T::request, T::round_trip); };
const _: fn() = || { use plimsoll::net::Credentials as T; let _ = (T::caller, T::certificate, T::cluster, T::from_pem,
    T::read); };
const _: fn() = || { use plimsoll::net::Endpoint as T; let _ = (T::caller, T::close, T::cluster, T::load, T::local_address,
    T::open, T::refused, T::renew, T::serve, T::set_clock_ahead, T::tls, T::validity); };
const _: fn() = || { use plimsoll::net::Peers as T; let _ = (T::new, T::remove, T::send, T::set_address, T::status,
    T::unaddressed); };
const _: fn() = || { use plimsoll::net::Refused as T; let _ = (T::total); };
const _: fn() = || { use plimsoll::net::RequestError as T; let _ = (T::may_have_happened); };
const _: fn() = || { use plimsoll::net::Validity as T; let _ = (T::days_left, T::has_ended, T::last_day); };
const _: fn() = || { use plimsoll::prelude::SubmitError as T; let _ = (T::is_worth_retrying, T::may_have_happened); };
const _: fn() = || { use plimsoll::protocol::Acceptor as T; let _ = (T::accept, T::check_ballot, T::has_accepted,
    T::is_fenced, T::new, T::prepare); };
const _: fn() = || { use plimsoll::protocol::Bug as T; let _ = (T::ALL, T::name); };
const _: fn() = || { use plimsoll::protocol::LogEntry as T; let _ = (T::records); };
const _: fn() = || { use plimsoll::protocol::Recovered as T; let _ = (T::add, T::ceiling, T::is_whole, T::note_reached,
    T::of, T::run); };
const _: fn() = || { use plimsoll::protocol::config::Membership as T; let _ = (T::is_coordinator, T::is_member,
    T::peers_of); };
const _: fn() = || { use plimsoll::protocol::config::Profile as T; let _ = (T::lan, T::validate, T::wan); };
const _: fn() = || { use plimsoll::protocol::decree::Ballot as T; let _ = (T::ZERO); };
const _: fn() = || { use plimsoll::protocol::decree::Decree as T; let _ = (T::cut_of, T::ends, T::judge, T::membership); };
const _: fn() = || { use plimsoll::protocol::frame::Frame as T; let _ = (T::decode, T::encode); };
const _: fn() = || { use plimsoll::protocol::hello::Acquaintance as T; let _ = (T::joined); };
const _: fn() = || { use plimsoll::protocol::hello::Chain as T; let _ = (T::followed_by, T::from_bits, T::of_genesis); };
const _: fn() = || { use plimsoll::protocol::hello::Unwelcome as T; let _ = (T::is_of_one_cluster, T::is_of_two_processes);
    };
const _: fn() = || { use plimsoll::protocol::host::Host as T; let _ = (T::is_available, T::is_in_step, T::layout, T::new,
    T::nodes, T::restate, T::step, T::wake_at); };
const _: fn() = || { use plimsoll::protocol::invariants::Watcher as T; let _ = (T::has_found, T::new, T::of_groups,
    T::on_copied, T::on_crash, T::on_durable, T::on_gone, T::on_groups, T::on_input, T::on_restart, T::on_snapshot,
    T::on_step, T::on_versions_lost, T::take_violations); };
const _: fn() = || { use plimsoll::protocol::message::Message as T; let _ = (T::epoch); };
const _: fn() = || { use plimsoll::protocol::node::Counters as T; let _ = (T::named); };
const _: fn() = || { use plimsoll::protocol::node::Node as T; let _ = (T::blocked_by, T::chain, T::clock_ahead_ms,
    T::coordinators_reached, T::counters, T::distances, T::epoch_start, T::evaluated, T::genesis, T::id,
    T::introduction, T::is_behind, T::is_introduced, T::is_member, T::lacking, T::log_floor, T::membership, T::new,
    T::quarantine, T::reads_ahead, T::records_bytes_kept, T::recover, T::refused_by, T::refused_peers, T::restate,
    T::resting, T::silent, T::standing, T::standing_beside, T::stands_before, T::step, T::take_traces, T::time,
    T::transaction_at, T::wake_at, T::watermark); };
const _: fn() = || { use plimsoll::protocol::node::Standing as T; let _ = (T::is_sound); };
const _: fn() = || { use plimsoll::query::PageEnd as T; let _ = (T::then); };
const _: fn() = || { use plimsoll::query::Query as T; let _ = (T::behind, T::parts, T::scan); };
const _: fn() = || { use plimsoll::query::Scan as T; let _ = (T::backward, T::forward); };
const _: fn() = || { use plimsoll::replica::DiskState as T; let _ = (T::check_reach, T::compact, T::discard_versions,
    T::flushed, T::open); };
const _: fn() = || { use plimsoll::replica::Genesis as T; let _ = (T::load, T::save); };
const _: fn() = || { use plimsoll::replica::Identity as T; let _ = (T::create, T::load); };
const _: fn() = || { use plimsoll::replica::MemoryState as T; let _ = (T::new); };
const _: fn() = || { use plimsoll::replica::Notes as T; let _ = (T::complete, T::condemn, T::open); };
const _: fn() = || { use plimsoll::replica::Partition as T; let _ = (T::load, T::of, T::save); };
const _: fn() = || { use plimsoll::replica::Recent as T; let _ = (T::note, T::suspects); };
const _: fn() = || { use plimsoll::role::Role as T; let _ = (T::OF_CLIENTS, T::word); };
const _: fn() = || { use plimsoll::role::Scope as T; let _ = (T::has_key, T::has_range, T::has_thunk); };
const _: fn() = || { use plimsoll::runtime::Builder as T; let _ = (T::cache, T::deadline, T::evaluate_once,
    T::evaluate_twice, T::evaluation_threads, T::groups, T::open, T::profile, T::registry, T::replicas); };
const _: fn() = || { use plimsoll::runtime::Entries as T; let _ = (T::into_stream, T::next); };
const _: fn() = || { use plimsoll::runtime::NodeBuilder as T; let _ = (T::advertise, T::bounds, T::cache, T::deadline,
    T::evaluate_twice, T::evaluation_threads, T::listen, T::open, T::peer, T::profile, T::registry); };
const _: fn() = || { use plimsoll::runtime::RemoteBuilder as T; let _ = (T::bounds, T::connect_lazily, T::deadline, T::node,
    T::open, T::registry); };
const _: fn() = || { use plimsoll::runtime::Snapshot as T; let _ = (T::at, T::leased, T::read, T::scan); };
const _: fn() = || { use plimsoll::runtime::Watch as T; let _ = (T::advance, T::after, T::begin, T::into_stream, T::limit,
    T::next, T::resume); };
const _: fn() = || { use plimsoll::store::DiskVersions as T; let _ = (T::compact, T::end_flush, T::extent, T::has_to_merge,
    T::is_flushing, T::open, T::remove, T::replace, T::retain, T::snapshot, T::standing, T::unflushed_bytes); };
const _: fn() = || { use plimsoll::store::MemoryVersions as T; let _ = (T::newest, T::versions_kept); };
const _: fn() = || { use plimsoll::store::TableSizes as T; let _ = (T::largest); };
const _: fn() = || { use plimsoll::store::disk::Fault as T; let _ = (T::name); };
const _: fn() = || { use plimsoll::store::disk::SimulatedDisk as T; let _ = (T::crash, T::crash_at, T::faults, T::flip,
    T::flip_any, T::fork, T::inject, T::inject_at, T::new, T::operations, T::record, T::recorded, T::reopen,
    T::set_capacity, T::set_rates, T::used); };
const _: fn() = || { use plimsoll::store::disk::VerifiedBackend as T; let _ = (T::failure, T::open); };
const _: fn() = || { use plimsoll::store::versions::Flush as T; let _ = (T::bound, T::bytes, T::write); };
const _: fn() = || { use plimsoll::store::versions::FlushedVersions as T; let _ = (T::standing); };
const _: fn() = || { use plimsoll::thunk::Evaluation as T; let _ = (T::delete, T::finish, T::get, T::id, T::merge, T::now,
    T::put, T::rng, T::scan, T::uuid, T::version); };
const _: fn() = || { use plimsoll::thunk::Expected as T; let _ = (T::of); };
const _: fn() = || { use plimsoll::thunk::Guarded as T; let _ = (T::arguments, T::guarded, T::holder, T::is, T::new,
    T::touching); };
const _: fn() = || { use plimsoll::thunk::Guards as T; let _ = (T::at, T::is_empty, T::keys, T::ranges); };
const _: fn() = || { use plimsoll::thunk::Operation as T; let _ = (T::key, T::merge, T::put); };
const _: fn() = || { use plimsoll::thunk::Operator as T; let _ = (T::apply, T::number, T::of_number); };
const _: fn() = || { use plimsoll::thunk::Portion as T; let _ = (T::is_filled_by, T::of_entries); };
const _: fn() = || { use plimsoll::thunk::Registry as T; let _ = (T::arguments_from, T::contains, T::evaluate,
    T::evaluate_twice, T::finds_keys, T::footprint, T::ids, T::new, T::output_from, T::output_into, T::try_out,
    T::with_builtins); };
const _: fn() = || { use plimsoll::thunk::Reservations as T; let _ = (T::ahead_of, T::decode, T::in_the_way, T::key,
    T::own); };
const _: fn() = || { use plimsoll::thunk::Resolution as T; let _ = (T::of); };
const _: fn() = || { use plimsoll::thunk::Resolve as T; let _ = (T::is); };
const _: fn() = || { use plimsoll::thunk::Seen as T; let _ = (T::add_key, T::add_range, T::into_guards); };
const _: fn() = || { use plimsoll::thunk::Write as T; let _ = (T::new); };
const _: fn() = || { use plimsoll::time::Hlc as T; let _ = (T::MAX, T::ZERO, T::bits, T::counter, T::from_bits,
    T::from_unix_millis, T::minus, T::next, T::plus, T::prev, T::unix_millis); };
const _: fn() = || { use plimsoll::time::HybridClock as T; let _ = (T::begin_epoch, T::ceiling, T::issue, T::last, T::new,
    T::observe, T::promise_ahead, T::raise_ceiling); };
const _: fn() = || { use plimsoll::time::Monotonic as T; let _ = (T::NEVER, T::minus, T::plus, T::since); };
const _: fn() = || { use plimsoll::time::Timestamp as T; let _ = (T::last_at); };
const _: fn() = || { use plimsoll::time::WallTime as T; let _ = (T::unix_millis); };
const _: fn() = || { use plimsoll::transaction::Abort as T; let _ = (T::ends_attempt, T::within_bounds, T::without_wording);
    };
const _: fn() = || { use plimsoll::transaction::Content as T; let _ = (T::UNKNOWN, T::bits, T::from_bits, T::may_be, T::of);
    };
const _: fn() = || { use plimsoll::transaction::Footprint as T; let _ = (T::and, T::conflicts_with, T::in_order, T::is_empty,
    T::keys, T::len, T::may_read, T::may_scan, T::may_write, T::new, T::scan); };
const _: fn() = || { use plimsoll::transaction::Record as T; let _ = (T::weight); };
