//! The clients of a single-node simulation run, and their shared state.
//!
//! Every response is checked against the invariants before it updates the model.

pub mod admin;
pub mod consume;
pub mod lookup;
pub mod produce;
pub mod read;
pub mod session;

use super::invariants::{self, Check, Violation};
use super::model::{AckedBatch, FetchResult, Model};
use super::security::SecurityContext;
use millrace_rt::Mono;
use millrace_rt::sim::{MachineId, Sim};
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use millrace_rt as rt;

/// Where the clients run: the broker's crashes do not touch them.
pub const CLIENTS: MachineId = MachineId(1);

/// Kafka's codes that clients meet here.
pub mod code {
    pub const OFFSET_OUT_OF_RANGE: i16 = 1;
    pub const CORRUPT_MESSAGE: i16 = 2;
    pub const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
    pub const NOT_LEADER_OR_FOLLOWER: i16 = 6;
    pub const REQUEST_TIMED_OUT: i16 = 7;
    pub const BROKER_NOT_AVAILABLE: i16 = 8;
    pub const REPLICA_NOT_AVAILABLE: i16 = 9;
    pub const TOPIC_ALREADY_EXISTS: i16 = 36;
    pub const INVALID_PARTITIONS: i16 = 37;
    pub const NOT_CONTROLLER: i16 = 41;
    pub const OUT_OF_ORDER_SEQUENCE: i16 = 45;
    pub const DUPLICATE_SEQUENCE: i16 = 46;
    pub const KAFKA_STORAGE_ERROR: i16 = 56;
    pub const LOG_DIR_NOT_FOUND: i16 = 57;
    pub const FETCH_SESSION_ID_NOT_FOUND: i16 = 70;
    pub const INVALID_FETCH_SESSION_EPOCH: i16 = 71;

    /// Whether the same request may succeed later.
    pub fn is_retriable(code: i16) -> bool {
        matches!(
            code,
            CORRUPT_MESSAGE
                | NOT_LEADER_OR_FOLLOWER
                | REQUEST_TIMED_OUT
                | BROKER_NOT_AVAILABLE
                | NOT_CONTROLLER
                | OUT_OF_ORDER_SEQUENCE
                | KAFKA_STORAGE_ERROR
        )
    }
}

/// The state shared by the clients and the driver.
pub struct ClientContext {
    pub sim: Sim,
    pub model: RefCell<Model>,
    /// Present if some clients authenticate.
    pub security: Option<Rc<SecurityContext>>,
    violation: RefCell<Option<Violation>>,
    running: Cell<usize>,
    /// Counts the broker's ends: an answer is of the life that its request was sent in.
    life: Cell<u64>,
    narrate: bool,
}

/// When a request was sent, and to which broker incarnation.
#[derive(Clone, Copy, Debug)]
pub struct RequestStamp {
    pub at: Mono,
    life: u64,
}

impl ClientContext {
    pub fn new(sim: Sim, guard: Option<Rc<SecurityContext>>, narrate: bool) -> Rc<ClientContext> {
        Rc::new(ClientContext {
            sim,
            model: RefCell::default(),
            security: guard,
            violation: RefCell::default(),
            running: Cell::new(0),
            life: Cell::new(0),
            narrate,
        })
    }

    /// Starts a client whose end `settled` waits for.
    pub fn start(self: &Rc<Self>, client: impl Future<Output = ()> + 'static) {
        self.running.set(self.running.get() + 1);
        let shared = self.clone();
        let _runs_by_itself = self.sim.spawn_on(CLIENTS, async move {
            client.await;
            shared.running.set(shared.running.get() - 1);
        });
    }

    /// Whether every client has come to its end.
    pub fn settled(&self) -> bool {
        self.running.get() == 0
    }

    pub fn running(&self) -> usize {
        self.running.get()
    }

    /// The broker is gone, and what it had not on disk.
    pub fn broker_ended(&self) {
        self.life.set(self.life.get() + 1);
        self.model.borrow_mut().forget_cached();
    }

    pub fn stamp_request(&self) -> RequestStamp {
        RequestStamp {
            at: rt::now(),
            life: self.life.get(),
        }
    }

    /// Records the first violation. Returns whether the check passed.
    pub fn record_check(&self, check: Check) -> bool {
        match check {
            Ok(()) => true,
            Err(violation) => {
                self.violation.borrow_mut().get_or_insert(violation);
                false
            }
        }
    }

    pub fn violation(&self) -> Option<Violation> {
        let found = self.violation.borrow().clone();
        found.or_else(|| self.security.as_ref()?.violation())
    }

    /// Prints a line of the run that is being replayed.
    pub fn trace(&self, line: impl FnOnce() -> String) {
        if self.narrate {
            let ms = self.sim.now().as_nanos() as f64 / 1e6;
            println!("{ms:10.3} ms  {}", line());
        }
    }

    pub fn below(&self, n: u64) -> u64 {
        self.sim.random() % n.max(1)
    }

    /// A pause before trying again: short, and never twice the same.
    pub async fn pause(&self, us_max: u64) {
        rt::sleep(Duration::from_micros(1 + self.below(us_max))).await;
    }

    /// A pause before trying again, longer with each try: what is stuck for minutes is cheap to watch.
    pub async fn back_off(&self, tries: &mut u32) {
        *tries += 1;
        self.pause(4_000 << (*tries).min(9)).await;
    }

    /// Takes in an acknowledgement of what was `asked`.
    pub fn acked(&self, asked: RequestStamp, acked: &AckedBatch) {
        let mut model = self.model.borrow_mut();
        // The topic may be going away: what is said about it is of no use any more.
        if !model.is_certain(acked.place) {
            return;
        }
        // From the memory of a broker that is gone.
        if model.caching(acked.place).is_some() && asked.life != self.life.get() {
            return;
        }
        if self.record_check(invariants::check_acked(&model, acked)) {
            model.record_acked(acked);
        }
    }

    /// Takes in a partition's answer to a fetch.
    pub fn read(&self, read: &FetchResult) {
        let mut model = self.model.borrow_mut();
        if !model.is_certain(read.place) {
            return;
        }
        if self.record_check(invariants::check_read(&model, read)) {
            model.record_read(read);
        }
    }
}
