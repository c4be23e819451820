//! A broker that acknowledges immediately and stores nothing, to measure the load generator's own ceiling.
//!
//! It supports only the requests that a run sends. It assigns offsets as a broker does, and returns as many records as were produced.
//! With a log it is the *minimal durable server*, which acknowledges a request once its bytes are flushed.

mod handlers;
mod log;

use crate::clock::{self, Nanos};
use crate::error::PerfError;
use crate::link::Inbox;
use crate::poll::{self, Poll, Ready};
use handlers::{RequestOutcome, SinkState, fetch, handle};
use log::DurableLog;
pub(crate) use log::{LogConfig, LogFile};
use std::collections::{HashMap, VecDeque};
use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

const LISTENER: u64 = u64::MAX;
const LOG: u64 = u64::MAX - 1;
/// How often it looks whether it shall stop, and whether a waiting fetch has waited enough.
const LOOK_UP: Duration = Duration::from_millis(5);
const INBOX_BYTES: usize = 256 << 10;
const CONNECTIONS_MAX: usize = 10_000;

/// A sink that serves on a thread of its own.
pub struct Sink {
    pub address: SocketAddr,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<(), PerfError>>>,
}

impl Sink {
    /// Serves on `address` (port 0: any free one), pinned to `cpu` if given.
    pub fn start(address: SocketAddr, cpu: Option<usize>) -> Result<Sink, PerfError> {
        Sink::start_with(address, cpu, None)
    }

