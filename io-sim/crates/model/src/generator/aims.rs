//! Calls that aim at a field with which no call of the run has succeeded yet. By chance alone, a rare field of a method
//! that few callers may use would succeed in few runs.

use super::{Context, Generator, ROOMS, is_futile, methods};
use crate::call::{Call, When};
use crate::shards::Floors;
use crate::{Method, Setup, request, writes};

/// The percentage of calls that try an aim. Many methods are only for backends.
const OF_USERS: u64 = 12;
const OF_BACKENDS: u64 = 50;
/// How often a call is generated before an aim is put off.
const CALL_TRIES: usize = 4;
/// How often the value of the wanted field is generated before it is left out.
pub(super) const FIELD_TRIES: usize = 60;

#[derive(Clone, Copy, Debug)]
pub(super) struct Aim {
    method: Method,
    field: &'static str,
}

fn may_succeed(context: Context<'_>, call: &Call) -> bool {
    let when = When::at(context.now * 1_000_000);
    !request::refusals(call, context.setup).is_certain()
        && !is_futile(context, call)
        && (!call.is_write() || writes::may_execute(context.state(), context.setup, call, when))
}

impl Generator {
    pub(super) fn list_aims(&mut self, setup: &Setup) {
        for &method in setup.methods.iter().filter(|(name, _)| !["connect", "refresh"].contains(name)) {
            // Half of all calls give `cluster`, so it needs no aim.
            let fields = method.1.iter().filter(|field| **field != "cluster");
            self.aims.extend(fields.map(|&field| Aim { method, field }));
        }
    }

    pub(crate) fn note_success(&mut self, call: &Call) {
        self.aims.retain(|aim| aim.method.0 != call.method || !call.gives(aim.field));
    }

    pub(super) fn aimed_call(&mut self, context: Context<'_>, floors: &Floors) -> Option<Call> {
        let share = if context.login.is_admin() { OF_BACKENDS } else { OF_USERS };
        if self.aims.is_empty() || !self.percent(share) {
            return None;
        }

        let at = self.below(self.aims.len() as u64) as usize;
        let Aim { method, field } = self.aims[at];
        (0..CALL_TRIES).find_map(|_| {
            // The rooms in focus usually exist.
            let last_room = ROOMS[ROOMS.len() - 1];
            let room = if method.0 == "room_create" { self.name(last_room) } else { self.room(context) };
            if methods::factor(context, &room, method.0) == 0 {
                return None;
            }

            let call = self.fill_call(context, floors.clone(), method, &room, Some(field));
            (call.gives(field) && may_succeed(context, &call)).then_some(call)
        })
    }
}
