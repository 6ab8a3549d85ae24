//! Finds the sectors of a data file that were swapped, or written to the wrong offset.
//!
//! Invariant: every sector of the log and the grid is checked, including those that no checkpoint references.

use serde_json::json;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::offline::ReadAt;
use tigerchat_core::store::layout::{SECTOR, SUPERBLOCK_ZONE};
use tigerchat_core::store::misplaced::home;
use tigerchat_core::store::sealing::Sealing;
use tigerchat_core::store::superblock::ShardConfig;
use tigerchat_runtime::error::numbered;

/// Sectors that are read together.
const CHUNK: usize = 64;
/// The most sectors that the error lists.
const NAMED: usize = 8;

/// The sectors that were found: the offset of each, and the offset where it belongs.
#[derive(Debug, thiserror::Error)]
#[error("{}", numbered(ErrorCode::SectorsMoved, describe(.0)))]
pub(crate) struct Misplaced(Vec<(u64, u64)>);

pub(crate) fn find(
    config: &ShardConfig,
    sealing: Option<&dyn Sealing>,
    len: u64,
    read: &mut ReadAt<'_>,
    json: bool,
) -> Option<Misplaced> {
    let (mut found, mut scratch, mut image) = (Vec::new(), Vec::new(), vec![0; CHUNK * SECTOR]);
    let mut at = SUPERBLOCK_ZONE as u64;
    while at + SECTOR as u64 <= len {
        let sectors = usize::try_from((len - at) / SECTOR as u64).unwrap_or(CHUNK).min(CHUNK);
        let image = &mut image[..sectors * SECTOR];
        if read(at, image) {
            for (sector, offset) in image.chunks(SECTOR).zip((at..).step_by(SECTOR)) {
                found.extend(home(config, sealing, offset, sector, &mut scratch).map(|home| (offset, home)));
            }
        }
        at += image.len() as u64;
    }
    if json {
        println!("{}", json!({"misplaced": found}));
    }
    (!found.is_empty()).then_some(Misplaced(found))
}

fn describe(found: &[(u64, u64)]) -> String {
    let named =
        found.iter().take(NAMED).map(|(offset, home)| format!("the sector at {offset} belongs at {home}"));
    let named = named.collect::<Vec<_>>().join(", ");
    let more = if found.len() > NAMED { ", ..." } else { "" };
    format!("{} sectors are misplaced: {named}{more}", found.len())
}
