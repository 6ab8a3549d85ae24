//! The decoder of the byte stream that a peer sends over an open link.
//!
//! Invariant: the same bytes give the same frames however they are split into reads, and a frame is returned only if it is
//! intact, addressed to this process and admitted by the link's guard.

use tigerchat_core::link::{Channel, Rejection, Verifier};
use tigerchat_core::pool::{Pool, SharedBuffer};
use tigerchat_core::types::Address;
use tigerchat_core::wire::frame::{FRAME_HEADER, Frame, FrameHeader};

/// A replica or edge of this process.
#[derive(Debug)]
pub struct Receiver {
    pub address: Address,
    /// Provides the buffers for its frames.
    pub pool: Pool,
    pub payload_max: usize,
}

impl Receiver {
    /// A copy of `payload` in the receiver's pool, or `None` if the pool has no buffer now.
    pub fn copy(&self, payload: &[u8]) -> Option<Option<SharedBuffer>> {
        if payload.is_empty() {
            return Some(None);
        }
        let mut draft = self.pool.draft(payload.len())?;
        draft.extend(payload).expect("the buffer was chosen by this length");
        Some(Some(draft.seal()))
    }
}

/// What decides whether the peer may send a frame.
#[derive(Debug)]
pub enum Guard<Key> {
    /// A loopback link without authentication, and the senders seen on it: at most one edge and one replica per shard.
    Plain(Vec<Address>),
    /// An authenticated link, and the peer's public key.
    Secure(Box<Channel>, Key),
}

/// Most senders on a plain link.
const PLAIN_SENDERS_MAX: usize = 256;

/// What the bytes so far begin with.
#[derive(Debug)]
pub enum Next {
    /// More bytes are needed.
    Partial,
    /// A complete frame, for which the pool has no buffer now.
    Starved,
    /// A valid batch header of this length.
    Batch(usize),
    Frame {
        from: Address,
        to: Address,
        frame: Frame,
    },
}

/// Decodes the first item of `bytes`. After an error the link must be closed.
pub fn next(
    bytes: &[u8],
    guard: &mut Guard<impl Verifier>,
    receivers: &[Receiver],
) -> Result<Next, Rejection> {
    if let Guard::Secure(channel, key) = guard
        && !channel.expects_frame()
    {
        return Ok(channel.open_batch(bytes, key)?.map_or(Next::Partial, Next::Batch));
    }
    let Some(header) = bytes.first_chunk::<FRAME_HEADER>() else { return Ok(Next::Partial) };
    let header = FrameHeader::decode(header, usize::MAX).map_err(|_| Rejection::Malformed)?;
    let (from, to) = header.from().zip(header.to()).ok_or(Rejection::Malformed)?;
    let receiver = receivers.iter().find(|receiver| receiver.address == to).ok_or(Rejection::Receiver(to))?;
    if header.payload_len() > receiver.payload_max {
        return Err(Rejection::Malformed);
    }
    let Some(payload) = bytes[FRAME_HEADER..].get(..header.payload_len()) else { return Ok(Next::Partial) };
    let Some(payload) = receiver.copy(payload) else { return Ok(Next::Starved) };
    let frame = Frame::join(header, payload).map_err(|_| Rejection::Malformed)?;
    match guard {
        Guard::Secure(channel, _) => channel.admit(&frame)?,
        Guard::Plain(senders) => admit_plain(senders, from)?,
    }
    Ok(Next::Frame { from, to, frame })
}

fn admit_plain(senders: &mut Vec<Address>, from: Address) -> Result<(), Rejection> {
    let shard = |address: &Address| match address {
        Address::Replica { shard, .. } => Some(*shard),
        Address::Edge(_) => None,
    };
    match senders.iter().find(|sender| shard(sender) == shard(&from)) {
        Some(sender) if *sender == from => Ok(()),
        None if senders.len() < PLAIN_SENDERS_MAX => {
            senders.push(from);
            Ok(())
        }
        _ => Err(Rejection::Sender(from)),
    }
}
