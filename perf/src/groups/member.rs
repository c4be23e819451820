//! The state that members of all group protocols share: connection, commands and assignment board.
//!
//! A member leaves the board when it ends.

use super::GroupsSpec;
use super::board::AssignmentBoard;
use crate::client::Client;
use crate::error::PerfError;
use crate::node::Node;
use millrace_wire::Request;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

/// A member does little; there are hundreds.
pub const MEMBER_STACK_BYTES: usize = 256 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// A command to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberCommand {
    /// Say goodbye and end.
    Leave,
    /// End without a word.
    Vanish,
}

/// One member of the group.
pub struct Member {
    pub number: usize,
    pub coordinator: Node,
    pub group: String,
    pub spec: GroupsSpec,
    pub board: Arc<AssignmentBoard>,
    pub commands: Receiver<MemberCommand>,
}

impl Drop for Member {
    fn drop(&mut self) {
        self.board.depart(self.number);
    }
}

impl Member {
    pub fn connect(&self) -> Result<Client, PerfError> {
        Client::open(&self.coordinator, CONNECT_TIMEOUT)
    }

    pub fn call<R: Request>(
        &self,
        client: &mut Client,
        request: &R,
    ) -> Result<R::Response, PerfError> {
        self.board.count_request();
        client.call(request)
    }

    /// Waits for a command, up to a timeout.
    pub fn wait_for_command(&self, most: Duration) -> Option<MemberCommand> {
        match self.commands.recv_timeout(most) {
            Ok(order) => Some(order),
            Err(RecvTimeoutError::Timeout) => None,
            // Whoever measured has given up.
            Err(RecvTimeoutError::Disconnected) => Some(MemberCommand::Vanish),
        }
    }
}
