//! The verification of audit logs, each alone and against the heads that the others hold. It does no IO.
//!
//! A log is intact if its lines are numbered without gaps, each names the hash of the one before, each is signed by the
//! key that it names, that key changes only in a `key_rotated` line, and the last key is trusted. The last signature
//! then covers all lines through the chain, so retired keys need not be known.

use std::collections::{BTreeMap, BTreeSet};

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order::Collect as _;

use super::line::{self, Body, Head, KEY_ROTATED, OPERATOR_REFUSED, WITNESS};
use super::statement::{Action, SignedStatement};

/// What the verifier takes as true.
#[derive(Debug, Default)]
pub struct Trust {
    pub cluster: String,
    /// The names of nodes and operators, with their keys.
    pub keys: BTreeSet<(String, String)>,
    /// The keys that they had earlier.
    pub former: BTreeSet<(String, String)>,
    /// The nodes that the cluster has today.
    pub current: BTreeSet<String>,
    /// A log may begin after its first line, because older files were archived.
    pub allows_missing_start: bool,
    /// Nodes whose earlier logs are known to be lost.
    pub lost: BTreeSet<String>,
    /// Nodes that have handed over all their logs, even if that was none.
    pub fetched: BTreeSet<String>,
}

impl Trust {
    pub(crate) fn knows(&self, name: &str, key: &str) -> bool {
        let named = (name.into(), key.into());
        self.keys.contains(&named) || self.former.contains(&named)
    }
}

/// What a set of operator actions tells the verifier.
#[derive(Debug, Default)]
pub struct Statements {
    /// The actions that were not refused.
    pub count: u64,
    /// The operators whose key is not trusted today.
    pub unlisted_operators: BTreeSet<(String, String)>,
    /// Nodes that were removed or replaced.
    retired: BTreeSet<String>,
    /// By node and log id: the logs whose loss an operator has accepted.
    lost: BTreeSet<(String, String)>,
}

impl Statements {
    /// `witnessed` are the heads before the line in its log. A replacement accepts the loss of those logs.
    fn read(&mut self, body: &Body, witnessed: &[Head], trust: &Trust) -> Result<(), Fault> {
        let signed = serde_json::from_value::<SignedStatement>(body.data.clone()).ok();
        let signed = signed.filter(|signed| signed.is_signed_for(&trust.cluster, &body.node));
        let SignedStatement { statement, key, .. } = signed.ok_or(Fault::OperatorSignature)?;
        let (is_known, operator) = (trust.knows(&statement.operator, &key), (statement.operator, key));
        if !trust.keys.contains(&operator) {
            self.unlisted_operators.insert(operator);
        }
        if body.event == OPERATOR_REFUSED {
            return Ok(());
        }
        self.count += 1;
        match statement.action {
            Action::Replace { lost, .. } => {
                let logs = witnessed.iter().filter(|head| head.node == lost);
                self.lost.extend(logs.map(|head| (lost.clone(), head.log.clone())));
                self.retired.extend(is_known.then_some(lost));
            }
            Action::NodeRemove { node } | Action::PeerRemove { node } if is_known => {
                self.retired.insert(node);
            }
            Action::AcknowledgeLoss { node, logs } if is_known => {
                self.lost.extend(logs.into_iter().map(|log| (node.clone(), log)));
            }
            _ => {}
        }
        Ok(())
    }
}

/// The copied actions that none of the logs has.
#[derive(Debug, Default)]
pub struct Copied {
    /// By node and log id.
    pub logs: BTreeMap<(String, String), Statements>,
    /// The nodes whose lines have a key that is not known as theirs.
    pub unknown_nodes: BTreeSet<(String, String)>,
    hashes: BTreeSet<String>,
}

impl Copied {
    /// Checks a line, which includes its newline, and counts it unless one of the finished logs has it.
    pub fn push(&mut self, line: &[u8], logs: &[Log], trust: &Trust) -> Result<(), Fault> {
        let (body, head) = signed_line(line, trust)?;
        let has_it = |log: &Log| {
            let at = head.seq.checked_sub(log.first).and_then(|at| usize::try_from(at).ok());
            log.fault.is_none() && at.and_then(|at| log.hashes.get(at)) == Some(&head.hash)
        };
        if logs.iter().any(has_it) || !self.hashes.insert(head.hash) {
            return Ok(());
        }
        if !trust.knows(&head.node, &head.key) {
            self.unknown_nodes.insert((head.node.clone(), head.key));
        }
        self.logs.entry((head.node, head.log)).or_default().read(&body, &[], trust)
    }
}

