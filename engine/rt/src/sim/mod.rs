//! The deterministic simulator: virtual time, seeded scheduling, and simulated disks and network.
//!
//! The same seed and code always produce the same simulation run (see `Sim::trace`).

mod core;
mod disk;
mod file;
mod fsops;
mod net;

pub(super) use self::core::{current, note_idle_wait, now};
pub(super) use file::SimFile;
pub(super) use fsops::SimFs;
pub(super) use net::{DetachedSim, SimListener, SimStream};

use std::future::Future;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use self::core::Core;
pub use self::disk::DeviceLimits;
pub use self::net::Traffic;
use super::Joined;
use super::task::Class;
use super::time::Mono;

/// A simulated machine with a disk and an address, whose tasks live and die together. A task runs on the node of the
/// task that started it. The future given to [`Sim::block_on`] runs on [`MachineId::FIRST`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MachineId(pub u32);

impl MachineId {
    /// The default node.
    pub const FIRST: MachineId = MachineId(0);
}

/// A uniform choice between two durations, both included.
#[derive(Clone, Copy, Debug)]
pub struct Between(pub Duration, pub Duration);

/// Speeds, sizes and fault rates. Rates are in parts per million of operations, zero by default.
#[derive(Clone, Debug)]
pub struct SimConfig {
    /// Wall clock at the start, Unix milliseconds.
    pub wall_start_ms: i64,
    /// Time of a disk read.
    pub read: Between,
    /// Time of a disk write.
    pub write: Between,
    /// Time of a flush.
    pub sync: Between,
    /// Time of an open, rename, listing and the like.
    pub metadata: Between,
    /// Time of `rt::blocking`.
    pub blocking: Between,
    /// One-way time of a network packet.
    pub packet: Between,
    /// Operations (disk and network) that take twenty times as long.
    pub slow_ppm: u32,
    /// Reads that fail with EIO.
    pub read_error_ppm: u32,
    /// Writes that fail with EIO, possibly half done.
    pub write_error_ppm: u32,
    /// Flushes that fail with EIO. The data they covered is then randomly durable or lost.
    pub sync_error_ppm: u32,
    /// Network writes that reset their connection.
    pub reset_ppm: u32,
    /// Bytes in flight or unread, per direction of a connection.
    pub window_bytes: usize,
    /// Time until a connect to an unreachable node fails.
    pub connect_timeout: Duration,
    /// Size of each disk in bytes.
    pub disk_bytes: u64,
    /// Whether the sync of one file covers in-place overwrites of others, as on ext4: see [`super::Overwritable`].
    pub shares_flush: bool,
    /// Polls after which `block_on` panics, because some task spins.
    pub polls_max: u64,
}

impl Default for SimConfig {
    fn default() -> Self {
        let us = Duration::from_micros;
        SimConfig {
            wall_start_ms: 1_700_000_000_000,
            read: Between(us(20), us(200)),
            write: Between(us(10), us(120)),
            sync: Between(us(20), us(300)),
            metadata: Between(us(5), us(60)),
            blocking: Between(us(2), us(50)),
            packet: Between(us(10), us(100)),
            slow_ppm: 2_000,
            read_error_ppm: 0,
            write_error_ppm: 0,
            sync_error_ppm: 0,
            reset_ppm: 0,
            window_bytes: 128 << 10,
            connect_timeout: Duration::from_secs(5),
            disk_bytes: 1 << 34,
            shares_flush: true,
            polls_max: 200_000_000,
        }
    }
}

/// What happens to unsynced data in a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsynced {
    /// All of it is lost.
    Lost,
    /// All of it survives; operations in flight survive in part.
    Kept,
    /// A seeded subset survives, in units of 512-byte sectors.
    Random,
    /// Like `Random`, but torn sectors may also hold garbage.
    Garbage,
}

/// How a node crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashPolicy {
    /// The machine stops: tasks, sockets and unsynced data are lost.
    Power {
        /// What happens to unsynced data.
        data: Unsynced,
        /// What happens to unsynced directory entries: `Lost`, `Kept`, or a seeded subset for the other two.
        names: Unsynced,
    },
    /// Only the process dies. Completed writes stay, still unsynced; writes in flight happen in whole, in part or not
    /// at all.
    Process,
}

