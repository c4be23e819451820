//! The simulated network: listeners, connections, partitions and resets.
//!
//! Bytes arrive in order and at most once. A network partition delays them, and a reset drops them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::super::net::{Peer, TcpStats};
use super::super::time::Mono;
use super::MachineId;
use super::core::{Core, current};
use super::disk::errno;

type SockId = u64;

/// Linux's minimum.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);

struct Piece {
    at: Mono,
    bytes: Box<[u8]>,
    /// Bytes of it that were read.
    read: usize,
}

struct Sock {
    node: MachineId,
    peer: Option<SockId>,
    peer_node: MachineId,
    local: SocketAddr,
    remote: SocketAddr,
    /// Data from the peer, with the arrival time of each piece.
    rx: VecDeque<Piece>,
    rx_bytes: usize,
    last_arrival: Mono,
    /// Arrival time of the peer's end of stream.
    fin_at: Option<Mono>,
    reset_at: Option<Mono>,
    write_shut: bool,
    /// A packet to this end exceeded the MTU, and everything after that packet waits.
    is_black_holed: bool,
    /// On their way to this end.
    lost_segments: u32,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Sock {
    fn wake(&mut self) -> impl Iterator<Item = Waker> + use<> {
        self.reader.take().into_iter().chain(self.writer.take())
    }
}

struct ListenerState {
    id: u64,
    node: MachineId,
    handles: u32,
    queue: VecDeque<SockId>,
    waiting: Vec<Waker>,
}

#[derive(Default)]
pub(super) struct Net {
    socks: BTreeMap<SockId, Sock>,
    listeners: BTreeMap<SocketAddr, ListenerState>,
    /// Sender and receiver whose traffic waits.
    blocked_links: BTreeSet<(MachineId, MachineId)>,
    /// What traffic takes longer, by sender and receiver.
    slow: BTreeMap<(MachineId, MachineId), Duration>,
    /// The largest write that arrives, by sender and receiver.
    mtus: BTreeMap<(MachineId, MachineId), usize>,
    /// The writes per million that are retransmitted, by sender and receiver.
    loss_ppm: BTreeMap<(MachineId, MachineId), u32>,
    /// DNS, by lowercase host name.
    names: BTreeMap<String, Vec<IpAddr>>,
    /// The addresses that each machine takes for its own. Listeners may bind any.
    addresses: BTreeMap<MachineId, Vec<IpAddr>>,
    traffic: BTreeMap<MachineId, Traffic>,
    next: u64,
}

/// What a machine has sent and received. A message is a write that has completed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub messages_sent: u64,
    pub messages_received: u64,
    pub bytes_sent: u64,
    pub bytes_received: u64,
}

/// First port that the simulated system assigns.
const EPHEMERAL: u64 = 32_768;
const EPHEMERAL_COUNT: u64 = 28_000;

fn pair(a: MachineId, b: MachineId) -> (MachineId, MachineId) {
    (a.min(b), a.max(b))
}

fn wake_all(wakers: impl IntoIterator<Item = Waker>) {
    for w in wakers {
        w.wake();
    }
}

impl Net {
    fn is_blocked(&self, from: MachineId, to: MachineId) -> bool {
        self.blocked_links.contains(&(from, to))
    }

    fn extra(&self, from: MachineId, to: MachineId) -> Duration {
        self.slow.get(&(from, to)).copied().unwrap_or_default()
    }

    fn free_port(&mut self) -> u16 {
        self.next += 1;
        (EPHEMERAL + self.next % EPHEMERAL_COUNT) as u16
    }

    fn listener(&mut self, l: &SimListener) -> Option<&mut ListenerState> {
        self.listeners.get_mut(&l.addr).filter(|x| x.id == l.id)
    }

