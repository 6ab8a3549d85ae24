//! Disk tokens: the purpose of each disk operation, packed into the IO interface's opaque [`Token`].

use crate::io::Token;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Waits {
    /// The slot's write became durable.
    SlotWritten { slot: u32 },
    /// A slot was read during recovery.
    SlotRecovered { slot: u32 },
    /// A slot was read, to commit its entry or to send it to a peer.
    SlotRead { slot: u32 },
    /// A slot was read by the scrubber.
    SlotScrubbed { slot: u32 },
    /// A superblock copy was read by the scrubber.
    SuperblockScrubbed { copy: u32 },
    /// One copy of the superblock became durable.
    SuperblockWritten { copy: u32 },
    /// A block of the checkpoint in progress was written.
    BlockWritten { address: u32 },
    /// All blocks of a new checkpoint are durable.
    CheckpointFlushed,
    /// A block of our checkpoint was read during recovery.
    BlockRecovered { address: u32 },
    /// A block was read for local use.
    BlockRead { address: u32 },
    /// Some sectors of a block were read for a query.
    SectorsRead { id: u32 },
    /// A block was read for a peer.
    BlockServed { address: u32 },
    /// A corrupt block was rewritten.
    BlockRepaired { address: u32 },
    /// A block was read to see whether a state transfer can reuse it.
    BlockProbed { address: u32 },
    /// A block of a peer's checkpoint was written.
    BlockTransferred { address: u32 },
    /// All blocks of a peer's checkpoint are durable.
    TransferFlushed,
    /// Everything that recovery read is durable.
    Synced,
    /// Key rotation read a chunk of the file.
    ToReseal,
    /// Key rotation wrote re-encrypted sectors.
    Resealed,
    /// All re-encrypted sectors are durable.
    ResealedFlushed,
    /// Zeros were written over a free block.
    BlockWiped { address: u32 },
    /// All wiped blocks are durable.
    WipedFlushed,
    /// A chunk of free blocks was returned to the file system.
    ChunkDiscarded { chunk: u32 },
}

impl Waits {
    pub(super) fn token(self) -> Token {
        let (kind, number) = match self {
            Self::SlotWritten { slot } => (1, slot),
            Self::SlotRecovered { slot } => (2, slot),
            Self::SlotRead { slot } => (3, slot),
            Self::SuperblockWritten { copy } => (4, copy),
            Self::BlockWritten { address } => (5, address),
            Self::BlockRecovered { address } => (6, address),
            Self::BlockRead { address } => (7, address),
            Self::Synced => (8, 0),
            Self::BlockServed { address } => (9, address),
            Self::BlockRepaired { address } => (10, address),
            Self::BlockProbed { address } => (11, address),
            Self::BlockTransferred { address } => (12, address),
            Self::CheckpointFlushed => (13, 0),
            Self::TransferFlushed => (14, 0),
            Self::SlotScrubbed { slot } => (15, slot),
            Self::SuperblockScrubbed { copy } => (16, copy),
            Self::ToReseal => (17, 0),
            Self::Resealed => (18, 0),
            Self::ResealedFlushed => (19, 0),
            Self::BlockWiped { address } => (20, address),
            Self::WipedFlushed => (21, 0),
            Self::ChunkDiscarded { chunk } => (22, chunk),
            Self::SectorsRead { id } => (23, id),
        };
        Token(kind << 32 | u64::from(number))
    }

    /// # Panics
    /// On a token that [`Self::token`] did not create, which is a bug in the IO layer.
    pub(super) fn of(token: Token) -> Self {
        let number = u32::try_from(token.0 & u64::from(u32::MAX)).expect("masked");
        match token.0 >> 32 {
            1 => Self::SlotWritten { slot: number },
            2 => Self::SlotRecovered { slot: number },
            3 => Self::SlotRead { slot: number },
            4 => Self::SuperblockWritten { copy: number },
            5 => Self::BlockWritten { address: number },
            6 => Self::BlockRecovered { address: number },
            7 => Self::BlockRead { address: number },
            8 => Self::Synced,
            9 => Self::BlockServed { address: number },
            10 => Self::BlockRepaired { address: number },
            11 => Self::BlockProbed { address: number },
            12 => Self::BlockTransferred { address: number },
            13 => Self::CheckpointFlushed,
            14 => Self::TransferFlushed,
            15 => Self::SlotScrubbed { slot: number },
            16 => Self::SuperblockScrubbed { copy: number },
            17 => Self::ToReseal,
            18 => Self::Resealed,
            19 => Self::ResealedFlushed,
            20 => Self::BlockWiped { address: number },
            21 => Self::WipedFlushed,
            22 => Self::ChunkDiscarded { chunk: number },
            23 => Self::SectorsRead { id: number },
            _ => panic!("unknown disk token: {token:?}"),
        }
    }
}
