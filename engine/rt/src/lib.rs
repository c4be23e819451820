//! The runtime abstraction: tasks, time, randomness, files, sockets and the inbox of a shard.
//!
//! Every call acts on the runtime of the calling thread: glommio or Tokio on a shard, or the simulator inside
//! `sim::Sim::block_on`. The simulator needs the Cargo feature `sim`, which the broker binary does not enable.

mod backend;
mod dispatch;
pub mod dns;
mod file;
mod flush_method;
pub mod fs;
mod glommio;
mod inbox;
mod join;
pub mod net;
mod real;
mod shortage;
#[cfg(feature = "sim")]
pub mod sim;
mod start;
pub mod sync;
mod task;
#[cfg(test)]
mod tests;
pub mod time;
mod tls;
mod tokio;

pub use backend::IoBackend;
pub use file::{BLOCK, DirectBuf, File, OpenOptions, Overwritable, ReadBuf};
pub use flush_method::FlushMethod;
pub use inbox::{InboxReceiver, InboxSender, inbox};
pub use join::join_all;
pub use net::{DetachedStream, Listener, Peer, Pulse, ReadHalf, TcpStats, TcpStream, WriteHalf};
pub use shortage::ResourceShortage;
pub use start::{ShardConfig, ShardThreads, delay_flushes, run_one, run_shards};
pub use sync::{Notified, Notify, OneReceiver, OneSender, Permit, Semaphore, oneshot};
pub use task::suspend_blocking;
pub use task::{
    Class, Joined, blocking, random_u64, should_yield, spawn, spawn_joined, splitmix64,
    yield_if_needed, yield_now,
};
pub use time::{Mono, now, sleep, sleep_until, timeout, wall_ms};
pub use time::{aligned_deadline, until};
pub use tls::TlsSession;
