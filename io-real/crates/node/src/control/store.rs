//! An operator's actions on the store of attachments, which an edge's node carries out with its own credentials.

use serde_json::Value;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::wire::stores::{MARKERS, OWNER_MARKERS, ObjectName, Origin};
use tigerchat_runtime::net::objects::{EdgeStore, Objects as _, StoreError, StoredObject};
use tigerchat_runtime::object;

use super::Control;
use super::protocol::Refusal;
use crate::audit::statement::SignedStatement;

/// The objects that are listed between two replies.
const PAGE: u64 = 200;

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        Self { code: ErrorCode::StoreFailed.code(), message: error.to_string() }
    }
}

fn describe(StoredObject { name, size, modified_ms, is_hidden, content }: StoredObject) -> Value {
    object!({"name": name, "size": size, "modified_ms": modified_ms, "hidden": is_hidden, "content": content})
}

impl Control {
    /// Records the action, if the node has a store.
    fn open_store(&self, signed: &SignedStatement) -> Result<EdgeStore, Refusal> {
        let store = self.current().config.edge_store().map_err(Refusal::failed)?;
        let store =
            store.ok_or_else(|| Refusal::new(ErrorCode::StoreSettingsInvalid, "it has no [attachments]"))?;
        self.record(signed).map(|()| store)
    }

    /// Sends the markers and the objects of attachments in pages, and counts all other objects.
    pub(super) fn list_store(
        &self,
        signed: &SignedStatement,
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        let store = self.open_store(signed)?;
        let mut page = Vec::new();
        let mut owners = Vec::new();
        let mut listed = 0_u64;
        let mut others = 0_u64;
        let mut is_connected = true;
        let mut visit = |object: StoredObject| {
            let is_marker = object.name.starts_with(MARKERS) && !object.is_hidden;
            if is_marker && object.name.starts_with(OWNER_MARKERS) {
                owners.push(object);
            } else if is_marker || ObjectName::parse(&object.name).is_some() {
                page.push(describe(object));
            } else {
                others += u64::from(!object.is_hidden);
            }

            listed += 1;
            if listed.is_multiple_of(PAGE) {
                let full = std::mem::take(&mut page);
                is_connected = is_connected && progress(Value::Array(full));
            }
        };

        store.bucket.each_object(&mut visit)?;
        if !store.keeps_versions {
            store.bucket.each_hidden(&mut visit)?;
        }
        for marker in owners {
            let content = store.bucket.first_line(&marker.name)?.unwrap_or_default();
            page.push(describe(StoredObject { content, ..marker }));
        }
        if !is_connected || !progress(Value::Array(page)) {
            return Err(Refusal::failed("a part of the list could not be sent"));
        }

        let identity = store.identity();
        let location = store.bucket.location().to_string();
        Ok(
            object!({"location": location, "digest": identity.location, "witness": identity.witness, "others": others}),
        )
    }

    pub(super) fn take_over_store(&self, signed: &SignedStatement, origin: u16) -> Result<Value, Refusal> {
        self.open_store(signed)?.take_over(Origin(origin))?;
        Ok(Value::Null)
    }

    /// Returns the number of objects of which the store keeps a version.
    pub(super) fn remove_objects(
        &self,
        signed: &SignedStatement,
        objects: &[String],
        progress: &mut dyn FnMut(Value) -> bool,
    ) -> Result<Value, Refusal> {
        let store = self.open_store(signed)?;
        let mut owned = None;
        let mut kept = 0_u64;
        for object in objects {
            let name = ObjectName::parse(object)
                .ok_or_else(|| Refusal::failed("expected an attachment's object"))?;
            let origin = name.origin();

            // The store may have been handed over since the operator's comparison.
            if owned != Some(origin)
                && !origin.is_owned_by(store.cluster, store.first_line(&origin.marker())?.as_deref())
            {
                return Err(Refusal::failed(format!("another cluster owns {object}")));
            }
            owned = Some(origin);

            match store.remove(object) {
                Err(StoreError::VersionKept(_)) => kept += 1,
                result => result?,
            }
            progress(Value::Null);
        }
        Ok(kept.into())
    }
}
