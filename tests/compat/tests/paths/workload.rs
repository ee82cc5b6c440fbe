//! The items of `plimsoll_workload`, the variants of its enums, and its methods.

const _: () = { use plimsoll_workload::{AnswerError, Arrivals, Call, Choice, ChoiceError, CounterMode, Data,
    Distribution, FurtherWorkload, ListCode, REGISTER_BYTES, Seen, SetCounters, Work, Workload, WorkloadConfig,
    WorkloadKind, build, check, choice, counter_of, counter_range, groups_of, history, in_second_version, judged_as,
    random, ranges_of, record, registry, registry_for, ring, trial}; };
const _: () = { use plimsoll_workload::check::{Checks, CycleStep, EdgeKind, EvaluatedTransaction, FinalCounters,
    FinalEntry, Observed, OperationEvidence, ReplicaTrace, Verdict, Violation, WatermarkSample, Workload,
    causal_reverse, counter_sums, list_append, liveness, monotone_watermarks, one_ring, registers, replica_agreement,
    strict_serializability, transfer_total, well_formed, witness, witness_from}; };
const _: () = { use plimsoll_workload::history::{Entry, History, MicroOperation, Phase, ReadHistoryError, function}; };
const _: () = { use plimsoll_workload::history::function::{AFTER_READ, SNAPSHOT_READ, STRICT_READ}; };
const _: () = { use plimsoll_workload::random::{Seed, Stream}; };
const _: () = { use plimsoll_workload::record::{Caller, End, Record}; };
const _: () = { use plimsoll_workload::ring::{Turn, turn}; };
const _: () = { use plimsoll_workload::trial::{Figures, Harm, Measured, Probes, SHARES, Spread, Thread, Trial, Used}; };
const _: () = { use plimsoll_workload::AnswerError::{Count, Mismatch, Undecodable}; };
const _: () = { use plimsoll_workload::Arrivals::{Closed, Open}; };
const _: () = { use plimsoll_workload::CounterMode::{Merge, ReadModifyWrite}; };
const _: () = { use plimsoll_workload::Data::{Counters, Lists, Registers}; };
const _: () = { use plimsoll_workload::Distribution::{Hot, Hotspot, Uniform, Zipf}; };
const _: () = { use plimsoll_workload::ListCode::{Both, First, Second}; };
const _: () = { use plimsoll_workload::Seen::{Counter, List, Register}; };
const _: () = { use plimsoll_workload::Work::{Read, Transaction}; };
const _: () = { use plimsoll_workload::WorkloadKind::{CausalReverse, Counter, Cycle, ListAppend, Micro3, Put2, Retwis,
    Transfer, YcsbT}; };
const _: () = { use plimsoll_workload::check::EdgeKind::{Process, ReadWrite, Realtime, WriteRead, WriteWrite}; };
const _: () = { use plimsoll_workload::check::Verdict::{Fail, Pass, Unknown}; };
const _: () = { use plimsoll_workload::check::Workload::{Counters, Inserts, ListAppend, Mixed, Registers, Ring,
    Transfer}; };
const _: () = { use plimsoll_workload::history::MicroOperation::{Add, Append, ReadCounter, ReadList, ReadRegister,
    Write}; };
const _: () = { use plimsoll_workload::history::Phase::{Fail, Info, Invoke, Ok}; };
const _: () = { use plimsoll_workload::history::ReadHistoryError::{Field, Input, Json}; };
const _: () = { use plimsoll_workload::record::End::{Failed, Ok, Unknown}; };
const _: () = { use plimsoll_workload::trial::Harm::{Kill, Nap, Starve}; };
const _: () = { use plimsoll_workload::trial::Thread::{Clients, Executor, Flush, Log, Network, Protocol}; };
const _: fn() = || { use plimsoll_workload::Call as T; let _ = (T::query, T::read, T::steps_of_answer, T::steps_of_output);
    };
const _: fn() = || { use plimsoll_workload::Choice as T; let _ = (T::draw, T::draw_distinct, T::hot, T::hotspot, T::reach,
    T::size, T::uniform, T::zipf); };
const _: fn() = || { use plimsoll_workload::ListCode as T; let _ = (T::registry); };
const _: fn() = || { use plimsoll_workload::WorkloadConfig as T; let _ = (T::is_quiet, T::parts); };
const _: fn() = || { use plimsoll_workload::WorkloadKind as T; let _ = (T::data); };
const _: fn() = || { use plimsoll_workload::check::Checks as T; let _ = (T::new, T::run, T::without); };
const _: fn() = || { use plimsoll_workload::check::EdgeKind as T; let _ = (T::name); };
const _: fn() = || { use plimsoll_workload::check::Observed as T; let _ = (T::history); };
const _: fn() = || { use plimsoll_workload::check::Verdict as T; let _ = (T::is_fail, T::is_pass, T::violations); };
const _: fn() = || { use plimsoll_workload::history::History as T; let _ = (T::write_to_file); };
const _: fn() = || { use plimsoll_workload::history::MicroOperation as T; let _ = (T::is_write); };
const _: fn() = || { use plimsoll_workload::history::Phase as T; let _ = (T::name); };
const _: fn() = || { use plimsoll_workload::random::Seed as T; let _ = (T::stream); };
const _: fn() = || { use plimsoll_workload::random::Stream as T; let _ = (T::below, T::bits, T::chance, T::exponential,
    T::fill, T::unit, T::weighted); };
const _: fn() = || { use plimsoll_workload::record::Record as T; let _ = (T::ended, T::history, T::invoked); };
const _: fn() = || { use plimsoll_workload::trial::Spread as T; let _ = (T::at, T::mean, T::of); };
