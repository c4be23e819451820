//! Lets concurrent callers share a checkpoint. Each covers all partitions of the shard, so one per partition would take quadratic time.

use super::Partitions;
use millrace_rt::Semaphore;
use std::cell::Cell;
use std::io;

pub(super) struct GroupCheckpoints {
    turn: Semaphore,
    begun: Cell<u64>,
    /// The number of the last one that has succeeded.
    durable: Cell<u64>,
}

impl Default for GroupCheckpoints {
    fn default() -> GroupCheckpoints {
        GroupCheckpoints {
            turn: Semaphore::new(1),
            begun: Cell::new(0),
            durable: Cell::new(0),
        }
    }
}

impl Partitions {
    /// Returns once a checkpoint that began after this call is durable.
    pub(crate) async fn await_checkpoint(&self) -> io::Result<()> {
        let state = &self.state.group_checkpoints;
        let too_early = state.begun.get();
        let _turn = state.turn.acquire(1).await;
        if state.durable.get() <= too_early {
            state.begun.update(|begun| begun + 1);
            self.writeback().write_checkpoint_now(Ok(())).await?;
            state.durable.set(state.begun.get());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::api::{EngineConfig, Mailboxes};
    use crate::node;
    use millrace_rt as rt;
    use millrace_rt::sim::{Sim, SimConfig};

    #[test]
    fn callers_that_arrive_during_a_checkpoint_share_the_next_one() {
        Sim::new(1, SimConfig::default()).block_on(async {
            let config = EngineConfig::new("/data".into());
            let (shard, _shutdown) = node::start(config, 0, Mailboxes::new(1)).await.unwrap();
            let partitions = shard.partitions();
            let call = async |_| {
                partitions.await_checkpoint().await.unwrap();
                partitions.state.group_checkpoints.durable.get()
            };
            assert_eq!(rt::join_all((0..4).map(call)).await, [1, 2, 2, 2]);
        });
    }
}
