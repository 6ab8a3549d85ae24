//! One epoch of an OpenMLS group, with its stored form.
//!
//! Invariant: the records are those of the last operation that succeeded.

use std::fmt;

use data_encoding::BASE64;
use openmls::prelude::tls_codec::Serialize as _;
use openmls::prelude::{
    ContentType, GroupId, MlsGroup, MlsMessageIn, OpenMlsProvider as _, ProcessMessageError,
    ProcessedMessageContent, Proposal, Sender, StageCommitError,
};
use tigerchat_e2ee_core::Records;
use tigerchat_e2ee_core::crypto::{Committed, Group, Key, Leaf, Proposals, Rejection, Signed};

use super::provider::{Provider, Seed, parse};
use super::{PADDING, config, read_package, unbounded};

/// The name of the record with the group's id. No other has a dot.
const ID: &str = ".id";

pub struct Epoch {
    group: MlsGroup,
    records: Records,
    changes: Records,
}

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Epoch").field(&self.group.epoch()).finish()
    }
}

fn open(records: &Records, id: &GroupId) -> Option<(MlsGroup, Provider)> {
    let provider = Provider::with(records)?;
    Some((MlsGroup::load(provider.storage(), id).ok()??, provider))
}

fn process(
    group: &mut MlsGroup,
    provider: &Provider,
    bytes: &[u8],
    kind: ContentType,
) -> Result<Signed<ProcessedMessageContent>, Rejection> {
    let message = parse::<MlsMessageIn>(bytes).and_then(|it| it.try_into_protocol_message().ok());
    let message = message.filter(|it| it.content_type() == kind).ok_or(Rejection::Invalid)?;
    match group.process_message(provider, message) {
        Ok(it) if matches!(it.sender(), Sender::Member(_)) => Ok(Signed {
            sender: it.credential().serialized_content().into(),
            binding: it.aad().into(),
            content: it.into_content(),
        }),
        // Each device decrypts its own part of the path, and derives the confirmation tag from that.
        Err(ProcessMessageError::InvalidCommit(error))
            if !matches!(error, StageCommitError::ProposalValidationError(_)) =>
        {
            Err(Rejection::NotForUs)
        }
        Err(ProcessMessageError::LibraryError(_) | ProcessMessageError::StorageError(_)) => {
            Err(Rejection::NotForUs)
        }
        _ => Err(Rejection::Invalid),
    }
}

impl Epoch {
    pub(super) fn new(group: MlsGroup, provider: Provider) -> Self {
        let records = provider.into_records();
        let mut changes = records.clone();
        changes.insert(ID.into(), BASE64.encode(group.group_id().as_slice()));
        Self { group, records, changes }
    }

    pub(super) fn load(mut records: Records) -> Option<Self> {
        let id = GroupId::from_slice(&BASE64.decode(records.remove(ID)?.as_bytes()).ok()?);
        Some(Self { group: open(&records, &id)?.0, records, changes: Records::new() })
    }

    fn copy(&self) -> (MlsGroup, Provider) {
        open(&self.records, self.group.group_id()).expect("the library has written or read these records")
    }

    /// Messages only write to the storage, so theirs begins empty.
    fn keep(&mut self, provider: Provider) {
        let changes = provider.into_records();
        self.records.extend(changes.clone());
        self.changes.extend(changes);
    }
}

impl Group for Epoch {
    fn leaves(&self) -> Vec<Leaf> {
        self.group
            .members()
            .map(|it| Leaf {
                credential: it.credential.serialized_content().into(),
                signature_key: it.signature_key,
            })
            .collect()
    }

    fn authenticator(&self) -> Vec<u8> {
        self.group.epoch_authenticator().as_slice().into()
    }

    fn commit(
        &self,
        seed: &Key,
        binding: &[u8],
        Proposals { add, remove }: Proposals<'_>,
    ) -> Option<Committed<Self>> {
        let (mut group, provider) = self.copy();
        let packages: Vec<_> =
            add.iter().map(|it| read_package(provider.crypto(), it)).collect::<Option<_>>()?;
        let removed = self
            .group
            .members()
            .filter(|member| remove.iter().any(|it| it == member.credential.serialized_content()));
        group.set_aad(binding.into());
        let builder = group
            .commit_builder()
            .force_self_update(true)
            .propose_removals(removed.map(|it| it.index))
            .propose_adds(packages);
        let built = builder
            .load_psks(provider.storage())
            .ok()?
            .build(provider.rand(), provider.crypto(), &Seed(seed), |_| true)
            .ok()?;
        let bundle = built.stage_commit(&provider).ok()?;
        group.merge_pending_commit(&provider).ok()?;
        let welcome = bundle.welcome().map_or(Ok(Vec::new()), |it| it.tls_serialize_detached()).ok()?;
        Some(Committed {
            commit: bundle.commit().to_bytes().ok()?,
            welcome,
            group: Self::new(group, provider),
        })
    }

    fn follow(&self, commit: &[u8]) -> Result<Signed<Self>, Rejection> {
        let (mut group, provider) = self.copy();
        let Signed { sender, binding, content } =
            process(&mut group, &provider, commit, ContentType::Commit)?;
        let ProcessedMessageContent::StagedCommitMessage(staged) = content else {
            return Err(Rejection::NotForUs);
        };
        let is_allowed = |proposal: &Proposal| match proposal {
            Proposal::Add(it) => *it.key_package().life_time() == unbounded(),
            other => matches!(other, Proposal::Remove(_)),
        };
        if !staged.queued_proposals().all(|it| is_allowed(it.proposal())) {
            return Err(Rejection::Invalid);
        } else if staged.self_removed() || group.merge_staged_commit(&provider, *staged).is_err() {
            return Err(Rejection::NotForUs);
        }
        Ok(Signed { sender, binding, content: Self::new(group, provider) })
    }

    fn encrypt(&mut self, seed: &Key, binding: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
        let provider = Provider::default();
        // It is set here, and not at the creation, so that the groups of older stores pad too.
        if self.group.configuration().padding_size() != PADDING {
            self.group.set_configuration(provider.storage(), &config()).ok()?;
        }

        self.group.set_aad(binding.into());
        let message = self.group.create_message(&provider, &Seed(seed), plain).ok()?.to_bytes().ok()?;
        self.keep(provider);
        Some(message)
    }

    fn decrypt(&mut self, message: &[u8]) -> Result<Signed<Vec<u8>>, Rejection> {
        let provider = Provider::default();
        let processed = process(&mut self.group, &provider, message, ContentType::Application);
        if let Ok(Signed { sender, binding, content: ProcessedMessageContent::ApplicationMessage(it) }) =
            processed
        {
            self.keep(provider);
            return Ok(Signed { sender, binding, content: it.into_bytes() });
        }
        // The library uses a key up before it checks the signature.
        self.group = self.copy().0;
        Err(processed.err().unwrap_or(Rejection::NotForUs))
    }

    fn take_changes(&mut self) -> Records {
        std::mem::take(&mut self.changes)
    }
}