impl CrashPolicy {
    /// Power loss after which a seeded subset of the unsynced data survives.
    pub const POWER: CrashPolicy = CrashPolicy::Power {
        data: Unsynced::Random,
        names: Unsynced::Random,
    };
    /// Power loss after which no unsynced data survives.
    pub const POWER_LOST: CrashPolicy = CrashPolicy::Power {
        data: Unsynced::Lost,
        names: Unsynced::Lost,
    };
    /// The most different policies, for a simulation run to choose from.
    pub const KINDS: [CrashPolicy; 4] = [
        CrashPolicy::Process,
        CrashPolicy::POWER,
        CrashPolicy::POWER_LOST,
        CrashPolicy::Power {
            data: Unsynced::Garbage,
            names: Unsynced::Random,
        },
    ];
}

/// A simulation. Clones refer to the same one; [`Sim::handle`] returns it to code that runs inside.
#[derive(Clone)]
pub struct Sim(Rc<Core>, #[allow(dead_code)] Rc<Owner>);

/// Ends the tasks when the last handle is dropped. They may own the core in a cycle.
struct Owner(std::rc::Weak<Core>);

impl Drop for Owner {
    fn drop(&mut self) {
        if let Some(core) = self.0.upgrade() {
            core.drop_tasks(|_| true);
        }
    }
}

impl Sim {
    /// A new simulation: empty disks, time zero, no tasks.
    pub fn new(seed: u64, cfg: SimConfig) -> Sim {
        let core = Core::new(seed, cfg);
        let owner = Rc::new(Owner(Rc::downgrade(&core)));
        core.set_owner(Rc::downgrade(&owner));
        Sim(core, owner)
    }

    /// The simulation that this code runs in.
    ///
    /// # Panics
    /// Outside a simulation.
    pub fn handle() -> Sim {
        let core = current().expect("not inside a simulation");
        let owner = core.owner().expect("the simulation has ended");
        Sim(core, owner)
    }

    /// The seed.
    pub fn seed(&self) -> u64 {
        self.0.seed()
    }

    /// Runs `f`, along with all other tasks, until `f` completes. The other tasks continue in the next call.
    ///
    /// # Panics
    /// With the panic of any task, when nothing can ever run again because the tasks wait for each other, or after
    /// `SimConfig::polls_max` polls. Prints the seed.
    pub fn block_on<T>(&self, f: impl Future<Output = T>) -> T {
        self.0.block_on(f)
    }

    /// Alias of [`block_on`](Self::block_on).
    pub fn run<T>(&self, f: impl Future<Output = T>) -> T {
        self.block_on(f)
    }

    /// Like [`block_on`](Self::block_on), but stops when the disks have taken `steps` steps since the simulation began,
    /// with `None` if `f` is not done by then. A crash right afterwards falls directly after that step.
    pub fn block_on_until<T>(&self, steps: u64, f: impl Future<Output = T>) -> Option<T> {
        self.0.block_on_until(steps, f)
    }

    /// Reads, writes, flushes and changes of names on all disks so far.
    pub fn disk_steps(&self) -> u64 {
        self.0.disk_steps()
    }

    /// Starts a task on a node, as a shard of a simulated broker.
    pub fn spawn_on<T: 'static>(
        &self,
        node: MachineId,
        f: impl Future<Output = T> + 'static,
    ) -> Joined<T> {
        self.0
            .with_node(node, || super::spawn_joined(Class::Background, f))
    }

    /// Assigns the tasks that `spawn` starts, and their descendants, to a shard of the current node, for [`Sim::wakeups`].
    pub fn on_shard<T>(&self, shard: usize, spawn: impl FnOnce() -> T) -> T {
        self.0.with_shard(shard, spawn)
    }

    /// How often a shard has woken up, for any reason: the number of distinct instants at which its tasks ran.
    pub fn wakeups(&self, node: MachineId, shard: usize) -> u64 {
        self.0.wakeups(node, shard)
    }

    /// Crashes all nodes.
    pub fn crash(&self, policy: CrashPolicy) {
        for node in self.0.nodes() {
            self.0.crash_node(node, policy);
        }
    }

    /// Crashes one node. Its tasks are dropped (the calling task, too, when it next waits), its sockets are reset, and
    /// `policy` decides what remains on its disk. The future given to `block_on` is never dropped.
    pub fn crash_node(&self, node: MachineId, policy: CrashPolicy) {
        self.0.crash_node(node, policy);
    }

    /// A checksum of the seed and of everything that happened: every poll, its time, every disk and network event.
    pub fn trace(&self) -> u64 {
        self.0.trace()
    }

    /// The node whose task runs now.
    pub fn node(&self) -> MachineId {
        self.0.node()
    }

    /// Number of polls so far.
    pub fn polls(&self) -> u64 {
        self.0.polls()
    }

    /// Virtual time.
    pub fn now(&self) -> Mono {
        self.0.now()
    }

    /// Moves the wall clock (not the monotonic one) by `delta_ms`.
    pub fn jump_wall(&self, delta_ms: i64) {
        self.0.jump_wall(delta_ms);
    }

    /// Sets how far the wall clock of one node is off.
    pub fn set_wall_off(&self, node: MachineId, by_ms: i64) {
        self.0.set_wall_off(node, by_ms);
    }

    /// Stops the tasks of a node, as SIGSTOP does. Its connections stay open.
    pub fn freeze(&self, node: MachineId) {
        self.0.freeze(node);
    }

    /// Lets a node go on.
    pub fn thaw(&self, node: MachineId) {
        self.0.thaw(node);
    }

    /// Exchanges the disks of two nodes, neither of which runs. A node that never ran has an empty one.
    pub fn swap_disks(&self, a: MachineId, b: MachineId) {
        self.0.swap_disks(a, b);
    }

    /// A random number from the simulation's sequence, for tests that make choices.
    pub fn random(&self) -> u64 {
        self.0.random()
    }

    /// The disk of the first node.
    pub fn disk(&self) -> SimDisk {
        self.disk_of(MachineId::FIRST)
    }

    /// The disk of a node.
    pub fn disk_of(&self, node: MachineId) -> SimDisk {
        SimDisk(self.0.clone(), node)
    }

    /// The network.
    pub fn net(&self) -> SimNet {
        SimNet(self.0.clone())
    }
}

