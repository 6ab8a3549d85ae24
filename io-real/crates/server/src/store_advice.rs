//! What an edge's node reports about its store of attachments.

use tigerchat_core::directory::health::Fact;
use tigerchat_core::edge::{Edge, StoreMatch, StoreReport};
use tigerchat_runtime::net::objects::removals::Findings;

const ADOPT: &str =
    "correct its [attachments], or if the files have moved there, run `tigerctl attachments adopt`";

pub(crate) fn facts(findings: &Findings, report: StoreReport) -> Vec<Fact> {
    let name = &findings.name;
    let mut facts = Vec::new();
    let mut advise = |text: String, remedy: &str| facts.push(Fact::Advice { text, remedy: remedy.into() });

    if let Some(cause) = findings.failure() {
        advise(
            format!("an edge cannot use the store of attachments: {cause}"),
            "check the store and [attachments]",
        );
    }
    if let Some(cause) = &findings.renewal_failure {
        advise(
            format!("{name} cannot renew its credentials: {cause}"),
            "check the role or the credentials file",
        );
    }
    if findings.is_public {
        advise(
            format!("the store of attachments of {name} serves files without a signature"),
            "make the bucket private",
        );
    }

    let difference = match report.store {
        StoreMatch::Other => Some(
            "has another store of attachments than the cluster, and neither signs URLs nor removes files",
        ),
        StoreMatch::Copy => {
            Some("has a copy of the cluster's store of attachments, and serves only downloads")
        }
        StoreMatch::Unproven => {
            Some("does not find the cluster's attachments in its store, and removes none")
        }
        StoreMatch::Unknown | StoreMatch::Empty | StoreMatch::Same => None,
    };
    if let Some(difference) = difference {
        advise(format!("{name} {difference}"), ADOPT);
    }

    if report.is_abandoned {
        advise(
            "removals of attachments wait, because the store shows that a recovery has replaced this history"
                .into(),
            "connect these nodes to the recovered cluster. If that is gone, delete tigerchat/abandoned/ in the store",
        );
    }
    if report.has_foreign {
        advise(
            "removals of attachments wait, because another cluster owns their objects".into(),
            "if this cluster has replaced that one, run `tigerctl attachments take-over`",
        );
    }
    if report.has_locked {
        advise(
            format!(
                "removals of attachments wait, because the store keeps their versions: {}",
                findings.kept_version
            ),
            "let the credentials list and delete versions, wait for Object Lock to end, or set attachments.keep_versions",
        );
    }
    facts
}

/// The tenants whose attachments take at least four fifths of their limit. The text has no figure, which would differ
/// between edges.
pub(crate) fn full_tenants(edge: &Edge) -> impl Iterator<Item = Fact> {
    let is_near = |bytes: u64, limit: u64| limit > 0 && bytes >= limit - limit / 5;
    let full = edge.attachment_bytes().filter(move |(_, bytes, limits)| is_near(*bytes, limits.tenant_bytes));
    full.map(|(tenant, ..)| Fact::Advice {
        text: format!("the attachments of tenant {} take 80 % or more of its limit", tenant.0),
        remedy: "raise its `attachment_bytes`, or set retention".into(),
    })
}
