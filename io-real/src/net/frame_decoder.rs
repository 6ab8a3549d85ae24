//! Frames out of the stream of bytes that a peer sends.
//!
//! The one law: **the same bytes are the same frames, whatever pieces they come in**; whoever says something that is no
//! frame, or not for us, or in the name of somebody else than before, is not listened to any further.

use tigerchat_core::pool::{Draft, Pool};
use tigerchat_core::types::Address;
use tigerchat_core::wire::frame::{FRAME_HEADER, Frame, FrameHeader};

/// What the bytes so far begin with.
#[derive(Debug)]
pub enum Next {
    /// More is to come.
    Partial,
    /// A whole frame, for which there is no buffer now.
    Starved,
    Frame {
        from: Address,
        frame: Frame,
        /// Bytes that it took.
        len: usize,
    },
}

/// The peer is to be let go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused;

/// The first frame of `bytes`, said to `me` by `peer`, if it is known who that is.
pub fn next(
    bytes: &[u8],
    me: Address,
    peer: Option<Address>,
    payload_max: usize,
    pool: &Pool,
) -> Result<Next, Refused> {
    let Some(header) = bytes.first_chunk::<FRAME_HEADER>() else { return Ok(Next::Partial) };
    let header = FrameHeader::decode(header, payload_max).map_err(|_| Refused)?;
    let from = header.from().expect("decoded");
    if header.to() != Some(me) || peer.is_some_and(|peer| peer != from) {
        return Err(Refused);
    }
    let len = FRAME_HEADER + header.payload_len();
    let Some(payload) = bytes.get(FRAME_HEADER..len) else { return Ok(Next::Partial) };
    let mut sealed = None;
    if !payload.is_empty() {
        let Some(draft) = filled(pool, payload) else { return Ok(Next::Starved) };
        sealed = Some(draft.seal());
    }
    let frame = Frame::join(header, sealed).map_err(|_| Refused)?;
    Ok(Next::Frame { from, frame, len })
}

fn filled(pool: &Pool, bytes: &[u8]) -> Option<Draft> {
    let mut draft = pool.draft(bytes.len())?;
    draft.extend(bytes).expect("measured");
    Some(draft)
}

#[cfg(test)]
mod tests {
    use tigerchat_core::pool::Class;
    use tigerchat_core::types::{ClusterId, ReplicaId, ShardId};
    use tigerchat_core::wire::frame::Command;
    use zerocopy::IntoBytes;

    use super::*;

    fn of(replica: u16) -> Address {
        Address::Replica { shard: ShardId(1), replica: ReplicaId(replica) }
    }

    #[test]
    fn a_frame_is_partial_until_it_is_whole_and_waits_for_a_buffer() {
        let pool = Pool::new(&[Class { size: 64, count: 1 }]);
        let payload = filled(&pool, b"members").expect("the first one").seal();
        let header = FrameHeader::new(Command::Members, ClusterId(7), ShardId(1));
        let mut frame = Frame { header, payload: Some(payload) };
        frame.seal(of(1), of(0), 1, 1);
        let bytes = [frame.header.as_bytes(), frame.body(), b"next"].concat();
        let whole = FRAME_HEADER + 7;
        for end in 0..whole {
            assert!(matches!(next(&bytes[..end], of(0), None, 64, &pool), Ok(Next::Partial)), "{end}");
        }
        assert!(matches!(next(&bytes, of(0), None, 64, &pool), Ok(Next::Starved)));
        drop(frame);
        let Ok(Next::Frame { from, frame, len }) = next(&bytes, of(0), Some(of(1)), 64, &pool) else {
            panic!("a whole frame, and a buffer for it")
        };
        assert_eq!((from, frame.body(), len), (of(1), &b"members"[..], whole));
        drop(frame);
        for (me, peer, max) in [(of(2), None, 64), (of(0), Some(of(2)), 64), (of(0), None, 6)] {
            assert_eq!(next(&bytes, me, peer, max, &pool).unwrap_err(), Refused);
        }
    }
}
