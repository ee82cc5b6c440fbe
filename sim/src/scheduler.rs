//! Threads that share the cores of machines, in virtual time.
//!
//! A thread does its jobs in order, and sleeps when it has none. Waking it costs processor time,
//! and an idle core needs a moment to start. So a busy thread pays less for each job, as a real one
//! does. Threads that are ready wait for a core in one queue, and give it up after a time slice. A
//! process can be stopped, slowed down, or held to a quota.
//!
//! The scheduler knows nothing of nodes. Its owner calls [`Scheduler::on_due`] at the moments that
//! it finds in [`Scheduler::dues`].

use std::collections::VecDeque;
use std::ops::Range;

use plimsoll_workload::random::Stream;
use plimsoll_workload::trial::{Probes, Spread};

use crate::calibration::{Effort, Price};

/// How long a thread keeps a core for which others wait: the slice of Linux on two cores.
const SLICE_NS: u64 = 1_400_000;

/// The time after which a quota is renewed.
const PERIOD_NS: u64 = 20_000_000;

/// All threads of a world, whose jobs are of type `J`.
pub(crate) struct Scheduler<J> {
    /// Moments in microseconds, each with a thread for which [`Scheduler::on_due`] is to be called.
    pub(crate) dues: Vec<(u64, usize)>,
    threads: Vec<Runner<J>>,
    processes: Vec<Process>,
    machines: Vec<Cores>,
    wake_us: Spread,
    /// Nanoseconds that work takes for each microsecond of its price.
    work_ns: Spread,
    /// The time in which work is counted.
    counted_us: Range<u64>,
    random: Stream,
}

struct Cores {
    idle: usize,
    ready: VecDeque<usize>,
}

struct Process {
    machine: usize,
    stopped_until_ns: u64,
    slowness: f64,
    quota: Option<Quota>,
}

/// Processor time for each period. What a process takes beyond it, it pays back in later periods.
struct Quota {
    each_ns: u64,
    period: u64,
    used_ns: u64,
}

/// A thread.
struct Runner<J> {
    process: usize,
    price: Price,
    /// Each job with the processor time that it still needs.
    jobs: VecDeque<(u64, J)>,
    state: State,
    /// When its present slice ends.
    yields_ns: u64,
    effort: Effort,
    busy_ns: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Asleep,
    /// It waits for a core.
    Ready,
    /// Its process may not run before this nanosecond.
    Held(u64),
    /// It works until this nanosecond.
    Running(u64),
    /// It has finished a job at this nanosecond, and still has its core.
    Between(u64),
}

impl Process {
    /// The first moment from now on at which it may run.
    fn may_run_ns(&mut self, now_ns: u64) -> u64 {
        let renewed_ns = self.quota.as_mut().map_or(0, |quota| {
            let passed = (now_ns / PERIOD_NS).saturating_sub(quota.period);
            quota.used_ns = quota.used_ns.saturating_sub(passed * quota.each_ns);
            quota.period += passed;
            match quota.used_ns < quota.each_ns {
                true => 0,
                false => (quota.period + 1) * PERIOD_NS,
            }
        });
        now_ns.max(renewed_ns).max(self.stopped_until_ns)
    }
}

impl<J> Scheduler<J> {
    /// A scheduler without machines, which counts the work of the time `counted_us`.
    pub(crate) fn new(probes: &Probes, counted_us: Range<u64>, random: Stream) -> Self {
        let mean_us = probes.work_us.mean();
        Self {
            dues: Vec::new(),
            threads: Vec::new(),
            processes: Vec::new(),
            machines: Vec::new(),
            wake_us: probes.wake_us,
            work_ns: Spread(probes.work_us.0.map(|us| us / mean_us * 1e3)),
            counted_us,
            random,
        }
    }

    /// Adds a machine, on which the processes run that are added next.
    pub(crate) fn add_machine(&mut self, cores: usize) {
        let ready = VecDeque::new();
        self.machines.push(Cores { idle: cores, ready });
    }

    /// Adds a process with a thread for each price. Both are numbered from 0 as they are added.
    pub(crate) fn add_process(&mut self, prices: &[Price]) {
        self.threads.extend(prices.iter().map(|price| Runner {
            process: self.processes.len(),
            price: *price,
            jobs: VecDeque::new(),
            state: State::Asleep,
            yields_ns: 0,
            effort: Effort::default(),
            busy_ns: 0,
        }));
        self.processes.push(Process {
            machine: self.machines.len() - 1,
            stopped_until_ns: 0,
            slowness: 1.0,
            quota: None,
        });
    }