fn signed_line(line: &[u8], trust: &Trust) -> Result<(Body, Head), Fault> {
    let (body, head) = Body::parse(line).ok_or(Fault::Malformed)?;
    if !head.is_signed(&body.cluster) {
        return Err(Fault::Signature);
    }
    if body.cluster != trust.cluster {
        return Err(Fault::OtherCluster(body.cluster));
    }
    Ok((body, head))
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("it is not a complete audit line")]
    Malformed,
    #[error("it belongs to cluster {0:?}")]
    OtherCluster(String),
    #[error("it belongs to another node or log")]
    OtherLog,
    #[error("its signature does not match: the line was edited")]
    Signature,
    #[error("expected seq {expected}, found {found}: lines were removed, repeated or moved")]
    Sequence { expected: u64, found: u64 },
    #[error("it does not name the hash of the line before: one of the two was replaced")]
    Chain,
    #[error("it is signed by another key than the line before, without a rotation")]
    KeyChanged,
    #[error("from here on the log is signed by {0}, which is not a key of the node")]
    KeyUnknown(String),
    #[error("the operator's signature is not valid")]
    OperatorSignature,
    #[error("it differs from the line that node {0} witnessed: the log was rewritten here or earlier")]
    Rewritten(String),
    #[error("the log ends here, but node {witness} holds its signed head at seq {seq}: the tail was cut off")]
    Truncated { witness: String, seq: u64 },
    #[error("node {witness} holds its signed head at seq {seq}, but the log is missing")]
    Missing { witness: String, seq: u64 },
}

impl Fault {
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Truncated { .. } | Self::Missing { .. } => ErrorCode::AuditTruncated,
            _ => ErrorCode::AuditAltered,
        }
    }
}

/// One log, as far as it has been read.
#[derive(Debug, Default)]
pub struct Log {
    /// Empty until a line is accepted.
    pub node: String,
    pub id: String,
    /// The seq of its first line.
    pub first: u64,
    /// The first bad line, counted from 0 over all files, and what is wrong with it.
    pub fault: Option<(usize, Fault)>,
    pub actions: Statements,
    hashes: Vec<String>,
    /// Each key with the line from which it signs.
    keys: Vec<(usize, String)>,
    witnessed: Vec<Head>,
}

impl Log {
    pub fn new(id: String) -> Self {
        Self { id, ..Self::default() }
    }

    pub fn lines(&self) -> usize {
        self.hashes.len()
    }

    pub fn last_key(&self) -> Option<&String> {
        self.keys.last().map(|(_, key)| key)
    }

    /// Checks the next line, which includes its newline. Lines after a bad one are ignored.
    pub fn push(&mut self, line: &[u8], trust: &Trust) {
        if self.fault.is_none() {
            self.fault = self.accept(line, trust).err().map(|fault| (self.lines(), fault));
        }
    }

    fn accept(&mut self, line: &[u8], trust: &Trust) -> Result<(), Fault> {
        let (body, head) = signed_line(line, trust)?;
        if self.hashes.is_empty() {
            self.node.clone_from(&body.node);
            self.first = if trust.allows_missing_start { body.seq } else { 1 };
        }
        if (&body.node, &body.log) != (&self.node, &self.id) {
            return Err(Fault::OtherLog);
        }
        let expected = self.first.saturating_add(self.lines() as u64);
        if body.seq != expected {
            return Err(Fault::Sequence { expected, found: body.seq });
        }
        let prev = self.hashes.last().cloned().or_else(|| (body.seq == 1).then(line::origin));
        if prev.is_some_and(|prev| prev != body.prev) {
            return Err(Fault::Chain);
        }
        match self.keys.last() {
            Some((_, key)) if *key == body.key => {}
            Some((_, key)) if body.event != KEY_ROTATED || body.data["from"] != *key => {
                return Err(Fault::KeyChanged);
            }
            _ => self.keys.push((self.lines(), body.key.clone())),
        }
        self.read_event(&body, trust)?;
        self.hashes.push(head.hash);
        Ok(())
    }

    fn read_event(&mut self, body: &Body, trust: &Trust) -> Result<(), Fault> {
        match body.event.as_str() {
            WITNESS => {
                let head = serde_json::from_value::<Head>(body.data.clone())
                    .ok()
                    .filter(|head| head.is_signed(&trust.cluster));
                self.witnessed.push(head.ok_or(Fault::Malformed)?);
            }
            event if line::is_action(event) => self.actions.read(body, &self.witnessed, trust)?,
            _ => {}
        }
        Ok(())
    }