    fn find_listener(&self, addr: SocketAddr) -> Option<SocketAddr> {
        let any: SocketAddr = match addr {
            SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, addr.port()).into(),
            SocketAddr::V6(_) => (std::net::Ipv6Addr::UNSPECIFIED, addr.port()).into(),
        };
        [addr, any]
            .into_iter()
            .find(|a| self.listeners.contains_key(a))
    }

    /// Marks a connection end as reset from `at` on.
    fn reset(&mut self, id: SockId, at: Mono) -> Vec<Waker> {
        match self.socks.get_mut(&id) {
            Some(s) => {
                s.reset_at = Some(s.reset_at.map_or(at, |t| t.min(at)));
                s.wake().collect()
            }
            None => Vec::new(),
        }
    }

    /// Closes one end. The other end reads the end of the stream, or a reset if data was left unread.
    fn close(&mut self, id: SockId, at: Mono) -> Vec<Waker> {
        let Some(s) = self.socks.remove(&id) else {
            return Vec::new();
        };
        let Some(peer) = s.peer else {
            return Vec::new();
        };
        let unread = s.rx_bytes > 0;
        match self.socks.get_mut(&peer) {
            Some(p) => {
                p.peer = None;
                let at = at.max(p.last_arrival);
                if unread {
                    return self.reset(peer, at);
                }
                p.fin_at = p.fin_at.or(Some(at));
                p.wake().collect()
            }
            None => Vec::new(),
        }
    }
}

impl Core {
    fn arrival(&self) -> Mono {
        self.now() + self.pick(self.cfg.packet)
    }

    pub(super) fn net_nodes(&self) -> Vec<MachineId> {
        let net = self.net.borrow();
        let socks = net.socks.values().map(|s| s.node);
        socks
            .chain(net.listeners.values().map(|l| l.node))
            .collect()
    }

    pub(super) fn net_unbind(&self, addr: SocketAddr) {
        self.net.borrow_mut().listeners.remove(&addr);
    }

    pub(super) fn net_set_name(&self, host: &str, addresses: &[IpAddr]) {
        let names = &mut self.net.borrow_mut().names;
        names.insert(host.to_ascii_lowercase(), addresses.to_vec());
    }

    pub(super) fn net_set_addresses(&self, node: MachineId, addresses: &[IpAddr]) {
        let mut net = self.net.borrow_mut();
        net.addresses.insert(node, addresses.to_vec());
    }

    pub(crate) fn net_resolve(&self, host: &str) -> Vec<IpAddr> {
        let net = self.net.borrow();
        let found = net.names.get(&host.to_ascii_lowercase());
        found.cloned().unwrap_or_default()
    }

    pub(crate) fn net_local_addresses(&self) -> Vec<IpAddr> {
        let net = self.net.borrow();
        net.addresses.get(&self.node()).cloned().unwrap_or_default()
    }

    pub(super) fn net_traffic(&self, node: MachineId) -> Traffic {
        self.net
            .borrow()
            .traffic
            .get(&node)
            .copied()
            .unwrap_or_default()
    }

    pub(super) fn net_open_ends(&self) -> usize {
        self.net.borrow().socks.len()
    }

    pub(super) fn net_cut(&self, from: MachineId, to: MachineId) {
        self.net.borrow_mut().blocked_links.insert((from, to));
    }

    pub(super) fn net_slow(&self, from: MachineId, to: MachineId, extra: Duration) {
        self.net.borrow_mut().slow.insert((from, to), extra);
    }

    pub(super) fn net_limit_mtu(&self, from: MachineId, to: MachineId, bytes: usize) {
        self.net.borrow_mut().mtus.insert((from, to), bytes);
    }

    pub(super) fn net_lose(&self, from: MachineId, to: MachineId, ppm: u32) {
        self.net.borrow_mut().loss_ppm.insert((from, to), ppm);
    }

    pub(super) fn net_heal(&self, a: MachineId, b: MachineId) {
        let mut net = self.net.borrow_mut();
        for way in [(a, b), (b, a)] {
            net.blocked_links.remove(&way);
            net.slow.remove(&way);
            net.mtus.remove(&way);
            net.loss_ppm.remove(&way);
        }
        for sock in net.socks.values_mut() {
            sock.is_black_holed &= pair(sock.node, sock.peer_node) != pair(a, b);
        }
        drop(net);
        self.net_wake_all();
    }

    fn net_wake_all(&self) {
        let mut net = self.net.borrow_mut();
        let wakers: Vec<Waker> = net.socks.values_mut().flat_map(Sock::wake).collect();
        drop(net);
        wake_all(wakers);
    }

    pub(super) fn net_reset_between(&self, a: MachineId, b: MachineId) {
        let now = self.now();
        let mut net = self.net.borrow_mut();
        let ids: Vec<SockId> = net
            .socks
            .iter()
            .filter(|(_, s)| pair(s.node, s.peer_node) == pair(a, b))
            .map(|(id, _)| *id)
            .collect();
        let wakers: Vec<Waker> = ids.into_iter().flat_map(|id| net.reset(id, now)).collect();
        drop(net);
        wake_all(wakers);
    }

