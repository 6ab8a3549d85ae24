//! What a driver can learn about the calls that have been judged.

use serde_json::Value;

use super::Workload;
use crate::Table;
use crate::auditor::Seen;
use crate::call::Answer;
use crate::generator::is_marked;
use crate::json::Members as _;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remark {
    /// A call of this method has rightly succeeded.
    Succeeded(&'static str),
    /// The deletion of the user outside the scenes has been ordered, or found again.
    SawDeletion,
    /// The audit that was last ordered is complete.
    Audited,
    /// A call has rightly been refused.
    Refused,
    /// Something was accepted under the exception of this name.
    Excused(&'static str),
}

impl Workload {
    /// The remarks since the last call.
    #[doc(hidden)]
    pub fn take_remarks(&mut self) -> Vec<Remark> {
        std::mem::take(&mut self.remarks)
    }

    /// The unique texts whose erasure has been acknowledged.
    #[doc(hidden)]
    pub fn erased_texts(&self) -> impl Iterator<Item = &str> {
        let of_rooms = self.auditor.shards.latest().rooms.values().flat_map(|room| room.erased_texts());
        let of_user = self.deletion.iter().flat_map(|deletion| deletion.erased_texts(&self.setup));
        let of_scene = of_rooms.chain(of_user).filter(|text| is_marked(text));
        self.erased_texts.iter().map(String::as_str).chain(of_scene)
    }

    /// Reports that a shard has lost ops, which may include the erasures of earlier scenes.
    #[doc(hidden)]
    pub fn forget_earlier_erasures(&mut self) {
        self.erased_texts.clear();
    }

    pub(super) fn excuse(&mut self, exception: &'static str) {
        self.remarks.push(Remark::Excused(exception));
    }

    pub(super) fn cover(&mut self, seen: &Seen) {
        let names = |value: &Value| {
            value.as_object().into_iter().flat_map(|it| it.keys().cloned()).collect::<Vec<_>>()
        };
        match seen {
            Seen::Answered(call, Answer { outcome: Ok(_), .. }) => {
                let members =
                    names(&call.members).into_iter().chain(call.new_token.as_ref().map(|_| "token".into()));
                self.covered.extend(members.map(|name| format!("{}.{name}", call.method)));
                self.covered.insert(call.method.into());
                self.generator.note_success(call);
                self.remarks.push(Remark::Succeeded(call.method));
                if self.setup.upgrades && call.gives("parent") {
                    self.excuse("reply-only-to-message");
                }
            }
            Seen::Answered(_, Answer { outcome: Err(error), .. }) => {
                self.covered.insert(format!("error.{}", error.text("name")));
                self.remarks.push(Remark::Refused);
                if Table::ALL.iter().any(|table| error["name"] == table.error()) {
                    self.excuse("full-table");
                }
            }
            Seen::Closed(_, login, Some(error)) => {
                self.covered.insert(format!("error.{error}"));
                let is_revoked =
                    self.auditor.shards.latest().is_revoked(&login.token.subject, login.token.issued);
                if error == "token_revoked" && !is_revoked {
                    self.excuse("merged-revocation");
                }
            }
            Seen::Pushed(_, push) => {
                self.covered.extend(names(push).into_iter().map(|it| format!("push.{it}")));
            }
            _ => {}
        }
    }
}
