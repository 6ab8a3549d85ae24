//! The status of every node, as this node gets it.

use tigerchat_runtime::net::error::LinkError;

use super::Control;
use super::client::each;
use super::protocol::{NodeStatus, Request};

impl Control {
    /// Each node's name and answer, this node's included.
    pub fn ask_all(&self) -> Vec<(String, Result<NodeStatus, LinkError>)> {
        let current = self.current();
        let own = &current.config.node.name;
        let mut others = current.remotes(&|node| node.name != *own);
        let mut answers = each(&mut others, |other| (other.name.clone(), other.ask(&Request::Status)));
        answers.push((own.clone(), self.status().map_err(|refusal| LinkError::Refused(refusal.message))));
        answers
    }
}