    /// Removes the sockets of a node. Their peers are reset a packet's time later.
    pub(super) fn net_crash(&self, node: MachineId) {
        let mut net = self.net.borrow_mut();
        net.listeners.retain(|_, l| l.node != node);
        let ids: Vec<SockId> = net
            .socks
            .iter()
            .filter(|(_, s)| s.node == node)
            .map(|(id, _)| *id)
            .collect();
        let mut wakers = Vec::new();
        for id in ids {
            let at = self.arrival();
            let Some(s) = net.socks.remove(&id) else {
                continue;
            };
            if let Some(peer) = s.peer {
                if let Some(p) = net.socks.get_mut(&peer) {
                    p.peer = None;
                }
                wakers.extend(net.reset(peer, at));
            }
        }
        drop(net);
        wake_all(wakers);
    }
}

#[derive(Debug)]
pub(crate) struct SimListener {
    addr: SocketAddr,
    /// Distinguishes successive listeners on this address, because a crash ends them without dropping their handles.
    id: u64,
}

impl SimListener {
    pub(crate) fn bind(core: Rc<Core>, mut addr: SocketAddr) -> io::Result<Self> {
        let mut net = core.net.borrow_mut();
        while addr.port() == 0 {
            let port = net.free_port();
            let mut with_port = addr;
            with_port.set_port(port);
            if net.find_listener(with_port).is_none() {
                addr = with_port;
            }
        }
        if net.listeners.contains_key(&addr) {
            return Err(errno(libc::EADDRINUSE));
        }
        net.next += 1;
        let id = net.next;
        net.listeners.insert(
            addr,
            ListenerState {
                id,
                node: core.node(),
                handles: 1,
                queue: VecDeque::new(),
                waiting: Vec::new(),
            },
        );
        Ok(SimListener { addr, id })
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }

