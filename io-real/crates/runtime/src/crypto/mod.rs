//! Encryption keys, signing keys, token signatures and randomness.

pub mod jwt;
pub mod keys;
pub mod signing;

/// Random bytes from the operating system.
pub fn entropy<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the operating system has randomness");
    bytes
}
