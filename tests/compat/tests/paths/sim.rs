//! The items of `plimsoll_sim`, the variants of its enums, and its methods.

const _: () = { use plimsoll_sim::{Kit, bound, bundled, calibrate, calibration, client, clock, cost, delays, export,
    kit, network, page, placement, port, queue, recording, report, run, scenario, shrink, study, swarm, sweep, topology,
    watch, world}; };
const _: () = { use plimsoll_sim::bound::{commit_ms, group_ms}; };
const _: () = { use plimsoll_sim::bundled::{SCENARIOS, descriptions, load}; };
const _: () = { use plimsoll_sim::calibrate::{Measurements, Row, fit, for_fitting, for_validating, name_of, table,
    validate}; };
const _: () = { use plimsoll_sim::calibration::{BUNDLED, Calibration, Effort, Price}; };
const _: () = { use plimsoll_sim::client::{Ask, CallKind, Counts, Doubts, End, Ending, Event, Fleet, FleetSettings,
    Latencies, Mix, Next, Pace, Recorder, RegionMeasures, Reply, Script, Scripts, Spread, Turn, scripts}; };
const _: () = { use plimsoll_sim::clock::{Clock, START_UNIX_MS}; };
const _: () = { use plimsoll_sim::cost::{Cpu, Disk}; };
const _: () = { use plimsoll_sim::delays::{Delays, GivenDelays, SAME_REGION_RTT_MS, between}; };
const _: () = { use plimsoll_sim::export::{Checker}; };
const _: () = { use plimsoll_sim::kit::{Arrivals, Call, CallEnd, Failed, Kit, Memory, Passed, State, Stream, Told,
    sometimes}; };
const _: () = { use plimsoll_sim::network::{Arrival, Network, NetworkCounts}; };
const _: () = { use plimsoll_sim::page::{of_placement, of_run, of_study, of_sweep}; };
const _: () = { use plimsoll_sim::placement::{Aim, Asked, Broken, Proposal, REPLICAS_MAX, Service, Wish, propose,
    trial}; };
const _: () = { use plimsoll_sim::placement::trial::{Case, Trial, try_out}; };
const _: () = { use plimsoll_sim::port::{Action, Answer, ClientRequest, ClientResponse, Clients, RequestBody,
    ResponseBody}; };
const _: () = { use plimsoll_sim::queue::{Queue, Slab}; };
const _: () = { use plimsoll_sim::recording::{Around, Recording}; };
const _: () = { use plimsoll_sim::report::{Asides, Busy, CheckViolation, Judgement, Percentiles, RegionReport, Report,
    RunFacts, Span, Transactions}; };
const _: () = { use plimsoll_sim::run::{Finished, logs_at_epoch_end, run}; };
const _: () = { use plimsoll_sim::scenario::{ChangeConfig, ClientKind, ClockConfig, ClockStepConfig, CopyDiskConfig,
    CpuConfig, CrashConfig, CutConfig, DelayTable, DiskConfig, DiskFault, DiskFaultConfig, ExpectConfig, FaultClass,
    FaultsConfig, GapConfig, GroupsConfig, InvariantsConfig, Layout, LinkConfig, LoseDiskConfig, MachineConfig,
    NamedCalibration, NetworkConfig, NodePlace, PauseConfig, Place, PlacedKeys, Planted, PoisonConfig, Problem,
    ProfileBase, ProfileConfig, Scenario, ScenarioError, SlowConfig, SlowPart, StrangerConfig, SwarmConfig, SwarmMode,
    SwarmWorld, ThroughputConfig, Transport, WorldConfig}; };
const _: () = { use plimsoll_sim::shrink::{Shrunk, shrink, shrink_faults, shrink_load}; };
const _: () = { use plimsoll_sim::study::{Change, Earlier, Estimate, Row, Shift, Study, Variable, columns, study}; };
const _: () = { use plimsoll_sim::swarm::{budget, draw}; };
const _: () = { use plimsoll_sim::swarm::budget::{check}; };
const _: () = { use plimsoll_sim::sweep::{Failure, Recovery, SlowRecovery, Summary, sweep}; };
const _: () = { use plimsoll_sim::topology::{Topology}; };
const _: () = { use plimsoll_sim::watch::{Session, serve}; };
const _: () = { use plimsoll_sim::world::{Breach, Content, Crash, DISK_SAMPLE_US, DiskSample, Ending, EventKind,
    MessageCounts, NodeSummary, Progress, Rule, Run, SAMPLE_US, ThreadSummary, TraceEntry, World}; };
