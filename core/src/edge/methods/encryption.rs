//! The methods for handshakes, devices and key packages.

use super::Call;
use crate::edge::api::{Consistency, EncryptionRequest, PeopleReply, Served};
use crate::edge::codec::documents;
use crate::edge::upstream::{Answer, Step};
use crate::errors::ErrorCode;
use crate::types::ClusterId;
use crate::wire::people::devices::{DeviceChange, DeviceUpdate, History};
use crate::wire::people::{PeopleQuery, PersonChange};
use crate::wire::rooms::{Action, Change, Subject};

fn history_of(cluster: ClusterId) -> History {
    (0..4).fold(0, |sum: History, word| sum ^ (cluster.0 >> (32 * word)) as History).max(1)
}

impl Call<'_> {
    #[cold]
    pub(crate) fn encryption(&mut self, request: &EncryptionRequest<'_>) -> Served {
        let own = self.subject().user;
        let has_records = self.upstream.support.rules().device_records;
        // An earlier release ignores the history, so it need not wait for the shard's first answer.
        let expects_records = self.upstream.support.expected_rules().device_records;
        let history = if expects_records { history_of(self.env.cluster()) } else { 0 };
        let (user, device, change) = match *request {
            _ if !self.upstream.support.rules().encrypted_rooms => {
                return Err(ErrorCode::UpgradePending.into());
            }
            EncryptionRequest::RemoveDevice { is_permanent: true, .. } if !has_records => {
                return Err(ErrorCode::UpgradePending.into());
            }
            EncryptionRequest::SetDevice { ref label, .. } if !has_records && !label.is_empty() => {
                return Err(ErrorCode::UpgradePending.into());
            }
            EncryptionRequest::Handshake { key, ref data, is_fence } => {
                let body = documents::handshake_body(self.conditions.basis.unwrap_or(0), is_fence, data);
                return self.submit_entry(key, (0, &body), Change::Handshake { is_fence }, self.guard());
            }
            EncryptionRequest::Devices(ref users, ref read) => {
                return self.ask_about(
                    Step::Devices(users.clone()),
                    PeopleQuery::Devices { ids: &self.ids_of(users), with_use: true },
                    read,
                );
            }
            EncryptionRequest::SetDevice { device, version, replaces, ref fields, ref label } => {
                (own, device, DeviceChange::Set(DeviceUpdate { version, replaces, fields, history, label }))
            }
            EncryptionRequest::RemoveDevice { ref user, device, is_permanent } => {
                let change =
                    if is_permanent { DeviceChange::RemovePermanently } else { DeviceChange::Remove };
                (user.as_deref().unwrap_or(own), device, change)
            }
            EncryptionRequest::Claim { ref user, device } => (&**user, device, DeviceChange::Claim(history)),
        };
        self.submit(
            Action::Person(Subject { user, ..self.subject() }, PersonChange::Device(device, change)),
            self.guard(),
        )
    }

    /// Continues a claim, whose outcome has only the package's place. The connection's floor includes its op.
    pub(crate) fn read_package(&mut self, claim: &Action<'_>, place: u32) -> Served {
        let Action::Person(Subject { tenant, user, .. }, PersonChange::Device(ref device, _)) = *claim else {
            unreachable!("this edge encoded it")
        };
        self.ask_about(
            Step::Package,
            PeopleQuery::Package { tenant, user, place, device },
            &Consistency::default(),
        )
    }

    pub(super) fn send_package(&mut self, Answer { head, items, .. }: Answer<'_>) -> Served {
        if head.count == 0 {
            return Err(ErrorCode::DeviceUnknown.into());
        }
        self.tell(PeopleReply::Package { bytes: items.rest(), is_last_resort: head.older })
    }

    pub(super) fn list_devices(&mut self, users: &[u8], Answer { head, items, .. }: Answer<'_>) -> Served {
        self.tell(PeopleReply::Devices { users, items: items.rest(), more: head.more })
    }
}