    /// Gives a thread a job.
    pub(crate) fn post(&mut self, now_us: u64, thread: usize, mut effort: Effort, job: J) {
        let runner = &mut self.threads[thread];
        let is_asleep = runner.state == State::Asleep;
        effort.wakes = u64::from(is_asleep);
        if self.counted_us.contains(&now_us) {
            runner.effort.add(effort);
        }
        let cost_ns = runner.price.of(effort) * self.work_ns.at(self.random.unit());
        let cost_ns = cost_ns * self.processes[runner.process].slowness;
        runner.jobs.push_back((cost_ns as u64, job));
        if is_asleep {
            self.wake(now_us * 1_000, thread);
        }
    }

    /// Returns the job that the thread has finished now, if there is one. The caller carries it out,
    /// and then calls [`Scheduler::go_on`].
    pub(crate) fn on_due(&mut self, now_us: u64, thread: usize) -> Option<J> {
        let runner = &mut self.threads[thread];
        match runner.state {
            State::Held(until_ns) if until_ns.div_ceil(1_000) == now_us => self.wake(until_ns, thread),
            State::Running(until_ns) if until_ns.div_ceil(1_000) == now_us => {
                runner.state = State::Between(until_ns);
                let may_end = self.processes[runner.process].stopped_until_ns <= until_ns;
                match runner.jobs.pop_front_if(|(left_ns, _)| *left_ns == 0 && may_end) {
                    Some((_, job)) => return Some(job),
                    None => self.go_on(thread),
                }
            }
            // The process was killed after this moment was asked for.
            _ => {}
        }
        None
    }

    /// The thread begins its next job, or leaves its core.
    pub(crate) fn go_on(&mut self, thread: usize) {
        let runner = &mut self.threads[thread];
        let State::Between(now_ns) = runner.state else {
            return;
        };
        let machine = self.processes[runner.process].machine;
        if runner.jobs.is_empty() {
            runner.state = State::Asleep;
        } else if runner.yields_ns <= now_ns {
            runner.state = State::Ready;
            self.machines[machine].ready.push_back(thread);
        } else if self.run(now_ns, thread) {
            return;
        }
        self.release(now_ns, machine);
    }

    fn wake(&mut self, now_ns: u64, thread: usize) {
        let machine = self.processes[self.threads[thread].process].machine;
        let cores = &mut self.machines[machine];
        self.threads[thread].state = State::Ready;
        cores.ready.push_back(thread);
        if cores.idle > 0 {
            cores.idle -= 1;
            let late_ns = (self.wake_us.at(self.random.unit()) * 1e3) as u64;
            self.release(now_ns + late_ns, machine);
        }
    }

    /// A core is free for the next thread that is ready.
    fn release(&mut self, now_ns: u64, machine: usize) {
        while let Some(thread) = self.machines[machine].ready.pop_front() {
            self.threads[thread].yields_ns = now_ns + SLICE_NS;
            if self.run(now_ns, thread) {
                return;
            }
        }
        self.machines[machine].idle += 1;
    }

    /// A thread with a core works on its first job. Returns `false` if its process may not run.
    fn run(&mut self, now_ns: u64, thread: usize) -> bool {
        let runner = &mut self.threads[thread];
        let process = &mut self.processes[runner.process];
        let may_run_ns = process.may_run_ns(now_ns);
        if may_run_ns > now_ns {
            runner.state = State::Held(may_run_ns);
            self.dues.push((may_run_ns.div_ceil(1_000), thread));
            return false;
        }
        let (left_ns, _) = runner.jobs.front_mut().expect("a thread without a job sleeps");
        let piece_ns = (*left_ns).min(runner.yields_ns - now_ns);
        *left_ns -= piece_ns;
        if let Some(quota) = &mut process.quota {
            quota.used_ns += piece_ns;
        }
        if self.counted_us.contains(&(now_ns / 1_000)) {
            runner.busy_ns += piece_ns;
        }
        runner.state = State::Running(now_ns + piece_ns);
        self.dues.push(((now_ns + piece_ns).div_ceil(1_000), thread));
        true
    }

    /// Ends a process: its jobs are dropped, and its cores are free.
    pub(crate) fn kill(&mut self, now_us: u64, process: usize) {
        self.processes[process].stopped_until_ns = 0;
        let (machine, mut freed) = (self.processes[process].machine, 0);
        let ready = &mut self.machines[machine].ready;
        ready.retain(|thread| self.threads[*thread].process != process);
        for runner in self.threads.iter_mut().filter(|runner| runner.process == process) {
            freed += usize::from(matches!(runner.state, State::Running(_) | State::Between(_)));
            runner.state = State::Asleep;
            runner.jobs.clear();
        }
        (0..freed).for_each(|_| self.release(now_us * 1_000, machine));
    }