const _: () = { use plimsoll_sim::client::Ask::{Find, Pause, Read, Submit}; };
const _: () = { use plimsoll_sim::client::CallKind::{AfterRead, BoundedRead, SnapshotRead, StrictRead, Transaction}; };
const _: () = { use plimsoll_sim::client::End::{Aborted, Ok, Refused, Unknown}; };
const _: () = { use plimsoll_sim::client::Event::{Begin, Replied}; };
const _: () = { use plimsoll_sim::client::Next::{Ask, Done}; };
const _: () = { use plimsoll_sim::client::Pace::{Closed, Open}; };
const _: () = { use plimsoll_sim::client::Reply::{Aborted, Committed, Found, Passed, Refused, Rows, Stale, Unknown}; };
const _: () = { use plimsoll_sim::client::Turn::{Begin, RestUntil}; };
const _: () = { use plimsoll_sim::export::Checker::{Elle, Porcupine}; };
const _: () = { use plimsoll_sim::kit::CallEnd::{Committed, Nothing, Unknown}; };
const _: () = { use plimsoll_sim::placement::Aim::{Broken, Longest, Mean}; };
const _: () = { use plimsoll_sim::port::Action::{Send, WakeAt}; };
const _: () = { use plimsoll_sim::port::RequestBody::{Find, Read, Resolve, Status, Submit}; };
const _: () = { use plimsoll_sim::port::ResponseBody::{Found, Refused, Rows, Settled, Status, Unknown}; };
const _: () = { use plimsoll_sim::recording::Around::{Entry, Moment, Transaction}; };
const _: () = { use plimsoll_sim::report::Judgement::{Fail, Pass, Unknown}; };
const _: () = { use plimsoll_sim::scenario::ClientKind::{Library, Plain}; };
const _: () = { use plimsoll_sim::scenario::DelayTable::{Aws, Gcp}; };
const _: () = { use plimsoll_sim::scenario::DiskFault::{Full, Rot, RotLast, SyncError, WriteError}; };
const _: () = { use plimsoll_sim::scenario::FaultClass::{ClockBeyondLimit, ClockStep, Crash, CrashAtSend, CrashAtSync,
    CutNonTransitive, CutOneWay, CutSymmetric, DiskCopied, DiskFull, DiskLost, DiskRestored, DiskRot, DiskSyncError,
    DiskWriteError, Duplicate, Late, Loss, MajorityGone, MembershipChange, NumberReused, OtherGenesis, Pause, Placement,
    Poison, Reorder, Resign, SlowCpu, SlowDisk, SlowLink, Stranger, Stutter}; };
const _: () = { use plimsoll_sim::scenario::InvariantsConfig::{Cheap, Full}; };
const _: () = { use plimsoll_sim::scenario::Layout::{Apart, Embedded, Together}; };
const _: () = { use plimsoll_sim::scenario::Place::{Node, Region}; };
const _: () = { use plimsoll_sim::scenario::Planted::{EarlyReply, HedgeNewId, MinorityWatermark, OtherOrder,
    StaleStrictRead}; };
const _: () = { use plimsoll_sim::scenario::ProfileBase::{Lan, Wan}; };
const _: () = { use plimsoll_sim::scenario::SlowPart::{Cpu, Disk, Link, Quota, Thunk}; };
const _: () = { use plimsoll_sim::scenario::SwarmMode::{Budget, Exceed}; };
const _: () = { use plimsoll_sim::scenario::SwarmWorld::{Drawn, Given}; };
const _: () = { use plimsoll_sim::scenario::Transport::{Datagrams, Quic, Stream}; };
const _: () = { use plimsoll_sim::study::Shift::{Better, Unknown, WithinChance, Worse}; };
const _: () = { use plimsoll_sim::world::Ending::{OutOfTime, Settled}; };
const _: () = { use plimsoll_sim::world::EventKind::{ClientWake, Fault, Flushed, Frame, Freed, Gone, Request, Response,
    Sample, Synced, Wake, Worked}; };
const _: () = { use plimsoll_sim::world::Rule::{Conduct, Durability, Invariant, Storage}; };
const _: fn() = || { use plimsoll_sim::Kit as T; let _ = (T::check, T::clients, T::faults, T::groups, T::name, T::new,
    T::nodes, T::run, T::sometimes, T::spares, T::staging, T::swarm, T::swarm_faults); };
const _: fn() = || { use plimsoll_sim::calibrate::Measurements as T; let _ = (T::of); };
const _: fn() = || { use plimsoll_sim::calibration::Calibration as T; let _ = (T::load, T::to_toml); };
const _: fn() = || { use plimsoll_sim::calibration::Price as T; let _ = (T::of); };
const _: fn() = || { use plimsoll_sim::client::Counts as T; let _ = (T::aborted_all, T::unknown); };
const _: fn() = || { use plimsoll_sim::client::Ending as T; let _ = (T::of); };
const _: fn() = || { use plimsoll_sim::client::Fleet as T; let _ = (T::final_reads_unanswered, T::into_recorder,
    T::recorder); };