/// Test hooks of a simulated disk.
#[derive(Clone)]
pub struct SimDisk(Rc<Core>, MachineId);

impl SimDisk {
    /// The next `n` reads fail with EIO.
    pub fn fail_next_reads(&self, n: u32) {
        self.fail(disk::FaultOp::Read, None, n, libc::EIO);
    }

    /// The next `n` writes fail with EIO, each possibly half done.
    pub fn fail_next_writes(&self, n: u32) {
        self.fail(disk::FaultOp::Write, None, n, libc::EIO);
    }

    /// The next `n` flushes fail with EIO. The data they covered is randomly durable or lost, and no later flush
    /// restores it. Overwrites that [share a flush](SimConfig::shares_flush) stay unsynced instead.
    pub fn fail_next_syncs(&self, n: u32) {
        self.fail(disk::FaultOp::Sync, None, n, libc::EIO);
    }

    /// The next `n` operations of this kind on `path` fail with EIO.
    pub fn fail_next_on(&self, path: &Path, op: FaultOn, n: u32) {
        self.fail(op.into(), Some(path.to_owned()), n, libc::EIO);
    }

    /// The next `n` operations of this kind fail with this error number. Failed writes may be half done.
    pub fn fail_next_with(&self, op: FaultOn, n: u32, errno: i32) {
        self.fail(op.into(), None, n, errno);
    }

    /// With `true`, opening any file or directory fails with EMFILE. Open files keep working.
    pub fn use_up_descriptors(&self, out: bool) {
        self.0.with_disk(self.1, |d| d.set_out_of_descriptors(out));
    }

    fn fail(&self, op: disk::FaultOp, path: Option<PathBuf>, n: u32, errno: i32) {
        self.inspect(|d| d.add_fault(op, path, n, errno));
    }

    /// Cancels all faults that have not occurred yet.
    pub fn heal(&self) {
        self.0.with_disk(self.1, |d| d.clear_faults());
    }

    /// Inverts one bit (0..8) of a file, both in its durable content and in what readers see.
    ///
    /// # Panics
    /// If the file or the byte does not exist.
    pub fn flip_bit(&self, path: &Path, byte: u64, bit: u8) {
        self.inspect(|d| d.flip_bit(path, byte, bit));
    }

    /// Sets the size of the root device. If more is in use, every growth fails until enough is freed.
    pub fn set_capacity(&self, bytes: u64) {
        self.0.with_disk(self.1, |d| d.set_capacity(bytes));
    }

    /// Adds `extra` to every operation that starts within the next `lasting`.
    pub fn latency_spike(&self, extra: Duration, lasting: Duration) {
        let until = self.0.now() + lasting;
        self.0.with_disk(self.1, |d| d.set_spike(extra, until));
    }