    /// Call it after the last line.
    pub fn finish(&mut self, trust: &Trust) {
        let is_trusted = |key: &String| trust.knows(&self.node, key);
        if let (None, Some((_, last))) = (&self.fault, self.keys.last())
            && !is_trusted(last)
        {
            // Everything after the last trusted key could be anyone's.
            let untrusted = self.keys.iter().rev().take_while(|(_, key)| !is_trusted(key)).last();
            self.fault = untrusted.map(|(line, key)| (*line, Fault::KeyUnknown(key.clone())));
        }
    }

    /// Compares it with a head that `witness` holds.
    fn compare(&self, head: &Head, witness: &str, trust: &Trust) -> Option<(usize, Fault)> {
        // A witness cannot accuse a node with a head that it signed itself.
        let is_its_key =
            self.keys.iter().any(|(_, key)| *key == head.key) || trust.knows(&head.node, &head.key);
        let at = usize::try_from(head.seq.checked_sub(self.first).filter(|_| is_its_key)?).ok()?;
        match self.hashes.get(at) {
            Some(hash) if *hash == head.hash => None,
            Some(_) => Some((at, Fault::Rewritten(witness.into()))),
            None => Some((self.lines(), Fault::Truncated { witness: witness.into(), seq: head.seq })),
        }
    }
}

/// The result of comparing logs with each other's heads.
#[derive(Debug, Default)]
pub struct Comparison {
    /// By node and log id: the highest seq that another node has witnessed.
    pub witnessed: BTreeMap<(String, String), u64>,
    /// Witnessed logs that are absent, although the logs of their node were given or fetched.
    pub missing: BTreeMap<(String, String), Fault>,
    /// Logs that are absent or end early, of nodes that an operator replaced, removed or declared lost.
    pub lost: BTreeSet<(String, String)>,
    /// Those among them that only [`Trust::lost`] accounts for.
    pub unacknowledged: BTreeSet<(String, String)>,
}

/// Compares finished logs with the heads in the others, and records in each log the first line that differs.
pub fn compare(logs: &mut [Log], copied: &Copied, trust: &Trust) -> Comparison {
    let (mut result, mut faults) = (Comparison::default(), Vec::new());
    let sound = || logs.iter().filter(|log| log.fault.is_none());
    let is_acknowledged = |id: &(String, String)| {
        let mut actions = sound().map(|log| &log.actions).chain(copied.logs.values());
        actions
            .any(|it| it.lost.contains(id) || (it.retired.contains(&id.0) && !trust.current.contains(&id.0)))
    };
    for (witness, head) in sound().flat_map(|log| log.witnessed.iter().map(|head| (&log.node, head))) {
        let id = (head.node.clone(), head.log.clone());
        // A log whose first line is bad, or that has no line left, has no node.
        let is_it = |log: &Log| log.id == head.log && (log.node == head.node || log.node.is_empty());
        let may_be_lost = || trust.lost.contains(&head.node) || is_acknowledged(&id);
        // A copy of a log that has ended may be older than its last head. The log that a node still writes may not.
        let has_ended = || {
            !trust.current.contains(&head.node)
                || sound().any(|log| log.node == head.node && log.id > head.log)
        };
        for (at, log) in logs.iter().enumerate().filter(|(_, log)| is_it(log) && log.fault.is_none()) {
            match log.compare(head, witness, trust) {
                Some((_, Fault::Truncated { .. })) if has_ended() && may_be_lost() => {
                    result.lost.insert(id.clone());
                }
                fault => faults.extend(fault.map(|fault| (at, fault))),
            }
        }
        if !logs.iter().any(is_it) {
            if may_be_lost() {
                result.lost.insert(id.clone());
            } else if trust.fetched.contains(&head.node) || logs.iter().any(|log| log.node == head.node) {
                result.missing.insert(id.clone(), Fault::Missing { witness: witness.clone(), seq: head.seq });
            }
        }
        let highest = result.witnessed.entry(id).or_default();
        *highest = head.seq.max(*highest);
    }
    result.unacknowledged = result.lost.iter().filter(|id| !is_acknowledged(id)).cloned().collect_set();
    for (at, fault) in faults {
        if logs[at].fault.as_ref().is_none_or(|(line, _)| fault.0 <= *line) {
            logs[at].fault = Some(fault);
        }
    }
    result
}
