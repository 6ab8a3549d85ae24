//! What a device needs of MLS and of its cipher suite. OpenMLS provides it, and in the simulator a model does.

use crate::storage::Records;

/// A secret, a public key or a digest.
pub type Key = [u8; 32];

/// A device in a group or in a key package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaf {
    pub credential: Vec<u8>,
    pub signature_key: Vec<u8>,
}

#[derive(Clone, Debug)]
pub struct KeyPackage {
    pub public: Vec<u8>,
    pub private: String,
    /// The name by which a Welcome addresses it.
    pub reference: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Proposals<'a> {
    /// Key packages.
    pub add: &'a [Vec<u8>],
    /// Credentials.
    pub remove: &'a [Vec<u8>],
}

#[derive(Debug)]
pub struct Committed<G> {
    /// The group after the commit.
    pub group: G,
    pub commit: Vec<u8>,
    /// Empty if nobody is added.
    pub welcome: Vec<u8>,
}

/// Something that a leaf has signed, with its authenticated data.
#[derive(Debug)]
pub struct Signed<T> {
    pub sender: Vec<u8>,
    pub binding: Vec<u8>,
    pub content: T,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// Every device in the same state rejects it.
    Invalid,
    /// Other devices may accept it. It is this device's own, removes it, or has no usable secret for it.
    NotForUs,
}

/// A `seed` is the private key of a signature or of HPKE.
pub trait Crypto {
    type Group: Group;

    fn random(&mut self) -> Key;
    /// HKDF-Expand.
    fn derive(&self, secret: &Key, label: &str) -> Key;
    fn signature_key(&self, seed: &Key) -> Key;
    fn sign(&self, seed: &Key, message: &[u8]) -> [u8; 64];
    fn verify(&self, key: &Key, message: &[u8], signature: &[u8]) -> bool;
    fn encryption_key(&self, seed: &Key) -> Key;
    /// HPKE in base mode. `None` if the key is invalid.
    fn encrypt(&mut self, key: &Key, info: &[u8], plain: &[u8]) -> Option<Vec<u8>>;
    fn decrypt(&self, seed: &Key, info: &[u8], encrypted: &[u8]) -> Option<Vec<u8>>;

    /// The suite's AEAD, behind a random nonce. The default uses HPKE, so it suits only devices that all use the default.
    fn encrypt_symmetric(&mut self, key: &Key, associated: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
        self.encrypt(&self.encryption_key(key), associated, plain)
    }

    fn decrypt_symmetric(&self, key: &Key, associated: &[u8], encrypted: &[u8]) -> Option<Vec<u8>> {
        self.decrypt(key, associated, encrypted)
    }

    fn key_package(&mut self, seed: &Key, credential: &[u8]) -> KeyPackage;
    /// `None` unless the package is valid at all times.
    fn package_leaf(&self, package: &[u8]) -> Option<Leaf>;
    fn create_group(&mut self, seed: &Key, credential: &[u8], id: &[u8]) -> Self::Group;
    /// The references of the packages that a Welcome is for.
    fn recipients(&self, welcome: &[u8]) -> Vec<Vec<u8>>;
    /// The binding is the group's id.
    fn join_group(&mut self, welcome: &[u8], private: &str) -> Option<Signed<Self::Group>>;
    fn load_group(&mut self, records: Records) -> Option<Self::Group>;
}

/// One epoch of a group. A commit gives a new value, because only the log decides whether it applies.
pub trait Group: Sized {
    fn leaves(&self) -> Vec<Leaf>;
    fn authenticator(&self) -> Vec<u8>;
    /// It always updates the own leaf. `None` if a package or the tree is unusable.
    fn commit(&self, seed: &Key, binding: &[u8], proposals: Proposals<'_>) -> Option<Committed<Self>>;
    fn follow(&self, commit: &[u8]) -> Result<Signed<Self>, Rejection>;
    fn encrypt(&mut self, seed: &Key, binding: &[u8], plain: &[u8]) -> Option<Vec<u8>>;
    /// A rejection must change nothing, or a member could use up the keys of another.
    fn decrypt(&mut self, message: &[u8]) -> Result<Signed<Vec<u8>>, Rejection>;
    /// The records that have changed since the last call, or since it was loaded.
    fn take_changes(&mut self) -> Records;
}
