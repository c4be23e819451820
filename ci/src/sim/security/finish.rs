//! The final security checks of a simulation run, made when no change is in flight and every node is running.
//!
//! Expectations come from the admin client's responses and the users' writes, not from the nodes' metadata.

use super::user::{UserClient, fetch};
use super::{OPEN, SecurityContext, TOPICS};
use crate::sim::invariants::{Check, acl_convergence, authentication, write_authorization};
use crate::sim::wire::{Conn, ConnectionLost};
use millrace_meta::access::Operation;
use millrace_records::BatchHeader;
use millrace_rt as rt;
use millrace_types::node_id::NodeId;
use std::rc::Rc;
use std::time::Duration;

const FETCH_VERSION: i16 = 11;
/// How long a node may take to catch up after the faults have ended, in virtual time.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);

impl SecurityContext {
    /// Checks what must hold when things have calmed down.
    pub async fn finish(self: Rc<Self>) {
        if !self.expected.borrow().is_set_up {
            return;
        }
        let checked = self.check_end().await;
        self.record_check(checked);
    }

    /// Somebody is logged in on every node, does nothing, and gets another password.
    async fn check_idle(self: &Rc<Self>) -> Check {
        let login = {
            let book = self.expected.borrow();
            let mut accounts = book.accounts.iter().enumerate();
            accounts.find_map(|(at, account)| {
                let login = account.login.clone().filter(|_| !account.is_final);
                login.map(|login| (at, login))
            })
        };
        let Some((at, login)) = login else {
            return Ok(());
        };
        let mut visitor = UserClient::new(self.clone(), login.clone());
        let nodes = self.node_states.nodes();
        for node in &nodes {
            // Where that fails, the checks that follow say so.
            let _entered = visitor.connect(*node).await;
        }
        if self.set_password(at).await.is_none() {
            return Ok(());
        }
        for node in nodes {
            let is_out = visitor.is_disconnected(node, CATCH_UP_TIMEOUT).await;
            authentication::on_idle(&login, node, is_out)?;
        }
        Ok(())
    }

    async fn check_end(self: &Rc<Self>) -> Check {
        self.check_idle().await?;
        let accounts: Vec<_> = {
            let book = self.expected.borrow();
            let current = book.accounts.iter().filter_map(|a| a.login.clone());
            current.collect()
        };
        let outdated = self.expected.borrow().outdated.last().cloned();
        for node in self.node_states.nodes() {
            for login in &accounts {
                let mut visitor = UserClient::new(self.clone(), login.clone());
                for topic in TOPICS {
                    for operation in [Operation::Describe, Operation::Read, Operation::Write] {
                        let expected = self.expected.borrow().allows(&login.user, operation, topic);
                        let began = rt::now();
                        let mut found = None;
                        while found != Some(expected) && rt::now() - began < CATCH_UP_TIMEOUT {
                            if found.is_some() {
                                self.pause(200_000).await;
                            }
                            let asked = match operation {
                                Operation::Describe => visitor.describes(node, topic).await,
                                Operation::Read => visitor.reads(node, topic).await,
                                _ => visitor.writes(node, topic).await,
                            };
                            match asked {
                                Ok(verdict) => found = Some(verdict),
                                Err(ConnectionLost) => self.pause(50_000).await,
                            }
                            if self.violation().is_some() {
                                return Ok(());
                            }
                        }
                        acl_convergence::on_decision(
                            node,
                            &login.user,
                            operation,
                            topic,
                            expected,
                            found,
                        )?;
                    }
                }
            }
            if let Some(login) = &outdated {
                let mut visitor = UserClient::new(self.clone(), login.clone());
                let entered = visitor.connect(node).await;
                authentication::on_outdated(login, node, entered.is_ok())?;
            }
        }
        for topic in TOPICS {
            self.check_written(topic).await?;
        }
        Ok(())
    }

    /// Reads all of a topic, and looks who wrote it.
    async fn check_written(&self, topic: &'static str) -> Check {
        let mut next = 0;
        let mut conn: Option<(NodeId, Conn)> = None;
        while self.violation().is_none() {
            let Some(leader) = self.node_states.leader(topic) else {
                self.pause(50_000).await;
                continue;
            };
            conn = conn.filter(|(node, _)| *node == leader);
            if conn.is_none() {
                let opening = Conn::open_at((self.address)(leader, OPEN.1));
                if let Some(Ok(open)) = rt::timeout(self.request_timeout, opening).await {
                    conn = Some((leader, open));
                }
            }
            let Some((_, open)) = &mut conn else {
                self.pause(50_000).await;
                continue;
            };
            let request = fetch([(topic, next)].into_iter(), 0);
            let answer =
                rt::timeout(self.request_timeout, open.call(&request, FETCH_VERSION)).await;
            let Some(Ok(response)) = answer else {
                conn = None;
                continue;
            };
            let answer = &response.responses[0].partitions[0];
            if answer.error_code != 0 {
                self.pause(50_000).await;
                continue;
            }
            let records = answer.records.chunks().concat();
            let mut rest = &records[..];
            while let Ok(header) = BatchHeader::parse(rest) {
                let write = self
                    .expected
                    .borrow()
                    .writes
                    .get(&header.producer_id)
                    .cloned();
                let states = write
                    .as_ref()
                    .map(|write| self.node_states.until_now(write.since));
                let states = states.unwrap_or_default();
                write_authorization::on_found(
                    topic,
                    header.base_offset.0,
                    write.as_ref(),
                    &states,
                )?;
                next = header.next_offset().0;
                rest = rest.get(header.size..).unwrap_or_default();
            }
            if next >= answer.high_watermark {
                return Ok(());
            }
        }
        Ok(())
    }
}
