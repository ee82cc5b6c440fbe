//! A machine whose data is larger than its memory: its caches forget, its runs have many small
//! files, and its disk threads take their time, end in any order, and meet bad sectors. At
//! times it runs out of file descriptors, or can start no thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, channel};

use plimsoll_engine::engine::{DiskJob, Question, use_disk_threads};

use super::super::event::Event;
use super::super::outside::Outside;
use super::{Caller, Host};

/// Before so many of the worker's steps the caches are emptied.
const EVICTED: f64 = 0.1;
const SPOILT: f64 = 0.005;

/// Before so many of the worker's steps the file descriptors run out, for at most so many attempts.
const NO_DESCRIPTORS: f64 = 0.02;
const REFUSALS_MAX: u64 = 16;
const PAUSE_NS: u64 = 1_000_000;

/// Before so many steps a shortage of threads begins or ends.
const THREADS_CHANGE: f64 = 0.02;

#[derive(Default)]
struct ThreadLimit {
    is_reached: AtomicBool,
    /// The jobs that were refused, and are not yet counted as faults.
    refused: AtomicU64,
}

/// The work of the disk threads of one process.
pub(super) struct DiskThreads {
    jobs: Receiver<DiskJob>,
    limit: Arc<ThreadLimit>,
    questions: Vec<Question<Caller>>,
}

impl Host {
    pub(super) fn start_disk_threads(&mut self, outside: &Outside) {
        if let Some(running) = self.running.as_mut().filter(|_| outside.cold.is_some()) {
            let ((spawned, jobs), questions) = (channel(), Vec::new());
            let limit = Arc::<ThreadLimit>::default();
            let of_spawn = Arc::clone(&limit);
            use_disk_threads(&running.stores.worker, true, move |job| {
                let is_refused = of_spawn.is_reached.load(Relaxed);
                of_spawn.refused.fetch_add(is_refused.into(), Relaxed);
                !is_refused && spawned.send(job).is_ok()
            });
            running.desk.disk_threads = Some(DiskThreads { jobs, limit, questions });
            self.storage.disk().make_cold();
        }
    }

    /// What may happen between two tasks of the worker and the reader.
    pub(super) fn stir_caches(&mut self, outside: &mut Outside) {
        let (Some(running), Some(random)) = (&self.running, &mut outside.cold) else {
            return;
        };
        if random.chance(EVICTED) {
            running.stores.worker.starve(2_048 << random.below(4));
        }
        self.executor.work(self.storage.pauses.take() * PAUSE_NS);
        if random.chance(NO_DESCRIPTORS) {
            self.storage
                .disk()
                .refuse_descriptors(1 + random.below(REFUSALS_MAX) as u32);
        }
        if let Some(DiskThreads { limit, .. }) = &running.desk.disk_threads {
            limit.is_reached.fetch_xor(random.chance(THREADS_CHANGE), Relaxed);
            if let refused @ 1.. = limit.refused.swap(0, Relaxed) {
                *outside.faults.entry("no-thread").or_default() += refused;
            }
        }
        let threads = running.desk.disk_threads.as_ref().filter(|_| random.chance(0.3));
        if let Some(DiskJob::Prefetch(prefetch)) = threads.and_then(|threads| threads.jobs.try_recv().ok()) {
            *outside.faults.entry("prefetch").or_default() += 1;
            prefetch();
        }
    }

    pub(super) fn ask_cold(&mut self, question: Question<Caller>, outside: &mut Outside) {
        let threads = self
            .running
            .as_mut()
            .and_then(|running| running.desk.disk_threads.as_mut());
        if let Some((threads, random)) = threads.zip(outside.cold.as_mut()) {
            threads.questions.push(question);
            // A few outlast a flush or a snapshot.
            let longest_us = if random.chance(0.02) { 1_500_000 } else { 4_000 };
            let (node, incarnation) = (self.machine as u16, self.incarnation);
            outside.queue.push(
                self.executor.work(0) + random.below(longest_us),
                Event::Loaded { node, incarnation },
            );
        }
    }

    /// The disk answers one of the threads that wait.
    pub(in crate::world) fn on_loaded(&mut self, time_us: u64, outside: &mut Outside) {
        let (Some(running), Some(random)) = (&mut self.running, &mut outside.cold) else {
            return;
        };
        let waiting = &mut running
            .desk
            .disk_threads
            .as_mut()
            .expect("they have the question")
            .questions;
        let question = waiting.swap_remove(random.below(waiting.len() as u64) as usize);
        // Only a peer can patch what could not be read.
        let is_spoilt = random.chance(SPOILT)
            && outside
                .topology
                .groups()
                .all(|group| outside.topology.nodes_of(group).len() > 1);
        self.executor.begin(time_us);
        self.storage.disk().spoil_next_read(is_spoilt);
        let read = running.stores.reader.run_cold(question, &mut running.desk.done);
        let has_failed = !self.storage.disk().spoil_next_read(false) && is_spoilt;
        *outside
            .faults
            .entry(if has_failed { "cold-read-failed" } else { "cold-read" })
            .or_default() += 1;
        match read {
            Ok(()) => self.follow_up(outside),
            Err(error) => self.fail(time_us, &error, outside),
        }
    }
}
