//! The store of attachments, and each tenant's limits.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::Debug;
use core::time::Duration;

use crate::types::TenantId;
use crate::wire::stores::StoreIdentity;

/// Signs the URLs of objects. Times are Unix seconds, and no call may block.
pub trait AttachmentStore: Debug + Send + Sync {
    /// A request that stores exactly this content.
    fn sign_upload(&self, object: &str, validity: UrlValidity, size: u64, sha256: &[u8; 32]) -> SignedUrl;
    /// A URL whose response has this type, and is saved under this name and never shown as a page.
    fn sign_download(&self, object: &str, validity: UrlValidity, content_type: &str, name: &str) -> String;
    /// A `PUT` without a body, at which the store copies the object `original`. `None` if the store cannot copy.
    fn sign_copy(&self, _object: &str, _validity: UrlValidity, _original: &str) -> Option<SignedUrl> {
        None
    }
    /// When the credentials that sign expire, and with them every URL.
    fn credentials_end_s(&self) -> Option<u64> {
        None
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UrlValidity {
    pub from_s: u64,
    pub seconds: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedUrl {
    pub url: String,
    /// What the request must have besides its length.
    pub headers: Vec<(&'static str, String)>,
}

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Attachments {
    pub store: Arc<dyn AttachmentStore>,
    pub url_lifetime: Duration,
    /// The longest lifetime that a download may ask for. It never shortens `url_lifetime`.
    pub stream_lifetime: Duration,
    /// How long an upload waits for its message. It must outlast its URL, and any request that has used that.
    pub unused: Duration,
    /// The interval of the search for objects to remove.
    pub sweep: Duration,
    /// A tenant that is not listed has no attachments.
    pub tenants: Vec<(TenantId, AttachmentLimits)>,
    /// How long the objects of expired messages and deleted rooms stay. An erasure does not wait.
    pub keep_deleted: Duration,
    /// With it, the edge checks whose the store is, and the IO layer must answer its lookups.
    #[doc(hidden)]
    pub identity: Option<StoreIdentity>,
}

impl Attachments {
    #[must_use]
    pub fn new(store: Arc<dyn AttachmentStore>) -> Self {
        let [url_lifetime, unused, sweep] = [300, 86_400, 30].map(Duration::from_secs);
        Self {
            store,
            url_lifetime,
            stream_lifetime: Duration::from_secs(6 * 3_600),
            unused,
            sweep,
            tenants: Vec::new(),
            keep_deleted: Duration::ZERO,
            identity: None,
        }
    }

    pub(crate) fn limits(&self, tenant: TenantId) -> Option<&AttachmentLimits> {
        self.tenants.iter().find(|(id, _)| *id == tenant).map(|(_, limits)| limits)
    }
}

/// Sizes are in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AttachmentLimits {
    pub size: u64,
    /// Media types in lower case, or their starts followed by `*`. Empty for all.
    pub types: Vec<String>,
    pub tenant_bytes: u64,
    /// It applies on each shard.
    pub user_bytes: u64,
    /// A user's attachments on all of the tenant's shards together.
    pub user_total_bytes: Option<u64>,
    /// A user's uploads that no message names yet, on all of the tenant's shards together.
    pub user_unused_bytes: Option<u64>,
}

impl Default for AttachmentLimits {
    fn default() -> Self {
        Self {
            size: 25 << 20,
            types: Vec::new(),
            tenant_bytes: 100 << 30,
            user_bytes: 5 << 30,
            user_total_bytes: None,
            user_unused_bytes: None,
        }
    }
}
