//! Prompts for a password or a confirmation on the terminal. Echo is restored afterwards, even after Ctrl-C.

use millrace_common::command::interrupt;
use millrace_common::failure::Failure;
use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsRawFd;

/// The terminal of this process, even where standard input is something else. None if there is none.
pub fn terminal() -> Option<File> {
    let opened = OpenOptions::new().read(true).write(true).open("/dev/tty");
    opened.ok()
}

/// Asks for a new password until it is typed twice alike.
pub fn new_password(terminal: &mut File, name: &str) -> Result<String, Failure> {
    let failed = |error: io::Error| Failure::new(format!("cannot prompt for a password: {error}"));
    loop {
        let first = ask(terminal, &format!("Password for {name}: ")).map_err(failed)?;
        if first.is_empty() {
            return Err(Failure::new("no password was entered; nothing was changed"));
        }
        if ask(terminal, "Confirm password: ").map_err(failed)? == first {
            return Ok(first);
        }
        writeln!(terminal, "The passwords do not match.").map_err(failed)?;
    }
}

/// Asks whether to continue, unless a script runs the command. `otherwise` describes the state after a no.
pub fn confirm(otherwise: &str) -> Result<(), Failure> {
    if !io::stdin().is_terminal() || !io::stdout().is_terminal() {
        return Ok(());
    }
    let mut out = io::stdout();
    write!(out, "Continue? [y/N] ")
        .and_then(|()| out.flush())
        .map_err(Failure::output)?;
    let mut reply = String::new();
    let read = io::stdin().read_line(&mut reply);
    read.map_err(|error| Failure::new(format!("cannot read the confirmation: {error}")))?;
    match reply.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new(format!("cancelled: {otherwise}"))),
    }
}

/// Disables terminal echo until it is dropped.
struct EchoGuard<'a> {
    terminal: &'a File,
    before: libc::termios,
}

impl EchoGuard<'_> {
    fn begin(terminal: &File) -> io::Result<EchoGuard<'_>> {
        // SAFETY: an all-zero termios is valid, and it is filled in before it is used.
        let mut before: libc::termios = unsafe { std::mem::zeroed() };
        // SAFETY: the descriptor is open, and `before` lives through the call.
        if unsafe { libc::tcgetattr(terminal.as_raw_fd(), &mut before) } != 0 {
            return Err(io::Error::last_os_error());
        }
        let mut silent = before;
        silent.c_lflag &= !libc::ECHO;
        silent.c_lflag |= libc::ECHONL;
        set(terminal, &silent)?;
        Ok(EchoGuard { terminal, before })
    }
}

impl Drop for EchoGuard<'_> {
    fn drop(&mut self) {
        // A terminal that has gone away shows nothing anyway.
        let _gone = set(self.terminal, &self.before);
    }
}

fn set(terminal: &File, to: &libc::termios) -> io::Result<()> {
    // SAFETY: the descriptor is open, and `to` lives through the call.
    match unsafe { libc::tcsetattr(terminal.as_raw_fd(), libc::TCSAFLUSH, to) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

fn ask(mut terminal: &File, question: &str) -> io::Result<String> {
    // A signal then interrupts the reading instead of ending the process with a silent terminal.
    interrupt::install();
    let _silence = EchoGuard::begin(terminal)?;
    terminal.write_all(question.as_bytes())?;
    let (mut line, mut byte) = (Vec::new(), [0]);
    loop {
        match terminal.read(&mut byte) {
            Ok(0) => break,
            Ok(_) if byte[0] == b'\n' => break,
            Ok(_) => line.push(byte[0]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                if interrupt::requested() {
                    terminal.write_all(b"\n")?;
                    return Err(io::Error::other("interrupted"));
                }
            }
            Err(error) => return Err(error),
        }
    }
    String::from_utf8(line).map_err(|_| io::Error::other("the input is not valid UTF-8"))
}