    /// All files, sorted by path.
    pub fn files(&self) -> Vec<PathBuf> {
        self.0.with_disk(self.1, |d| d.files())
    }

    /// The content that a reader sees now; `None` if the file does not exist.
    pub fn read_raw(&self, path: &Path) -> Option<Vec<u8>> {
        self.inspect(|d| d.read_raw(path))
    }

    /// The content that is certain to survive a crash, if the name does; `None` if the file does not exist.
    pub fn read_durable(&self, path: &Path) -> Option<Vec<u8>> {
        self.inspect(|d| d.read_durable(path))
    }

    /// Replaces or creates a file and its parent directories, durably and without the running code noticing.
    pub fn write_raw(&self, path: &Path, content: &[u8]) {
        self.inspect(|d| d.write_raw(path, content));
    }

    /// Gives a file a second name, as another process would. The name is durable once its directory is flushed.
    ///
    /// # Panics
    /// If the file or the directory of `link` does not exist.
    pub fn hard_link(&self, file: &Path, link: &Path) {
        let linked = self.inspect(|d| d.hard_link(file, link));
        linked.expect("the file and the directory exist");
    }

    /// Number of ENOSPC failures since the disk was created.
    pub fn refused(&self) -> u64 {
        self.0.with_disk(self.1, |d| d.refused())
    }

    /// Bytes in use on the root device.
    pub fn used(&self) -> u64 {
        self.0.with_disk(self.1, |d| d.used())
    }
}

/// The kind of operation that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultOn {
    /// Reads.
    Read,
    /// Writes.
    Write,
    /// Flushes.
    Sync,
}

impl From<FaultOn> for disk::FaultOp {
    fn from(on: FaultOn) -> disk::FaultOp {
        match on {
            FaultOn::Read => disk::FaultOp::Read,
            FaultOn::Write => disk::FaultOp::Write,
            FaultOn::Sync => disk::FaultOp::Sync,
        }
    }
}

/// Test hooks of the simulated network.
#[derive(Clone)]
pub struct SimNet(Rc<Core>);

impl SimNet {
    /// Blocks all traffic between the two nodes until healed. Connections stay open, and their data waits.
    pub fn partition(&self, a: MachineId, b: MachineId) {
        self.0.net_cut(a, b);
        self.0.net_cut(b, a);
    }

    /// Blocks what one node sends to another. What comes back arrives.
    pub fn cut(&self, from: MachineId, to: MachineId) {
        self.0.net_cut(from, to);
    }

    /// Drops the packets above `bytes` that one node sends to another. A connection stalls at its first such write, until healed.
    pub fn limit_mtu(&self, from: MachineId, to: MachineId, bytes: usize) {
        self.0.net_limit_mtu(from, to, bytes);
    }

    /// Loses this percentage of the writes that one node sends to another. Each arrives after a retransmission timeout.
    pub fn lose(&self, from: MachineId, to: MachineId, percent: u32) {
        self.0.net_lose(from, to, percent * 10_000);
    }

    /// Has traffic take so much longer, both ways.
    pub fn slow(&self, a: MachineId, b: MachineId, extra: Duration) {
        self.0.net_slow(a, b, extra);
        self.0.net_slow(b, a, extra);
    }

    /// Ends what is wrong between the two nodes.
    pub fn heal(&self, a: MachineId, b: MachineId) {
        self.0.net_heal(a, b);
    }

    /// Resets all connections between the two nodes, or within one.
    pub fn reset_between(&self, a: MachineId, b: MachineId) {
        self.0.net_reset_between(a, b);
    }

    /// Frees a listening address for another machine. The connections of its listener stay open.
    pub fn unbind(&self, address: std::net::SocketAddr) {
        self.0.net_unbind(address);
    }

    /// Sets the addresses that a host name resolves to. With none, the name does not resolve.
    pub fn set_name(&self, host: &str, addresses: &[std::net::IpAddr]) {
        self.0.net_set_name(host, addresses);
    }

    /// Sets the addresses of a machine's interfaces.
    pub fn set_addresses(&self, node: MachineId, addresses: &[std::net::IpAddr]) {
        self.0.net_set_addresses(node, addresses);
    }

    pub fn traffic(&self, node: MachineId) -> Traffic {
        self.0.net_traffic(node)
    }

    /// Number of open connection ends: two for each connection.
    pub fn open_ends(&self) -> usize {
        self.0.net_open_ends()
    }
}
