//! The event loop of a load thread, with one epoll instance for its connections. It only sends due requests and counts responses.

use crate::clock::{self, Nanos};
use crate::connect::Connected;
use crate::consumer::Consumer;
use crate::error::PerfError;
use crate::poll::{Poll, Ready};
use crate::producer::{ByteBudget, EndToEnd};
use crate::progress::Counter;
use crate::run_state::{Connections, RunState};
use crate::stats::{RunStats, Window};
use std::time::Duration;

/// How long after the window what belongs to it is still sent, answered and read.
const DRAIN: Duration = Duration::from_secs(5);
/// Sending ends earlier, or the requests in flight of an overloaded broker would count as lost.
const DRAIN_SENDING: Duration = Duration::from_secs(3);
/// The longest sleep, so that a thread soon notices when the others have finished.
const SLEEP_MAX: Duration = Duration::from_millis(10);

/// When and how a thread runs its connections.
pub(crate) struct Load {
    /// Nothing leaves before.
    pub start: Nanos,
    /// What counts; requests leave from before it (the warm-up) until its end.
    pub window: Window,
    /// Ends the run when so many bytes of batches were produced.
    pub allowance: ByteBudget,
    /// Asks for events without pause instead of sleeping: exact, and takes a whole core.
    pub spin: bool,
    /// Set to the bytes counted so far.
    pub counted_bytes: Counter,
}

/// The counters of a finished load.
pub struct LoadResult {
    pub produced: RunStats,
    pub consumed: RunStats,
    pub backfilled: RunStats,
    /// From the intended time of sending to the batch being in a reader's hands; only with both sides.
    pub end_to_end: Option<EndToEnd>,
    /// Batches acknowledged but not read when waiting ended; their latency is counted as until then.
    pub unread: u64,
    /// Fetches that brought nothing.
    pub empty_responses: u64,
    /// Share of the time in which the busiest thread did not wait, 0 to 1.
    pub busy: f64,
}

/// Runs one thread's connections, and adds their counters to `state`. Returns the time at which they finished.
pub(crate) fn drive_share(
    own: Connected,
    load: Load,
    state: &RunState,
) -> Result<Nanos, PerfError> {
    let mut unfinished = Connections::of(&own);
    let (mut producers, mut consumers) = (own.producers, own.consumers);
    let (window, mut allowance) = (load.window, load.allowance);
    // Of the consumers, those from here on are the backfill's.
    let tails = consumers.len();
    consumers.extend(own.backfill);
    let mut poll = Poll::new()?;
    for (token, producer) in producers.iter().enumerate() {
        poll.add(&producer.stream, token as u64)?;
    }
    for (index, consumer) in consumers.iter().enumerate() {
        poll.add(&consumer.stream, (producers.len() + index) as u64)?;
    }
    let LoadResult {
        mut produced,
        mut consumed,
        mut backfilled,
        end_to_end: mut both,
        ..
    } = state.fork();
    let (mut stop, mut counted) = (window.to, 0);
    std::thread::sleep(Duration::from_nanos(load.start.since(clock::now())));
    let started = clock::now();
    let mut now = started;
    let mut idle_ns = 0;
    let mut ready: Vec<Ready> = Vec::new();
    loop {
        // What was meant for before the end leaves after it, if it could not before: its latency is then known.
        if now < stop.after(DRAIN_SENDING) {
            for producer in &mut producers {
                producer.fill(now, stop, &mut allowance);
            }
        }
        for (index, consumer) in consumers.iter_mut().enumerate() {
            if index < tails || now >= window.from {
                consumer.fill(now);
            }
        }
        for (token, producer) in producers.iter_mut().enumerate() {
            let blocked = producer
                .flush(&mut produced)
                .map_err(PerfError::at(producer.broker))?;
            if blocked != producer.wants_write {
                producer.wants_write = blocked;
                poll.want_write(&producer.stream, token as u64, blocked)?;
            }
        }
        for (index, consumer) in consumers.iter_mut().enumerate() {
            let blocked = consumer.flush().map_err(PerfError::at(consumer.broker))?;
            if blocked != consumer.wants_write {
                consumer.wants_write = blocked;
                poll.want_write(&consumer.stream, (producers.len() + index) as u64, blocked)?;
            }
        }
        let produced_all = producers
            .iter()
            .all(|producer| producer.is_done(now, stop, &allowance))
            && state.finish_producers(std::mem::take(&mut unfinished.producers));
        let over = match &both {
            // Tailing consumers are done when they have read everything that was produced.
            Some(both) => {
                produced_all && both.pairing.unread() == 0 && (now >= stop || allowance.is_spent())
            }
            None if tails == 0 && state.has_producers => produced_all,
            None => now >= stop || consumers.iter().all(Consumer::is_done),
        };
        if over || now >= stop.after(DRAIN) || state.is_aborted() {
            break;
        }
        let wakes_at = producers
            .iter()
            .filter_map(|producer| producer.wakes_at(stop))
            .min()
            .filter(|_| now < stop.after(DRAIN_SENDING));
        let timeout = if load.spin {
            Duration::ZERO
        } else {
            sleep_until(now, wakes_at)
        };
        let before = clock::now();
        poll.wait(timeout, &mut ready)?;
        now = clock::now();
        if ready.is_empty() || !timeout.is_zero() {
            idle_ns += now.since(before);
        }
        for event in ready.iter().filter(|event| event.readable) {
            let token = event.token as usize;
            let consumer = token.checked_sub(producers.len());
            let broker = consumer.map_or_else(|| producers[token].broker, |i| consumers[i].broker);
            let received = match consumer {
                None => producers[token].receive(&mut produced, both.as_mut()),
                Some(index) if index >= tails => consumers[index].receive(&mut backfilled, None),
                Some(index) => consumers[index].receive(&mut consumed, both.as_mut()),
            };
            received.map_err(PerfError::at(broker))?;
        }
        let bytes = backfilled.bytes()
            + if state.has_producers {
                produced.bytes()
            } else {
                consumed.bytes()
            };
        load.counted_bytes
            .add(bytes - std::mem::replace(&mut counted, bytes));
        if unfinished.backfill > 0 && consumers[tails..].iter().all(Consumer::is_done) {
            state.finish_backfill(std::mem::take(&mut unfinished.backfill));
        }
        if state.stop() < stop {
            (stop, now) = (state.stop(), clock::now());
            for account in [&mut produced, &mut consumed, &mut backfilled] {
                account.close(stop);
            }
        }
    }
    let end = clock::now();
    for producer in &mut producers {
        producer.count_incomplete(stop, end, &allowance, &mut produced);
    }
    state.merge(LoadResult {
        produced,
        consumed,
        backfilled,
        end_to_end: both,
        unread: 0,
        empty_responses: consumers
            .iter()
            .map(|consumer| consumer.empty_responses)
            .sum(),
        busy: 1.0 - (idle_ns as f64 / end.since(started).max(1) as f64).min(1.0),
    });
    Ok(end)
}

fn sleep_until(now: Nanos, wakes_at: Option<Nanos>) -> Duration {
    wakes_at.map_or(SLEEP_MAX, |at| {
        Duration::from_nanos(at.since(now)).min(SLEEP_MAX)
    })
}
