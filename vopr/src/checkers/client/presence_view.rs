//! The `presence-view` checker (I48). Each subscriber's list of a room's users ends equal to the users that
//! are connected.
//!
//! The list is the reply to the subscriber's last `presence` read, changed by every later push. If that reply
//! was cut off, the list may lack users whose presence has not changed since, but has no others.

use std::collections::{BTreeMap, BTreeSet};

use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::{CallId, Final, Observation, UserId, Violation, What};

use crate::checkers::{Checker, violated};

const NAME: &str = "presence-view";

#[derive(Debug, Default)]
pub struct PresenceView {
    views: BTreeMap<(UserId, String), View>,
}

/// The list of one subscription.
#[derive(Debug, Default)]
struct View {
    /// The last read, and whether it was answered.
    read: Option<(CallId, bool)>,
    listed: BTreeSet<String>,
    partial: bool,
    /// The last push about each user since the reply.
    pushed: BTreeMap<String, bool>,
}

impl Checker for PresenceView {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        if let What::Unsubscribed { user, room } = &seen.what {
            self.views.remove(&(*user, room.clone()));
        }
        Ok(())
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        match event {
            ClientEvent::SubscriptionOpened { user, room, tracks_presence: true, .. } => {
                self.views.insert((*user, room.clone()), View::default());
            }
            ClientEvent::PresenceRequested { user, call, room } => {
                self.view(*user, room)?.read = Some((*call, false));
            }
            ClientEvent::PresenceListed { user, call, room, names, more } => {
                let (read, listed) = (Some((*call, true)), names.iter().cloned().collect());
                *self.view(*user, room)? = View { read, listed, partial: *more, pushed: BTreeMap::new() };
            }
            ClientEvent::PresencePushed { user, room, name, present } => {
                self.view(*user, room)?.pushed.insert(name.clone(), *present);
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self, end: &Final) -> Result<(), Violation> {
        for (room, connected) in &end.connected {
            let connected: BTreeSet<&String> = connected.iter().collect();
            for ((user, _), view) in self.views.iter().filter(|((_, of), _)| of == room) {
                if let Some(fault) = view.fault(&connected) {
                    return violated(NAME, format!("in room {room}, user {} {fault}", user.0));
                }
            }
        }
        Ok(())
    }
}

impl PresenceView {
    fn view(&mut self, user: UserId, room: &str) -> Result<&mut View, Violation> {
        self.views.get_mut(&(user, room.to_owned())).ok_or_else(|| Violation {
            checker: NAME,
            what: format!("user {} got presence of room {room} without a subscription", user.0),
        })
    }
}

impl View {
    /// How the list differs from the truth, if it does.
    fn fault(&self, connected: &BTreeSet<&String>) -> Option<String> {
        let call = match self.read {
            None => return Some("is subscribed, but the subscription never became live".into()),
            Some((call, false)) => return Some(format!("has no answer to call {}", call.0)),
            Some((call, true)) => call.0,
        };
        let mut names = self.listed.iter().chain(self.pushed.keys()).chain(connected.iter().copied());
        names.find_map(|name| {
            let (pushed, listed) = (self.pushed.get(name), self.listed.contains(name));
            let is_unknown = self.partial && pushed.is_none() && !listed;
            let shown = pushed.copied().unwrap_or(listed);
            if is_unknown || shown == connected.contains(name) {
                return None;
            }
            let fault = if shown { "still shows" } else { "does not show" };
            let source = if pushed.is_some() { "the last push after" } else { "no push corrected" };
            Some(format!("{fault} {name}: {source} the reply to call {call}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Story;

    const USER: UserId = UserId(1);
    const CALL: CallId = CallId(60);

    fn opened() -> Story {
        let mut story = Story::good();
        let room = "general".into();
        story.push_client(ClientEvent::SubscriptionOpened {
            user: USER,
            room,
            head: 3,
            tracks_presence: true,
        });
        story
    }

    fn list(story: &mut Story, names: &[&str], more: bool) {
        let (room, names) = (String::from("general"), names.iter().map(ToString::to_string).collect());
        story.push_client(ClientEvent::PresenceRequested { user: USER, call: CALL, room: room.clone() });
        story.push_client(ClientEvent::PresenceListed { user: USER, call: CALL, room, names, more });
    }

    fn push(story: &mut Story, name: &str, present: bool) {
        let (room, name) = ("general".into(), name.into());
        story.push_client(ClientEvent::PresencePushed { user: USER, room, name, present });
    }

    #[test]
    fn a_lost_push_is_found() {
        let mut story = opened();
        list(&mut story, &["bob", "carol"], false);
        story.violates::<PresenceView>("user 1 still shows carol: no push corrected the reply to call 60");
        push(&mut story, "carol", false);
        story.violates::<PresenceView>("in room general, user 1 does not show alice");
        push(&mut story, "alice", true);
        assert_eq!(story.violations(), [""; 0]);
    }

    #[test]
    fn a_reply_that_is_older_than_a_push_is_found() {
        let mut story = opened();
        push(&mut story, "alice", true);
        list(&mut story, &["bob"], false);
        story.violates::<PresenceView>("does not show alice");
    }

    #[test]
    fn a_partial_list_may_lack_only_users_without_a_push() {
        let mut story = opened();
        list(&mut story, &["alice"], true);
        assert_eq!(story.judge::<PresenceView>(), Ok(()));
        push(&mut story, "bob", false);
        story.violates::<PresenceView>("does not show bob: the last push after the reply to call 60");
    }

    #[test]
    fn a_subscription_that_never_gets_its_list_is_found() {
        let mut story = opened();
        story.violates::<PresenceView>("never became live");
        story.push_client(ClientEvent::PresenceRequested { user: USER, call: CALL, room: "general".into() });
        story.violates::<PresenceView>("has no answer to call 60");
    }

    #[test]
    fn a_push_after_the_subscription_ended_is_found() {
        let mut story = opened();
        story.push(What::Unsubscribed { user: USER, room: "general".into() });
        assert_eq!(story.judge::<PresenceView>(), Ok(()));
        push(&mut story, "alice", true);
        story.violates::<PresenceView>("user 1 got presence of room general without a subscription");
    }
}
