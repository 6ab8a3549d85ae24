//! What operators learn about the peers of global rooms. It follows the rules in the answer to a retention query.

use alloc::string::String;

use crate::pool::Full;
use crate::wire::codec::{Malformed, Put, Reader};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerState {
    Linked,
    /// It is not known to have had the room.
    Absent,
    /// It is detached, or this region is.
    Detached,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerProgress {
    pub region: String,
    pub state: PeerState,
    /// The sequence up to which the peer has the room's entries.
    pub confirmed: u64,
    /// The entries that retention would have removed, and that the peer lacks.
    pub held: u64,
}

impl PeerProgress {
    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_short(self.region.as_bytes())?;
        out.put_u8(self.state as u8)?;
        out.put_u64(self.confirmed)?;
        out.put_u64(self.held)
    }

    pub fn decode(fields: &mut Reader<'_>) -> Result<Self, Malformed> {
        let region = fields.short_str()?.into();
        let states = [PeerState::Linked, PeerState::Absent, PeerState::Detached];
        let state = *states.get(usize::from(fields.u8()?)).ok_or(Malformed)?;
        Ok(Self { region, state, confirmed: fields.u64()?, held: fields.u64()? })
    }
}