    /// A process finishes no job before this moment.
    pub(crate) fn stop(&mut self, process: usize, until_us: u64) {
        let stopped_until_ns = &mut self.processes[process].stopped_until_ns;
        *stopped_until_ns = (until_us * 1_000).max(*stopped_until_ns);
    }

    /// New jobs of a process take this many times as long.
    pub(crate) fn slow(&mut self, process: usize, factor: f64) {
        self.processes[process].slowness = factor;
    }

    /// A process has one part in `parts` of one core from now on. With 1 it has no quota.
    pub(crate) fn ration(&mut self, process: usize, parts: f64) {
        self.processes[process].quota = (parts > 1.0).then(|| Quota {
            each_ns: (PERIOD_NS as f64 / parts).ceil() as u64,
            period: 0,
            used_ns: 0,
        });
    }

    /// How many jobs a thread has.
    pub(crate) fn waiting(&self, thread: usize) -> usize {
        self.threads[thread].jobs.len()
    }

    /// What a thread was given in the counted time, and the share of that time in which it worked.
    pub(crate) fn used(&self, thread: usize) -> (Effort, f64) {
        let counted_ns = (self.counted_us.end - self.counted_us.start).max(1) * 1_000;
        let runner = &self.threads[thread];
        (runner.effort, runner.busy_ns as f64 / counted_ns as f64)
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_workload::random::Seed;

    use super::*;
    use crate::calibration::{BUNDLED, Calibration};
    use crate::queue::Queue;

    /// Two processes of one thread each. An item takes 1 us, a wake 10, and an idle core 5 to start.
    fn two(cores: usize) -> Scheduler<char> {
        let probes = Calibration::load(BUNDLED).unwrap().probes;
        let mut scheduler = Scheduler::new(&probes, 0..1_000, Seed(1).stream("test"));
        (scheduler.wake_us, scheduler.work_ns) = (Spread([5.0; 10]), Spread([1e3; 10]));
        scheduler.add_machine(cores);
        (0..2).for_each(|_| scheduler.add_process(&[Price::new([10.0, 0.0, 1.0, 0.0])]));
        scheduler
    }

    /// Posts jobs, each with its thread and items. Returns when each ends.
    fn ends(mut scheduler: Scheduler<char>, jobs: &[(usize, u64, char)]) -> Vec<(char, u64)> {
        for (thread, items, job) in jobs {
            scheduler.post(0, *thread, Effort::items(*items), *job);
        }
        let (mut queue, mut ends) = (Queue::default(), Vec::new());
        loop {
            scheduler.dues.drain(..).for_each(|(us, thread)| queue.push(us, thread));
            let Some((now_us, thread)) = queue.pop() else {
                return ends;
            };
            ends.extend(scheduler.on_due(now_us, thread).map(|job| (job, now_us)));
            scheduler.go_on(thread);
        }
    }

    #[test]
    fn a_thread_is_woken_once_for_all_its_jobs_and_waits_if_no_core_is_free() {
        let jobs = [(0, 100, 'a'), (1, 50, 'b'), (0, 100, 'c')];
        assert_eq!(ends(two(2), &jobs), [('b', 65), ('a', 115), ('c', 215)]);
        assert_eq!(ends(two(1), &jobs), [('a', 115), ('c', 215), ('b', 275)]);
    }

    #[test]
    fn a_long_job_gives_way_after_a_slice() {
        assert_eq!(
            ends(two(1), &[(0, 5_000, 'a'), (1, 50, 'b')]),
            [('b', 1_465), ('a', 5_075)]
        );
    }

    #[test]
    fn a_process_that_is_stopped_or_killed_leaves_its_core_to_others() {
        let [mut stopped, mut killed] = [two(1), two(1)];
        stopped.post(0, 0, Effort::items(100), 'a');
        stopped.stop(0, 9_000);
        assert_eq!(ends(stopped, &[(1, 50, 'b')]), [('b', 175), ('a', 9_005)]);
        killed.post(0, 0, Effort::items(100), 'a');
        killed.kill(0, 0);
        assert_eq!(ends(killed, &[(1, 50, 'b')]), [('b', 65)]);
    }

    #[test]
    fn a_twentieth_of_a_core_makes_work_twenty_times_as_long() {
        let mut scheduler = two(2);
        scheduler.ration(0, 20.0);
        let (_, end_us) = ends(scheduler, &[(0, 100_000, 'a')])[0];
        assert!((1_950_000..2_050_000).contains(&end_us), "{end_us}");
    }
}