    /// Like [`Sink::start`]. With `log`, produce requests are flushed before they are acknowledged.
    pub(crate) fn start_with(
        address: SocketAddr,
        cpu: Option<usize>,
        log: Option<LogFile>,
    ) -> Result<Sink, PerfError> {
        let what = format!("cannot listen on {address}");
        let listener = TcpListener::bind(address).map_err(PerfError::io(&what))?;
        listener
            .set_nonblocking(true)
            .map_err(PerfError::io(&what))?;
        let address = listener.local_addr().map_err(PerfError::io(&what))?;
        let stop = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&stop);
        let body = move || -> Result<(), PerfError> {
            if let Some(cpu) = cpu {
                poll::pin_to_cpu(cpu)?;
            }
            let log = log.map(DurableLog::new).transpose()?;
            Server::new(listener, address, log)?.serve(&seen)
        };
        let thread = std::thread::Builder::new().name("sink".into()).spawn(body);
        let thread = thread.map_err(PerfError::io("cannot start a thread"))?;
        Ok(Sink {
            address,
            stop,
            thread: Some(thread),
        })
    }

    /// Waits until it ends, which it does by itself only where it failed.
    pub fn join(mut self) -> Result<(), PerfError> {
        let joined = self.thread.take().map_or(Ok(Ok(())), JoinHandle::join);
        joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Ends it; its failure, if it failed.
    pub fn stop(self) -> Result<(), PerfError> {
        self.stop.store(true, Ordering::Relaxed);
        self.join()
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

struct Connection {
    stream: TcpStream,
    inbox: Inbox,
    out: Vec<u8>,
    written: usize,
    wants_write: bool,
    /// A fetch that found nothing, and when it has waited enough.
    waiting: Option<(Nanos, Vec<u8>)>,
    /// Responses, each with the number of commits that have to be durable first.
    held: VecDeque<(u64, Vec<u8>)>,
}

struct Server {
    listener: TcpListener,
    address: SocketAddr,
    poll: Poll,
    connections: HashMap<u64, Connection>,
    next_token: u64,
    memory: SinkState,
    log: Option<DurableLog>,
}

impl Server {
    fn new(
        listener: TcpListener,
        address: SocketAddr,
        log: Option<DurableLog>,
    ) -> Result<Server, PerfError> {
        let poll = Poll::new()?;
        poll.add(&listener, LISTENER)?;
        if let Some(log) = &log {
            poll.add(log.completions(), LOG)?;
        }
        Ok(Server {
            listener,
            address,
            poll,
            connections: HashMap::new(),
            next_token: 0,
            memory: SinkState::default(),
            log,
        })
    }

    fn serve(&mut self, stop: &AtomicBool) -> Result<(), PerfError> {
        let mut ready: Vec<Ready> = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            self.poll.wait(LOOK_UP, &mut ready)?;
            let mut produced = false;
            for event in &ready {
                if event.token == LISTENER {
                    self.accept()?;
                    continue;
                }
                if let (LOG, Some(log)) = (event.token, &mut self.log) {
                    log.reap()?;
                    continue;
                }
                match self.turn(event.token) {
                    Ok(any) => produced |= any,
                    // Whatever it was, it is over with that client only.
                    Err(_) => drop(self.connections.remove(&event.token)),
                }
            }
            self.acknowledge()?;
            self.wake(produced);
        }
        Ok(())
    }

    /// Starts the next commit, and sends the responses to durable requests.
    fn acknowledge(&mut self) -> Result<(), PerfError> {
        let Some(log) = &mut self.log else {
            return Ok(());
        };
        log.commit()?;
        self.connections.retain(|token, connection| {
            let due = connection
                .held
                .partition_point(|(commits, _)| *commits <= log.durable_commits());
            for (_, responses) in connection.held.drain(..due) {
                connection.out.extend_from_slice(&responses);
            }
            due == 0 || send(connection, *token, &self.poll).is_ok()
        });
        Ok(())
    }

    fn accept(&mut self) -> Result<(), PerfError> {
        loop {
            let what = "cannot accept";
            match self.listener.accept() {
                Ok((stream, _)) if self.connections.len() < CONNECTIONS_MAX => {
                    stream.set_nonblocking(true).map_err(PerfError::io(what))?;
                    stream.set_nodelay(true).map_err(PerfError::io(what))?;
                    self.poll.add(&stream, self.next_token)?;
                    let connection = Connection {
                        stream,
                        inbox: Inbox::new(INBOX_BYTES),
                        out: Vec::new(),
                        written: 0,
                        wants_write: false,
                        waiting: None,
                        held: VecDeque::new(),
                    };
                    self.connections.insert(self.next_token, connection);
                    self.next_token += 1;
                }
                Ok((stream, _)) => drop(stream),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(PerfError::io(what)(error)),
            }
        }
    }

    /// Reads, answers and writes on one connection; whether something was produced.
    fn turn(&mut self, token: u64) -> Result<bool, PerfError> {
        let Some(connection) = self.connections.get_mut(&token) else {
            return Ok(false);
        };
        let mut produced = false;
        let earlier_bytes = connection.out.len();
        connection.inbox.read_from(&mut connection.stream)?;
        while let Some(frame) = connection.inbox.next_frame()? {
            let frame = connection.inbox.frame(frame);
            match handle(frame, &mut self.memory, self.address, &mut connection.out)? {
                RequestOutcome::Produce => {
                    produced = true;
                    if let Some(log) = &mut self.log {
                        log.append(frame);
                    }
                }
                RequestOutcome::Other => {}
                RequestOutcome::Later(max_wait) => {
                    connection.waiting = Some((clock::now().after(max_wait), frame.to_vec()));
                }
            }
        }
        if let Some(log) = self
            .log
            .as_ref()
            .filter(|_| connection.out.len() > earlier_bytes)
        {
            let responses = connection.out.split_off(earlier_bytes);
            connection
                .held
                .push_back((log.appended_commits(), responses));
        }
        send(connection, token, &self.poll)?;
        Ok(produced)
    }

    /// Answers waiting fetches for which there is something now, or which have waited enough.
    fn wake(&mut self, produced: bool) {
        let now = clock::now();
        self.connections.retain(|&token, connection| {
            let Some((deadline, frame)) = &connection.waiting else {
                return true;
            };
            let overdue = now >= *deadline;
            if !produced && !overdue {
                return true;
            }
            match fetch(frame, &self.memory, overdue, &mut connection.out) {
                Ok(RequestOutcome::Later(_)) => true,
                Ok(RequestOutcome::Produce | RequestOutcome::Other) => {
                    connection.waiting = None;
                    send(connection, token, &self.poll).is_ok()
                }
                Err(_) => false,
            }
        });
    }
}

/// Writes what the socket takes now.
fn send(connection: &mut Connection, token: u64, poll: &Poll) -> Result<(), PerfError> {
    while connection.written < connection.out.len() {
        match connection
            .stream
            .write(&connection.out[connection.written..])
        {
            Ok(0) => return Err(PerfError::Closed),
            Ok(written) => connection.written += written,
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(PerfError::io("cannot send a response")(error)),
        }
    }
    let blocked = connection.written < connection.out.len();
    if !blocked {
        connection.out.clear();
        connection.written = 0;
    }
    if blocked != connection.wants_write {
        connection.wants_write = blocked;
        poll.want_write(&connection.stream, token, blocked)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::{BatchShape, Template};

    #[test]
    fn response_waits_for_its_commit() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let log = DurableLog::new(log::tests::log_file(1)).unwrap();
        let mut server = Server::new(listener, address, Some(log)).unwrap();
        let batch = BatchShape::plain(100).batch(1).unwrap();
        let request = Template::produce("topic", &[0], &batch, -1, 1_000).unwrap();
        let mut client = TcpStream::connect(address).unwrap();
        client.write_all(&request.prefix(1)).unwrap();
        client.write_all(&request.rest.concat()).unwrap();
        while !server.turn(0).unwrap() {
            server.accept().unwrap();
        }
        server.acknowledge().unwrap();
        assert_eq!(server.connections[&0].held.len(), 1);
        while !server.connections[&0].held.is_empty() {
            server.log.as_mut().unwrap().reap().unwrap();
            server.acknowledge().unwrap();
        }
        assert_eq!(server.log.unwrap().durable_commits(), 1);
        assert_eq!(client.peek(&mut [0]).unwrap(), 1);
    }
}
