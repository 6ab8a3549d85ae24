//! Exact counts by the digest of a user. Each room may have its own creator, and a B-tree would leave a third of its
//! memory unused.

use alloc::vec;
use alloc::vec::Vec;

pub(super) type UserKey = [u8; 16];

/// With five million users, an insertion moves about 12 kB.
const BUCKETS: usize = 4096;
/// A full bucket grows by one part in this many.
const GROWTH_SHARE: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct UserCount {
    key: UserKey,
    count: u32,
}

/// The counts that are not zero. Each bucket is sorted by key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UserCounts(Vec<Vec<UserCount>>);

impl Default for UserCounts {
    fn default() -> Self {
        Self(vec![Vec::new(); BUCKETS])
    }
}

fn bucket_of(key: &UserKey) -> usize {
    usize::from(u16::from_le_bytes([key[0], key[1]])) % BUCKETS
}

fn find(bucket: &[UserCount], key: &UserKey) -> Result<usize, usize> {
    bucket.binary_search_by(|it| it.key.cmp(key))
}

impl UserCounts {
    pub(super) fn get(&self, key: &UserKey) -> u32 {
        let bucket = &self.0[bucket_of(key)];
        find(bucket, key).map_or(0, |at| bucket[at].count)
    }

    pub(super) fn set(&mut self, key: UserKey, count: u32) {
        let bucket = &mut self.0[bucket_of(&key)];
        match find(bucket, &key) {
            Ok(at) if count == 0 => _ = bucket.remove(at),
            Ok(at) => bucket[at].count = count,
            Err(_) if count == 0 => {}
            Err(at) => {
                if bucket.len() == bucket.capacity() {
                    bucket.reserve_exact(1 + bucket.len() / GROWTH_SHARE);
                }
                bucket.insert(at, UserCount { key, count });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_of_one_bucket_keep_their_own_counts() {
        let key = |user: u32| u128::from(user).to_be_bytes();
        let mut counts = UserCounts::default();
        for user in [3, 1, 0, 4, 2] {
            counts.set(key(user), user);
        }
        counts.set(key(3), 7);
        assert_eq!([0, 1, 2, 3, 4].map(|user| counts.get(&key(user))), [0, 1, 2, 7, 4]);

        (0..5).for_each(|user| counts.set(key(user), 0));
        assert_eq!(counts, UserCounts::default());
    }
}
