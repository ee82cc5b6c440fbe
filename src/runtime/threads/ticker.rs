//! A timer for a task that is precise to microseconds. Those of tokio count whole milliseconds,
//! which is as long as a tick. It may ring once too often, so the task checks what is due.

#[cfg(target_os = "linux")]
pub(super) use linux::Ticker;
#[cfg(not(target_os = "linux"))]
pub(super) use portable::Ticker;

#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::os::fd::OwnedFd;
    use std::task::{Context, Poll};
    use std::time::Duration;

    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
    };
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    /// A timer of the system, which the runtime polls with its sockets.
    pub(in super::super) struct Ticker(AsyncFd<OwnedFd>);

    impl Ticker {
        /// A ticker for tasks of the current runtime.
        #[allow(deprecated, reason = "it is sound for an `OwnedFd`, and its replacement is unsafe")]
        pub(in super::super) fn new() -> io::Result<Self> {
            let timer = timerfd_create(
                TimerfdClockId::Monotonic,
                TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK,
            )?;
            Ok(Self(AsyncFd::with_interest(timer, Interest::READABLE)?))
        }

        /// Replaces the time at which it rings; `None` stops it.
        pub(in super::super) fn set(&self, after: Option<Duration>) {
            // A time of zero stops the timer.
            let after = after.map(|after| after.max(Duration::from_nanos(1)));
            let time = Itimerspec {
                it_interval: Timespec::default(),
                it_value: after.and_then(|after| after.try_into().ok()).unwrap_or_default(),
            };
            timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &time).expect("a timer takes every valid time");
        }

        /// Returns whether it has rung since the last call. The task is woken when it rings again.
        pub(in super::super) fn has_rung(&self, context: &mut Context<'_>) -> bool {
            let mut has_rung = false;
            // Every expiry is an event of its own, so the timer need not be read.
            while let Poll::Ready(Ok(mut ready)) = self.0.poll_read_ready(context) {
                ready.clear_ready();
                has_rung = true;
            }
            has_rung
        }
    }
}

#[cfg(any(test, not(target_os = "linux")))]
#[allow(clippy::disallowed_methods, reason = "the runtime reads the clocks")]
mod portable {
    use std::io;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc::{self, RecvTimeoutError};
    use std::task::Context;
    use std::thread;
    use std::time::{Duration, Instant};

    use futures_util::task::AtomicWaker;

    /// A thread that sleeps until the time that it was sent last.
    pub(in super::super) struct Ticker {
        times: mpsc::Sender<Option<Instant>>,
        bell: Arc<(AtomicBool, AtomicWaker)>,
    }

    impl Ticker {
        pub(in super::super) fn new() -> io::Result<Self> {
            let ((times, set), bell) = (mpsc::channel(), Arc::<(AtomicBool, AtomicWaker)>::default());
            let (rung, mut at) = (Arc::clone(&bell), None::<Instant>);
            thread::Builder::new()
                .name("plimsoll-ticker".to_owned())
                .spawn(move || {
                    loop {
                        let left = at.take().map(|at| at.saturating_duration_since(Instant::now()));
                        match set.recv_timeout(left.unwrap_or(Duration::MAX)) {
                            Ok(next) => at = next,
                            Err(RecvTimeoutError::Disconnected) => return,
                            Err(RecvTimeoutError::Timeout) => {
                                rung.0.store(true, Ordering::SeqCst);
                                rung.1.wake();
                            }
                        }
                    }
                })?;
            Ok(Self { times, bell })
        }

        pub(in super::super) fn set(&self, after: Option<Duration>) {
            // The thread ends only after this value.
            let _ = self
                .times
                .send(after.and_then(|after| Instant::now().checked_add(after)));
        }

        pub(in super::super) fn has_rung(&self, context: &mut Context<'_>) -> bool {
            self.bell.1.register(context.waker());
            self.bell.0.swap(false, Ordering::SeqCst)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::{Context, Poll};
    use std::time::Duration;

    use tokio::time::{Instant, timeout};

    async fn rings_when_set(set: impl Fn(Option<Duration>), has_rung: impl Fn(&mut Context<'_>) -> bool) {
        let (soon, hour) = (Duration::from_millis(3), Duration::from_secs(3_600));
        let rung = || {
            poll_fn(|context| {
                if has_rung(context) {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            })
        };
        for after in [soon, Duration::ZERO, soon] {
            let began = Instant::now();
            set(Some(hour));
            set(Some(after));
            rung().await;
            assert!(began.elapsed() >= after);
        }
        set(None);
        assert!(timeout(10 * soon, rung()).await.is_err());
    }

    #[tokio::test]
    async fn a_ticker_rings_once_at_the_time_that_was_set_last() {
        let (own, portable) = (super::Ticker::new().unwrap(), super::portable::Ticker::new().unwrap());
        rings_when_set(|after| own.set(after), |context| own.has_rung(context)).await;
        rings_when_set(|after| portable.set(after), |context| portable.has_rung(context)).await;
    }
}
