//! What the coordinator copies from its configuration into the directory.
//!
//! Invariant: a copy never replaces what an operator has set, and makes no edge or operator trusted. So deleting a key
//! from all configurations still revokes it.

use alloc::format;

use super::Agent;
use crate::directory::balancer::{Action, Step};
use crate::directory::roster::{KnownKey, TenantKeys};
use crate::directory::state::{Change, TenantEntry};
use crate::wire::chat::BODY_MAX;

impl Agent {
    pub(super) fn copy_configuration(&self) -> Option<Step> {
        let directory = Some(self.directory()).filter(|directory| directory.is_extended())?;
        directory.tenants.iter().find_map(|tenant| self.copy_tenant(tenant)).or_else(|| self.note_key())
    }

    fn copy_tenant(&self, &TenantEntry { id, ref name, .. }: &TenantEntry) -> Option<Step> {
        let none = TenantKeys { is_copy: true, ..TenantKeys::default() };
        // One that does not fit in a change would be proposed for ever.
        let fits = |keys: &&TenantKeys| keys.settings.len() < BODY_MAX / 2;
        let wanted = self.profile.tenants.as_ref()?.get(&id).filter(fits).unwrap_or(&none);
        let held = self.directory().roster.tenants.get(&id).unwrap_or(&none);
        (held.is_copy && held.settings != wanted.settings).then(|| {
            let keys = TenantKeys { is_copy: true, ..wanted.clone() };
            Step {
                action: Action::Change(Change::SetTenant { id, name: name.clone(), keys }),
                reason: format!("copy the public keys of tenant {name}"),
            }
        })
    }

    fn note_key(&self) -> Option<Step> {
        let is_new = |key: &&KnownKey| key.node.is_none() && !self.directory().roster.known.contains(key);
        let KnownKey { name, key, .. } = self.profile.keys.iter().find(is_new)?.clone();
        let reason = format!("note the public key of {name}");
        Some(Step { action: Action::Change(Change::NoteKey { name, key }), reason })
    }
}