    pub(crate) async fn accept(&self) -> io::Result<(SimStream, SocketAddr)> {
        let core = current().expect("a simulated listener is used inside its simulation");
        poll_fn(|cx| {
            let mut net = core.net.borrow_mut();
            let Some(l) = net.listener(self) else {
                return Poll::Ready(Err(errno(libc::EBADF)));
            };
            match l.queue.pop_front() {
                Some(id) => {
                    let remote = net.socks[&id].remote;
                    Poll::Ready(Ok((SimStream::new(id, &net), remote)))
                }
                None => {
                    l.waiting.push(cx.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }
}

impl Clone for SimListener {
    fn clone(&self) -> Self {
        if let Some(core) = current()
            && let Some(l) = core.net.borrow_mut().listener(self)
        {
            l.handles += 1;
        }
        SimListener {
            addr: self.addr,
            id: self.id,
        }
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        let Some(core) = current() else { return };
        let at = core.now();
        let mut net = core.net.borrow_mut();
        let Some(l) = net.listener(self) else { return };
        l.handles -= 1;
        if l.handles > 0 {
            return;
        }
        let queue = std::mem::take(&mut l.queue);
        net.listeners.remove(&self.addr);
        let mut wakers = Vec::new();
        for id in queue {
            if let Some(peer) = net.socks.remove(&id).and_then(|s| s.peer) {
                wakers.extend(net.reset(peer, at));
            }
        }
        drop(net);
        wake_all(wakers);
    }
}

#[derive(Debug)]
pub(crate) struct SimStream {
    id: SockId,
    local: SocketAddr,
    remote: SocketAddr,
}

/// A connection that moves between two shards of the simulation.
#[derive(Debug)]
pub(crate) struct DetachedSim(SimStream);

impl SimStream {
    fn new(id: SockId, net: &Net) -> SimStream {
        let s = &net.socks[&id];
        SimStream {
            id,
            local: s.local,
            remote: s.remote,
        }
    }

    pub(crate) async fn connect(core: Rc<Core>, addr: SocketAddr) -> io::Result<Self> {
        let node = core.node();
        core.delay(core.cfg.packet).await;
        let found = {
            let net = core.net.borrow();
            let key = net.find_listener(addr);
            key.map(|k| (k, net.listeners[&k].node))
        };
        let Some((key, server)) = found else {
            return Err(errno(libc::ECONNREFUSED));
        };
        let (is_cut, extra) = {
            let net = core.net.borrow();
            let ways = [(node, server), (server, node)];
            (
                ways.iter().any(|(from, to)| net.is_blocked(*from, *to)),
                ways.iter()
                    .map(|(from, to)| net.extra(*from, *to))
                    .sum::<Duration>(),
            )
        };
        if is_cut {
            core.sleep_until(core.now() + core.cfg.connect_timeout)
                .await;
            return Err(errno(libc::ETIMEDOUT));
        }
        let (stream, waiting) = {
            let mut net = core.net.borrow_mut();
            let port = net.free_port();
            let ip = Ipv4Addr::new(10, 0, (node.0 >> 8) as u8, node.0 as u8);
            let local = SocketAddr::new(IpAddr::V4(ip), port);
            let (a, b) = (net.next + 1, net.next + 2);
            net.next += 2;
            let now = core.now();
            let end = |node, peer, peer_node, local, remote| Sock {
                node,
                peer: Some(peer),
                peer_node,
                local,
                remote,
                rx: VecDeque::new(),
                rx_bytes: 0,
                last_arrival: now,
                fin_at: None,
                reset_at: None,
                write_shut: false,
                is_black_holed: false,
                lost_segments: 0,
                reader: None,
                writer: None,
            };
            net.socks.insert(a, end(node, b, server, local, addr));
            net.socks.insert(b, end(server, a, node, addr, local));
            let l = net.listeners.get_mut(&key).expect("found just now");
            l.queue.push_back(b);
            let waiting = std::mem::take(&mut l.waiting);
            (SimStream::new(a, &net), waiting)
        };
        wake_all(waiting);
        core.delay(core.cfg.packet).await;
        if extra > Duration::ZERO {
            core.sleep_until(core.now() + extra).await;
        }
        Ok(stream)
    }

    fn core(&self) -> Rc<Core> {
        current().expect("a simulated socket is used inside its simulation")
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.remote)
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    pub(crate) fn detach(self) -> DetachedSim {
        DetachedSim(self)
    }

    pub(crate) fn attach(d: DetachedSim) -> SimStream {
        d.0
    }

    pub(crate) fn stats(&self) -> io::Result<TcpStats> {
        let core = self.core();
        let net = core.net.borrow();
        let s = net.socks.get(&self.id).ok_or_else(|| errno(libc::EBADF))?;
        let rtt = net.extra(s.node, s.peer_node) + net.extra(s.peer_node, s.node);
        Ok(TcpStats {
            rtt_ms: rtt.as_millis() as u32,
            lost_segments: s
                .peer
                .and_then(|peer| net.socks.get(&peer))
                .map_or(0, |peer| peer.lost_segments),
        })
    }

    pub(crate) fn peer(&self) -> Peer {
        let core = self.core();
        let net = core.net.borrow();
        let Some(s) = net.socks.get(&self.id) else {
            return Peer::Reset;
        };
        let came = |at: Option<Mono>| {
            at.is_some_and(|t| t <= core.now()) && !net.is_blocked(s.peer_node, s.node)
        };
        if came(s.reset_at) {
            Peer::Reset
        } else if came(s.fin_at) {
            Peer::Ended
        } else {
            Peer::Sending
        }
    }

    pub(crate) fn poll_read(
        &self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let core = self.core();
        let now = core.now();
        let mut net = core.net.borrow_mut();
        let cut = match net.socks.get(&self.id) {
            Some(s) => s.is_black_holed || net.is_blocked(s.peer_node, s.node),
            None => return Poll::Ready(Err(errno(libc::ECONNRESET))),
        };
        let s = net.socks.get_mut(&self.id).expect("looked up just now");
        if !cut {
            if s.reset_at.is_some_and(|t| t <= now) {
                return Poll::Ready(Err(errno(libc::ECONNRESET)));
            }
            if buf.is_empty() {
                return Poll::Ready(Ok(0));
            }
            let limit = if core.one_in(4) {
                1 + core.below(buf.len() as u64) as usize
            } else {
                buf.len()
            };
            let mut n = 0;
            while n < limit {
                match s.rx.front_mut() {
                    Some(piece) if piece.at <= now => {
                        let left = &piece.bytes[piece.read..];
                        let take = left.len().min(limit - n);
                        buf[n..n + take].copy_from_slice(&left[..take]);
                        n += take;
                        piece.read += take;
                        if piece.read == piece.bytes.len() {
                            s.rx.pop_front();
                        }
                    }
                    Some(_) | None => break,
                }
            }
            if n > 0 {
                s.rx_bytes -= n;
                core.note(self.id ^ (n as u64).rotate_left(40));
                let peer = s.peer;
                let writer = peer
                    .and_then(|p| net.socks.get_mut(&p))
                    .and_then(|p| p.writer.take());
                drop(net);
                wake_all(writer);
                return Poll::Ready(Ok(n));
            }
            if s.rx.is_empty() && s.fin_at.is_some_and(|t| t <= now) {
                return Poll::Ready(Ok(0));
            }
        }
        s.reader = Some(cx.waker().clone());
        let next = [s.rx.front().map(|p| p.at), s.fin_at, s.reset_at]
            .into_iter()
            .flatten()
            .filter(|t| *t > now)
            .min();
        drop(net);
        if let Some(t) = next {
            core.add_timer(t, cx.waker().clone());
        }
        Poll::Pending
    }

    pub(crate) fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let core = self.core();
        let now = core.now();
        let random_reset = core.chance_ppm(core.cfg.reset_ppm);
        let mut net = core.net.borrow_mut();
        let Some(s) = net.socks.get_mut(&self.id) else {
            return Poll::Ready(Err(errno(libc::ECONNRESET)));
        };
        if s.reset_at.is_some_and(|t| t <= now) {
            return Poll::Ready(Err(errno(libc::ECONNRESET)));
        }
        if s.write_shut {
            return Poll::Ready(Err(errno(libc::EPIPE)));
        }
        let Some(peer) = s.peer else {
            return Poll::Ready(Err(errno(libc::EPIPE)));
        };
        if random_reset {
            let mut wakers = net.reset(self.id, now);
            wakers.extend(net.reset(peer, core.arrival()));
            drop(net);
            wake_all(wakers);
            return Poll::Ready(Err(errno(libc::ECONNRESET)));
        }
        let way = (core.node(), net.socks[&peer].node);
        let lost = u32::from(
            net.loss_ppm
                .get(&way)
                .is_some_and(|ppm| core.chance_ppm(*ppm)),
        );
        let extra = net.extra(way.0, way.1) + lost * RETRANSMISSION_TIMEOUT;
        let mtu = net.mtus.get(&way).copied();
        let p = net.socks.get_mut(&peer).expect("a peer that is linked");
        p.is_black_holed |= mtu.is_some_and(|mtu| bytes.len() > mtu);
        let room = core.cfg.window_bytes.saturating_sub(p.rx_bytes);
        if room == 0 && !bytes.is_empty() {
            let s = net.socks.get_mut(&self.id).expect("looked up above");
            s.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let mut n = bytes.len().min(room);
        if n > 1 && core.one_in(4) {
            n = 1 + core.below(n as u64) as usize;
        }
        if n > 0 {
            let at = (core.arrival() + extra).max(p.last_arrival);
            p.last_arrival = at;
            p.lost_segments += lost;
            p.rx_bytes += n;
            p.rx.push_back(Piece {
                at,
                bytes: bytes[..n].into(),
                read: 0,
            });
            let (reader, to) = (p.reader.take(), p.node);
            let messages = u64::from(n == bytes.len());
            let sender = net.traffic.entry(core.node()).or_default();
            sender.messages_sent += messages;
            sender.bytes_sent += n as u64;
            let receiver = net.traffic.entry(to).or_default();
            receiver.messages_received += messages;
            receiver.bytes_received += n as u64;
            drop(net);
            wake_all(reader);
        }
        Poll::Ready(Ok(n))
    }

    /// Writes from the first non-empty buffer only.
    pub(crate) fn poll_write_vectored(
        &self,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match pieces.iter().find(|p| !p.is_empty()) {
            Some(first) => self.poll_write(cx, first),
            None => Poll::Ready(Ok(0)),
        }
    }

    pub(crate) fn shutdown_write(&self) -> io::Result<()> {
        let core = self.core();
        let at = core.arrival();
        let mut net = core.net.borrow_mut();
        let Some(s) = net.socks.get_mut(&self.id) else {
            return Err(errno(libc::ENOTCONN));
        };
        s.write_shut = true;
        let peer = s.peer;
        let wakers: Vec<Waker> = match peer.and_then(|p| net.socks.get_mut(&p)) {
            Some(p) => {
                p.fin_at = p.fin_at.or(Some(at.max(p.last_arrival)));
                p.wake().collect()
            }
            None => Vec::new(),
        };
        drop(net);
        wake_all(wakers);
        Ok(())
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        let Some(core) = current() else { return };
        let at = core.arrival();
        let wakers = core.net.borrow_mut().close(self.id, at);
        wake_all(wakers);
    }
}
