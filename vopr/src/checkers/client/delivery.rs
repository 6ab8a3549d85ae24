//! The `delivery` checker (I16, I17). Each subscriber receives a room's messages contiguously from its start
//! position, with no gaps, duplicates or reordering, and only messages that are in the final history.

use std::collections::BTreeMap;
use std::sync::Arc;

use io_sim::observe::history::{Final, Observation, SeenMessage, UserId, Violation, What};

use crate::checkers::ledger::{FinalHistory, Ledger, Place};
use crate::checkers::{Checker, violated};

const NAME: &str = "delivery";

#[derive(Debug, Default)]
pub struct Delivery {
    subscriptions: BTreeMap<UserId, BTreeMap<String, Subscription>>,
    delivered: Ledger,
}

#[derive(Clone, Copy, Debug)]
struct Subscription {
    epoch: u64,
    next: u64,
}

impl Checker for Delivery {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match &seen.what {
            What::Subscribed { user, room, epoch, next } => {
                let subscription = Subscription { epoch: *epoch, next: *next };
                self.subscriptions.entry(*user).or_default().insert(room.clone(), subscription);
                Ok(())
            }
            What::Unsubscribed { user, room } => {
                self.subscriptions.get_mut(user).and_then(|rooms| rooms.remove(room));
                Ok(())
            }
            What::Delivered { user, message } => self.delivered(*user, message),
            _ => Ok(()),
        }
    }

    fn finish(&mut self, end: &Final) -> Result<(), Violation> {
        let history = FinalHistory::of(end);
        for message in self.delivered.messages() {
            let (room, seq) = (&message.room, message.seq);
            match history.at(room, seq) {
                Place::Held(held) if held.is_same(message) => {}
                Place::Retired => {}
                Place::Held(_) | Place::Missing => {
                    return violated(
                        NAME,
                        format!(
                            "message {seq} of room {room} was delivered, but the final history does not hold it"
                        ),
                    );
                }
            }
        }
        let of_all = self.subscriptions.iter();
        for (user, (name, subscription)) in
            of_all.flat_map(|(user, rooms)| rooms.iter().map(move |it| (user, it)))
        {
            let head = history.rooms().find(|room| room.room == *name).map_or(0, |room| room.head);
            if subscription.next != head + 1 {
                let (user, next) = (user.0, subscription.next);
                return violated(
                    NAME,
                    format!(
                        "room {name} ended at message {head}, but user {user} is still waiting for message {next}"
                    ),
                );
            }
        }
        Ok(())
    }
}

impl Delivery {
    fn delivered(&mut self, user: UserId, message: &Arc<SeenMessage>) -> Result<(), Violation> {
        let (room, seq) = (&message.room, message.seq);
        let Some(subscription) = self.subscriptions.get_mut(&user).and_then(|rooms| rooms.get_mut(room))
        else {
            let user = user.0;
            return violated(
                NAME,
                format!("user {user} got message {seq} of room {room} without a subscription"),
            );
        };
        let Subscription { epoch, next } = *subscription;
        if (message.epoch, seq) != (epoch, next) {
            let (user, arrived) = (user.0, message.epoch);
            return violated(
                NAME,
                format!(
                    "user {user} got message {seq} of room {room} (epoch {arrived}), but message {next} (epoch {epoch}) was next"
                ),
            );
        }
        subscription.next += 1;
        match self.delivered.witness(message) {
            Ok(()) => Ok(()),
            Err(_) => violated(NAME, format!("message {seq} of room {room} was delivered with two contents")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    fn second_delivery(what: &What) -> bool {
        matches!(what, What::Delivered { user: UserId(1), message } if message.seq == 2)
    }

    #[test]
    fn h52_a_gap_is_found() {
        let mut case = Case::valid();
        case.remove(second_delivery);
        case.violates::<Delivery>(
            "user 1 got message 3 of room general (epoch 1), but message 2 (epoch 1) was next",
        );
    }

    #[test]
    fn a_duplicate_is_found() {
        let mut case = Case::valid();
        case.repeat(second_delivery);
        case.violates::<Delivery>(
            "user 1 got message 2 of room general (epoch 1), but message 3 (epoch 1) was next",
        );
    }

    #[test]
    fn two_deliveries_out_of_order_are_found() {
        let mut case = Case::valid();
        let late = case.take(second_delivery);
        case.extend(late);
        case.violates::<Delivery>("user 1 got message 3 of room general");
    }

    #[test]
    fn a_message_of_a_room_that_was_not_subscribed_to_is_found() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Delivered { user: UserId(1), message } = what {
                Arc::make_mut(message).room = "secret".into();
            }
        });
        case.violates::<Delivery>("user 1 got message 1 of room secret without a subscription");
    }

    #[test]
    fn h54_a_delivered_message_that_was_never_committed_is_found() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Delivered { message, .. } = what
                && message.seq == 3
            {
                Arc::make_mut(message).body = b"speculative".to_vec();
            }
        });
        case.violates::<Delivery>(
            "message 3 of room general was delivered, but the final history does not hold it",
        );
    }

    #[test]
    fn two_subscribers_who_saw_different_contents_are_found() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Delivered { user: UserId(1), message } = what
                && message.seq == 2
            {
                Arc::make_mut(message).body.push(b'!');
            }
        });
        case.violates::<Delivery>("message 2 of room general was delivered with two contents");
    }

    #[test]
    fn h51_a_subscriber_that_misses_the_last_message_is_found() {
        let mut case = Case::valid();
        case.remove(|what| matches!(what, What::Delivered { user: UserId(1), message } if message.seq == 3));
        case.violates::<Delivery>(
            "room general ended at message 3, but user 1 is still waiting for message 3",
        );
    }
}