const _: fn() = || { use plimsoll_sim::client::Latencies as T; let _ = (T::count, T::max_ms, T::quantile_ms); };
const _: fn() = || { use plimsoll_sim::client::Recorder as T; let _ = (T::measured_seconds); };
const _: fn() = || { use plimsoll_sim::client::Reply as T; let _ = (T::end, T::is_answer); };
const _: fn() = || { use plimsoll_sim::client::Spread as T; let _ = (T::of); };
const _: fn() = || { use plimsoll_sim::clock::Clock as T; let _ = (T::moment_us, T::new, T::now, T::offset_ns_at, T::set,
    T::shift); };
const _: fn() = || { use plimsoll_sim::cost::Cpu as T; let _ = (T::begin, T::busy_us, T::crash, T::pause, T::slow, T::work);
    };
const _: fn() = || { use plimsoll_sim::cost::Disk as T; let _ = (T::busy_us, T::bytes, T::crash, T::new, T::on_synced,
    T::slow, T::syncing, T::syncs, T::time_us, T::write); };
const _: fn() = || { use plimsoll_sim::delays::Delays as T; let _ = (T::of, T::regions, T::rtt_ms); };
const _: fn() = || { use plimsoll_sim::export::Checker as T; let _ = (T::can_judge, T::extension); };
const _: fn() = || { use plimsoll_sim::kit::Memory as T; let _ = (T::client); };
const _: fn() = || { use plimsoll_sim::kit::State as T; let _ = (T::at, T::get, T::is_empty, T::len, T::range); };
const _: fn() = || { use plimsoll_sim::network::Network as T; let _ = (T::busy_us, T::counts, T::cut_frames, T::new, T::send,
    T::word_arrives); };
const _: fn() = || { use plimsoll_sim::placement::trial::Case as T; let _ = (T::mean_ms, T::name); };
const _: fn() = || { use plimsoll_sim::placement::trial::Trial as T; let _ = (T::judgement, T::title); };
const _: fn() = || { use plimsoll_sim::recording::Recording as T; let _ = (T::of); };
const _: fn() = || { use plimsoll_sim::report::Busy as T; let _ = (T::is_saturated); };
const _: fn() = || { use plimsoll_sim::report::Judgement as T; let _ = (T::name); };
const _: fn() = || { use plimsoll_sim::report::Report as T; let _ = (T::judgement, T::new, T::table); };
const _: fn() = || { use plimsoll_sim::scenario::FaultClass as T; let _ = (T::ALL, T::counted_as, T::is_possible); };
const _: fn() = || { use plimsoll_sim::scenario::FaultsConfig as T; let _ = (T::core_bug, T::count, T::group_bug); };
const _: fn() = || { use plimsoll_sim::scenario::InvariantsConfig as T; let _ = (T::resolve); };
const _: fn() = || { use plimsoll_sim::scenario::MachineConfig as T; let _ = (T::core_count); };
const _: fn() = || { use plimsoll_sim::scenario::ProfileConfig as T; let _ = (T::resolve); };
const _: fn() = || { use plimsoll_sim::scenario::Scenario as T; let _ = (T::check, T::first_members, T::load, T::parse,
    T::spares); };
const _: fn() = || { use plimsoll_sim::scenario::WorldConfig as T; let _ = (T::has_client_distances, T::lacks_nodes,
    T::node_count); };
const _: fn() = || { use plimsoll_sim::study::Earlier as T; let _ = (T::changes, T::load); };
const _: fn() = || { use plimsoll_sim::study::Study as T; let _ = (T::judgement, T::table); };
const _: fn() = || { use plimsoll_sim::sweep::Summary as T; let _ = (T::is_pass, T::judgement, T::table); };
const _: fn() = || { use plimsoll_sim::topology::Topology as T; let _ = (T::distance_ms, T::fronts_in, T::groups, T::id_of,
    T::is_front, T::layout, T::name_of, T::nearest_regions, T::new, T::node_count, T::node_of, T::nodes_at, T::nodes_in,
    T::nodes_of, T::one_way_ms, T::region_of, T::regions, T::rtt_ms); };
const _: fn() = || { use plimsoll_sim::watch::Session as T; let _ = (T::new); };
const _: fn() = || { use plimsoll_sim::world::EventKind as T; let _ = (T::ALL); };
