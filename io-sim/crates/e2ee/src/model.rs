//! A model of MLS that knows who has which secret. Its messages are only the names of facts that all devices share.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde::{Deserialize, Serialize};
use tigerchat_e2ee_core::Records;
use tigerchat_e2ee_core::crypto::{
    Committed, Crypto, Group, Key, KeyPackage, Leaf, Proposals, Rejection, Signed,
};
use tigerchat_e2ee_core::envelope::digest;

use crate::scenario::Suite;

/// The number of a key package, or of the commit that has renewed a leaf. Only its owner's store has it.
type LeafSecret = usize;

#[derive(Clone, Debug)]
enum Fact {
    Package(Leaf),
    Epoch { id: Vec<u8>, leaves: BTreeMap<LeafSecret, Leaf> },
    Commit { from: usize, to: usize, sender: LeafSecret, binding: Vec<u8> },
    Welcome { epoch: usize, sender: Vec<u8>, packages: Vec<LeafSecret> },
    Message { epoch: usize, sender: LeafSecret, generation: u32, binding: Vec<u8>, plain: Vec<u8> },
    Encrypted { key: Key, info: Vec<u8>, plain: Vec<u8> },
}

/// Its clones share their facts.
#[derive(Clone, Debug, Default)]
pub struct ModelCrypto(Rc<RefCell<(Vec<Fact>, Key)>>);

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ModelGroup {
    epoch: usize,
    own: LeafSecret,
    generation: u32,
    used: BTreeSet<(LeafSecret, u32)>,
    #[serde(skip)]
    is_saved: bool,
    #[serde(skip)]
    facts: ModelCrypto,
}

fn name(fact: usize) -> Vec<u8> {
    [&(fact as u64).to_be_bytes()[..], &digest(&(fact as u64).to_be_bytes())[..8]].concat()
}

impl ModelCrypto {
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Rc::new(RefCell::new((Vec::new(), digest(&seed.to_be_bytes())))))
    }

    fn add(&self, fact: Fact) -> usize {
        let facts = &mut self.0.borrow_mut().0;
        facts.push(fact);
        facts.len() - 1
    }

    fn find(&self, bytes: &[u8]) -> Option<(usize, Fact)> {
        let at = usize::try_from(u64::from_be_bytes(*bytes.first_chunk()?))
            .ok()
            .filter(|at| bytes.starts_with(&name(*at)))?;
        Some((at, self.0.borrow().0.get(at)?.clone()))
    }

    fn epoch(&self, at: usize) -> (Vec<u8>, BTreeMap<LeafSecret, Leaf>) {
        let Fact::Epoch { id, leaves } = self.0.borrow().0[at].clone() else {
            unreachable!("a group has an epoch")
        };
        (id, leaves)
    }

    fn group(&self, epoch: usize, own: LeafSecret) -> ModelGroup {
        ModelGroup { epoch, own, facts: self.clone(), ..ModelGroup::default() }
    }

    fn leaf(&self, seed: &Key, credential: &[u8]) -> Leaf {
        Leaf { credential: credential.into(), signature_key: self.signature_key(seed).into() }
    }
}

impl Suite for ModelCrypto {
    type Crypto = Self;
    const PART_BYTES: usize = 300;

    fn crypto(&self) -> Self {
        self.clone()
    }

    fn generation(&self, message: &[u8]) -> Option<String> {
        let (_, Fact::Message { epoch, sender, generation, .. }) = self.find(message)? else { return None };
        Some(format!("generation {generation} of leaf {sender} in epoch {epoch}"))
    }
}

impl Crypto for ModelCrypto {
    type Group = ModelGroup;

    fn random(&mut self) -> Key {
        let state = &mut self.0.borrow_mut().1;
        *state = digest(state);
        *state
    }

    fn derive(&self, secret: &Key, label: &str) -> Key {
        digest(&[secret, label.as_bytes()].concat())
    }

    fn signature_key(&self, seed: &Key) -> Key {
        self.derive(seed, "signature")
    }

    fn sign(&self, seed: &Key, message: &[u8]) -> [u8; 64] {
        digest(&[&self.signature_key(seed), message].concat()).repeat(2).try_into().expect("64 bytes")
    }

    fn verify(&self, key: &Key, message: &[u8], signature: &[u8]) -> bool {
        signature == digest(&[key, message].concat()).repeat(2)
    }

    fn encryption_key(&self, seed: &Key) -> Key {
        self.derive(seed, "encryption")
    }

    fn encrypt(&mut self, key: &Key, info: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
        Some(name(self.add(Fact::Encrypted { key: *key, info: info.into(), plain: plain.into() })))
    }

    fn decrypt(&self, seed: &Key, expected: &[u8], encrypted: &[u8]) -> Option<Vec<u8>> {
        let (_, Fact::Encrypted { key, info, plain }) = self.find(encrypted)? else { return None };
        (key == self.encryption_key(seed) && info == expected).then_some(plain)
    }

