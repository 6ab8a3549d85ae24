//! The `encrypted-agreement` checker (I83): devices at the same entry have the same epoch, or know that they must rejoin.

use tigerchat_e2ee_core::crypto::Crypto;

use super::{Ledger, Verdict, require};
use crate::host::Host;

impl Ledger {
    pub(crate) fn on_position(&mut self, host: &Host<impl Crypto>, room: &str) -> Verdict {
        let Some((time, Some(epoch))) = host.device.as_ref().and_then(|it| it.position(room)) else {
            return Ok(());
        };
        let first = self.epochs.entry(time).or_insert_with(|| epoch.into());
        require("encrypted-agreement", first == epoch, || {
            format!("after the entry of time {time}, {} has {epoch} and another device {first}", host.user)
        })
    }
}
