//! The removal of objects, with their old versions, and of unfinished uploads.
//!
//! Invariant: an object counts as removed only when no version has its bytes. Delete markers stay, because replication
//! carries a deletion to another bucket only as its marker.

use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;

use rusty_s3::Method;

use super::{Bucket, Call, StoreError, StoredObject, element, elements};

/// A version that has bytes.
struct Version {
    object: StoredObject,
    id: String,
}

/// A time in a listing. One that cannot be read counts as the latest.
fn unix_ms(time: &str) -> u64 {
    let since = humantime::parse_rfc3339_weak(time).ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    since.map_or(u64::MAX, |it| it.as_millis() as u64)
}

impl Bucket {
    /// Deletes an object. A versioned bucket only hides it. One that is absent counts as deleted.
    pub fn delete(&self, object: &str) -> Result<(), StoreError> {
        self.persist(&Call::new(Method::Delete, object)).map(drop)
    }

    /// Removes an object with all its versions. It is hidden even if the store refuses to remove them.
    pub fn remove(&self, object: &str) -> Result<(), StoreError> {
        if !self.is_versioned.load(Ordering::Relaxed) {
            self.delete(object)?;
            if !self.is_versioned.load(Ordering::Relaxed) {
                return Ok(());
            }
        }

        let mut versions = Vec::new();
        let listed = self.each_version(object, &mut |version| {
            if version.object.name == object {
                versions.push(version);
            }
        });

        // Each further deletion of a hidden object would add a marker.
        let is_visible = match listed {
            Err(StoreError::Refused(_)) => match self.first_line(object) {
                Err(StoreError::Refused(_)) => false,
                read => read?.is_some(),
            },
            _ => versions.iter().any(|it| !it.object.is_hidden),
        };
        if is_visible {
            self.delete(object)?;
        }

        let remove_version = |version: &Version| {
            let query = [("versionId", version.id.as_str())];
            self.persist(&Call { query: &query, ..Call::new(Method::Delete, object) }).map(drop)
        };
        match listed.and_then(|()| versions.iter().try_for_each(remove_version)) {
            Err(StoreError::Refused(cause)) => Err(StoreError::VersionKept(cause)),
            result => result,
        }
    }

    /// Visits the old versions. A store without versions may not know the request, which is no error.
    pub fn each_hidden(&self, visit: &mut dyn FnMut(StoredObject)) -> Result<(), StoreError> {
        let listed = self.each_version("", &mut |version| {
            if version.object.is_hidden {
                visit(version.object);
            }
        });
        match listed {
            Err(StoreError::Refused(cause)) if self.is_versioned.load(Ordering::Relaxed) => {
                Err(StoreError::VersionKept(cause))
            }
            Err(StoreError::Refused(_)) => Ok(()),
            result => result,
        }
    }

    /// Visits the versions of the objects whose names begin with `start`.
    fn each_version(&self, start: &str, visit: &mut dyn FnMut(Version)) -> Result<(), StoreError> {
        let prefix = [&self.location.prefix, start].concat();
        let mut after_key = String::new();
        let mut after_id = String::new();
        loop {
            let mut query =
                vec![("key-marker", &*after_key), ("prefix", &*prefix), ("version-id-marker", &*after_id)];
            query.retain(|(_, value)| !value.is_empty());
            query.push(("versions", ""));
            let page = self.listing(&query)?;
            if !page.contains("<IsTruncated>") || page.contains("<Contents>") {
                return Err(StoreError::Refused(self.describe(
                    Method::Get,
                    start,
                    &"the answer is no list of versions",
                )));
            }

            for version in elements(&page, "Version") {
                let Some(name) = element(version, "Key").strip_prefix(&self.location.prefix) else {
                    continue;
                };
                let object = StoredObject {
                    name: name.into(),
                    modified_ms: unix_ms(element(version, "LastModified")),
                    is_hidden: element(version, "IsLatest") != "true",
                    ..StoredObject::default()
                };
                visit(Version { object, id: element(version, "VersionId").into() });
            }
            if element(&page, "IsTruncated") != "true" {
                return Ok(());
            }

            let next_key = element(&page, "NextKeyMarker").replace("&amp;", "&");
            let next_id = element(&page, "NextVersionIdMarker");
            if next_key == after_key && next_id == after_id {
                return Err(self.failed(Method::Get, start, &"the list of versions does not advance"));
            }
            after_key = next_key;
            after_id = next_id.into();
        }
    }

    /// Aborts the multipart uploads of the objects that are chosen, among the first page of all that are unfinished.
    pub fn abort_uploads(&self, is_chosen: &dyn Fn(&str) -> bool) -> Result<(), StoreError> {
        let prefix = self.location.prefix.as_str();
        let page = self.listing(&[("prefix", prefix), ("uploads", "")])?;
        for upload in elements(&page, "Upload") {
            if let Some(object) = element(upload, "Key").strip_prefix(prefix).filter(|it| is_chosen(it)) {
                let query = [("uploadId", element(upload, "UploadId"))];
                self.persist(&Call { query: &query, ..Call::new(Method::Delete, object) })?;
            }
        }
        Ok(())
    }
}