    fn key_package(&mut self, seed: &Key, credential: &[u8]) -> KeyPackage {
        let secret = self.add(Fact::Package(self.leaf(seed, credential)));
        KeyPackage { public: name(secret), private: secret.to_string(), reference: name(secret) }
    }

    fn package_leaf(&self, package: &[u8]) -> Option<Leaf> {
        if let (_, Fact::Package(leaf)) = self.find(package)? { Some(leaf) } else { None }
    }

    fn create_group(&mut self, seed: &Key, credential: &[u8], id: &[u8]) -> ModelGroup {
        let own = self.add(Fact::Package(self.leaf(seed, credential)));
        self.group(
            self.add(Fact::Epoch { id: id.into(), leaves: [(own, self.leaf(seed, credential))].into() }),
            own,
        )
    }

    fn recipients(&self, welcome: &[u8]) -> Vec<Vec<u8>> {
        let Some((_, Fact::Welcome { packages, .. })) = self.find(welcome) else { return Vec::new() };
        packages.into_iter().map(name).collect()
    }

    fn join_group(&mut self, welcome: &[u8], private: &str) -> Option<Signed<ModelGroup>> {
        let (_, Fact::Welcome { epoch, sender, packages }) = self.find(welcome)? else { return None };
        let own = private.parse().ok().filter(|it| packages.contains(it))?;
        Some(Signed { sender, binding: self.epoch(epoch).0, content: self.group(epoch, own) })
    }

    fn load_group(&mut self, records: Records) -> Option<ModelGroup> {
        Some(ModelGroup {
            is_saved: true,
            facts: self.clone(),
            ..serde_json::from_str(records.get("model")?).ok()?
        })
    }
}

impl ModelGroup {
    fn credential(&self, leaf: LeafSecret) -> Vec<u8> {
        self.facts.epoch(self.epoch).1[&leaf].credential.clone()
    }
}

impl Group for ModelGroup {
    fn leaves(&self) -> Vec<Leaf> {
        self.facts.epoch(self.epoch).1.into_values().collect()
    }

    fn authenticator(&self) -> Vec<u8> {
        name(self.epoch)
    }

    fn commit(
        &self,
        _: &Key,
        binding: &[u8],
        Proposals { add, remove }: Proposals<'_>,
    ) -> Option<Committed<Self>> {
        let (facts, (id, mut leaves), mut packages) = (&self.facts, self.facts.epoch(self.epoch), Vec::new());
        leaves.retain(|_, leaf| !remove.contains(&leaf.credential));
        for package in add {
            let (secret, Fact::Package(leaf)) = facts.find(package)? else { return None };
            if leaves.values().any(|it| it.signature_key == leaf.signature_key) {
                return None;
            }
            leaves.insert(secret, leaf);
            packages.push(secret);
        }
        let leaf = leaves.remove(&self.own)?;
        let own = facts.add(Fact::Package(leaf.clone()));
        leaves.insert(own, leaf);
        let to = facts.add(Fact::Epoch { id, leaves });
        let commit =
            name(facts.add(Fact::Commit { from: self.epoch, to, sender: self.own, binding: binding.into() }));
        // It grows like a real one, so that it needs parts.
        let welcome =
            name(facts.add(Fact::Welcome { epoch: to, sender: self.credential(self.own), packages }))
                .repeat(5 * add.len());
        Some(Committed { group: facts.group(to, own), commit, welcome })
    }

    fn follow(&self, commit: &[u8]) -> Result<Signed<Self>, Rejection> {
        match self.facts.find(commit) {
            Some((_, Fact::Commit { from, to, sender, binding })) if from == self.epoch => {
                let signed = Signed {
                    sender: self.credential(sender),
                    binding,
                    content: self.facts.group(to, self.own),
                };
                self.facts.epoch(to).1.contains_key(&self.own).then_some(signed).ok_or(Rejection::NotForUs)
            }
            _ => Err(Rejection::Invalid),
        }
    }

    fn encrypt(&mut self, _: &Key, binding: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
        (self.generation, self.is_saved) = (self.generation + 1, false);
        let Self { epoch, own: sender, generation, .. } = *self;
        Some(name(self.facts.add(Fact::Message {
            epoch,
            sender,
            generation,
            binding: binding.into(),
            plain: plain.into(),
        })))
    }

    fn decrypt(&mut self, message: &[u8]) -> Result<Signed<Vec<u8>>, Rejection> {
        let Some((_, Fact::Message { epoch, sender, generation, binding, plain })) = self.facts.find(message)
        else {
            return Err(Rejection::Invalid);
        };
        if (epoch, sender) == (self.epoch, self.own) {
            return Err(Rejection::NotForUs);
        } else if epoch != self.epoch || !self.used.insert((sender, generation)) {
            return Err(Rejection::Invalid);
        }
        self.is_saved = false;
        Ok(Signed { sender: self.credential(sender), binding, content: plain })
    }

    fn take_changes(&mut self) -> Records {
        let is_saved = std::mem::replace(&mut self.is_saved, true);
        Records::from_iter(
            (!is_saved).then(|| ("model".into(), serde_json::to_string(self).expect("it has no map"))),
        )
    }
}
