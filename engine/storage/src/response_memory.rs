//! The memory budget for fetch responses, held from before the read until the client has received them.
//!
//! Reads wait rather than exceed one and a half times the budget, so slow consumers cause latency instead of exhausting memory. Small reads
//! have half a budget of their own, so that consumers at the log end do not wait behind slow consumers with large fetches.

use millrace_rt::{self as rt, Mono, Notify};
use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;

/// The budget and its use, in bytes.
#[derive(Default)]
pub struct ResponseMemory {
    max: u64,
    used: Cell<u64>,
    /// The part of `used` that small reads hold.
    small: Cell<u64>,
    freed: Notify,
    waiting: Cell<usize>,
    /// Notified when a read begins to wait.
    waiter_added: Notify,
}

/// Bytes of a response that count against its shard's budget until this is dropped.
pub struct ResponseBytes {
    memory: Rc<ResponseMemory>,
    bytes: u64,
    small: bool,
    requested_at: Mono,
}

impl Drop for ResponseBytes {
    fn drop(&mut self) {
        if self.small {
            self.memory.small.set(self.memory.small.get() - self.bytes);
        }
        self.memory.used.set(self.memory.used.get() - self.bytes);
        self.memory.freed.notify_all();
    }
}

impl ResponseBytes {
    pub fn bytes(&self) -> usize {
        self.bytes as usize
    }

    /// When the memory was requested. A fetch requests it as soon as its wait for records is over.
    pub fn requested_at(&self) -> Mono {
        self.requested_at
    }

    /// Adjusts the reservation to the bytes that were read.
    pub fn resized(mut self, bytes: usize) -> ResponseBytes {
        if self.small {
            let small = &self.memory.small;
            small.set(small.get() - self.bytes + bytes as u64);
        }
        let used = self.memory.used.get() - self.bytes;
        self.bytes = bytes as u64;
        self.memory.used.set(used + self.bytes);
        self.memory.freed.notify_all();
        self
    }
}

impl ResponseMemory {
    pub fn new(max: u64) -> Rc<ResponseMemory> {
        Rc::new(ResponseMemory {
            max,
            ..ResponseMemory::default()
        })
    }

    /// Resolves while a read waits for memory, so that slow consumers can be made to release some.
    pub async fn shortage(&self) {
        loop {
            let short = self.waiter_added.notified();
            if self.waiting.get() > 0 {
                return;
            }
            short.await;
        }
    }

    /// Reserves memory for a small read. Returns `None` if other small reads still hold their entire share at the deadline.
    pub async fn reserve_small(
        self: &Rc<Self>,
        bytes: usize,
        deadline: Mono,
    ) -> Option<ResponseBytes> {
        let requested_at = rt::now();
        loop {
            let freed = self.freed.notified();
            let small = self.small.get() + bytes as u64;
            if small <= self.max / 2 {
                self.small.set(small);
                let mut held = self.charge(bytes, requested_at);
                held.small = true;
                return Some(held);
            }
            self.wait(freed, deadline).await?;
        }
    }

    /// Waits until memory is released; `None` if the deadline has passed.
    async fn wait(&self, freed: impl Future<Output = ()>, deadline: Mono) -> Option<()> {
        let left = deadline - rt::now();
        let _waiter = WaiterGuard::new(self);
        if left.is_zero() {
            return None;
        }
        rt::timeout(left, freed).await
    }

    pub fn used(&self) -> u64 {
        self.used.get()
    }

    /// The rest of the budget.
    pub fn available(&self) -> usize {
        self.max.saturating_sub(self.used.get()) as usize
    }

    /// Counts bytes that are in memory already. Never waits.
    pub fn hold(self: &Rc<Self>, bytes: usize) -> ResponseBytes {
        self.charge(bytes, rt::now())
    }

    fn charge(self: &Rc<Self>, bytes: usize, requested_at: Mono) -> ResponseBytes {
        let bytes = bytes as u64;
        self.used.set(self.used.get() + bytes);
        ResponseBytes {
            memory: self.clone(),
            bytes,
            small: false,
            requested_at,
        }
    }

    /// Reserves between `needed` and `wanted` bytes for a read. Returns `None` if too little is free by the deadline.
    pub async fn reserve(
        self: &Rc<Self>,
        wanted: usize,
        needed: usize,
        deadline: Mono,
    ) -> Option<ResponseBytes> {
        let requested_at = rt::now();
        loop {
            let freed = self.freed.notified();
            let bytes = wanted.min(self.available().max(needed));
            let fits = self.used.get() + bytes as u64 <= self.max + self.max / 2;
            // A single read may be larger than the budget.
            if fits || self.used.get() == 0 {
                return Some(self.charge(bytes, requested_at));
            }
            self.wait(freed, deadline).await?;
        }
    }
}

/// Counts a waiting read, until it is dropped.
struct WaiterGuard<'a>(&'a ResponseMemory);

impl WaiterGuard<'_> {
    fn new(memory: &ResponseMemory) -> WaiterGuard<'_> {
        memory.waiting.set(memory.waiting.get() + 1);
        memory.waiter_added.notify_all();
        WaiterGuard(memory)
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.waiting.set(self.0.waiting.get() - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_rt::sim::{Sim, SimConfig};
    use std::time::Duration;

    #[test]
    fn reservation_over_budget_waits_for_a_release() {
        Sim::new(1, SimConfig::default()).block_on(async {
            let memory = ResponseMemory::new(100);
            let soon = || rt::now() + Duration::from_secs(1);
            let most = memory.reserve(90, 10, soon()).await.unwrap();
            let rest = memory.reserve(90, 10, soon()).await.unwrap();
            assert_eq!(
                (most.bytes(), rest.bytes(), memory.available()),
                (90, 10, 0)
            );
            let over = memory.reserve(90, 50, soon()).await.unwrap();
            assert_eq!((over.bytes(), memory.used()), (50, 150));
            let small = memory.reserve_small(50, soon()).await.unwrap();
            assert!(memory.reserve_small(1, soon()).await.is_none());
            let next = {
                let memory = memory.clone();
                rt::spawn_joined(rt::Class::Network, async move {
                    let next = memory.reserve_small(1, rt::now() + Duration::from_secs(1));
                    next.await.map(|taken| taken.bytes())
                })
            };
            rt::yield_now().await;
            drop(small);
            assert_eq!(next.await, Some(1));
            assert!(
                rt::timeout(Duration::from_secs(1), memory.shortage())
                    .await
                    .is_none()
            );
            let begun = rt::now();
            assert!(memory.reserve(90, 10, soon()).await.is_none());
            assert_eq!(rt::now().since(begun), Duration::from_secs(1));
            let waiter = {
                let (memory, deadline) = (memory.clone(), soon());
                rt::spawn_joined(rt::Class::Network, async move {
                    memory
                        .reserve(90, 10, deadline)
                        .await
                        .map(|taken| taken.bytes())
                })
            };
            memory.shortage().await;
            let most = most.resized(80);
            assert_eq!(waiter.await, Some(10));
            drop((most, rest, over));
            assert_eq!(memory.used(), 0);
            let alone = memory.reserve(1_000, 1_000, soon()).await.unwrap();
            assert_eq!(alone.bytes(), 1_000);
        });
    }
}
