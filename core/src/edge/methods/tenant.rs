//! The methods `revoke` and `status`, which go to a tenant's first shard.

use super::Call;
use crate::edge::api::{Reply, Served};
use crate::edge::auth::TOKEN_LIFETIME_MAX;
use crate::edge::upstream::Upstream;
use crate::wire::chat::Key;
use crate::wire::rooms::{Action, Subject};

/// A revocation outlasts the longest token, to allow for the leeway and for clocks.
pub(super) const REVOCATION_S: u32 = TOKEN_LIFETIME_MAX.as_secs() as u32 + 60;

impl Call<'_> {
    /// Revokes the tokens of a user, or of the whole tenant.
    pub(crate) fn revoke(&mut self, user: Option<&str>, key: Option<Key>) -> Served {
        let action =
            Action::Revoke(Subject { user: user.unwrap_or_default(), ..self.subject() }, REVOCATION_S);
        self.submit(action, self.with_key(self.guard(), key))
    }

    pub(crate) fn status(&mut self, features: &'static [&'static str]) -> Served {
        let Upstream { session, feed, interest, .. } = &*self.upstream;
        let ((view, primary), replicas) = (session.leader(), session.replicas().len() as u64);
        // A filtered feed reports the ops that it leaves out only now and then.
        let commit = feed.cursor().max(if interest.is_filtered() { self.upstream.acknowledged() } else { 0 });
        self.reply(&Reply::Status {
            view,
            primary,
            replicas,
            commit,
            cluster: self.env.cluster(),
            features,
            regions: self.env.regions.clone(),
        })
    }
}
