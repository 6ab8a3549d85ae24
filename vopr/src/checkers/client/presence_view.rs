//! The `presence-view` checker (I48). Each subscriber's list of a room's users ends equal to the users that
//! are connected.
//!
//! Each reply to a `presence` read replaces its range of names, and each push changes one name. While a
//! subscriber gets only counts, its last count must be right instead.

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
    /// The last read, and whether it has returned the last page.
    read: Option<(CallId, bool)>,
    /// Whether each user is shown, and the call that listed it. `None` stands for a push.
    shown: BTreeMap<String, (bool, Option<CallId>)>,
    count: Option<usize>,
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
            ClientEvent::PresenceListed { user, call, room, after, names, more } => {
                let view = self.view(*user, room)?;
                view.shown.retain(|name, _| name <= after || *more && Some(name) > names.last());
                view.shown.extend(names.iter().map(|name| (name.clone(), (true, Some(*call)))));
                view.read = Some((*call, !more));
            }
            ClientEvent::PresencePushed { user, room, name, present } => {
                self.view(*user, room)?.shown.insert(name.clone(), (*present, None));
            }
            ClientEvent::PresenceCounted { user, room, users, counts_only } => {
                self.view(*user, room)?.count = counts_only.then_some(*users);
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
            Some((call, false)) => return Some(format!("has no last page after call {}", call.0)),
            Some((call, true)) => call.0,
        };
        if let Some(count) = self.count {
            let users = connected.len();
            return (count != users).then(|| format!("counts {count} users, but {users} are connected"));
        }
        self.shown.keys().chain(connected.iter().copied()).find_map(|name| {
            let (shown, source) = self.shown.get(name).copied().unwrap_or((false, Some(CallId(call))));
            (shown != connected.contains(name)).then(|| {
                let fault = if shown { "still shows" } else { "does not show" };
                match source {
                    Some(call) => format!("{fault} {name}: no push corrected the reply to call {}", call.0),
                    None => format!("{fault} {name}: the last push after the reply to call {call} was wrong"),
                }
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    const USER: UserId = UserId(1);
    const CALL: CallId = CallId(60);

    fn opened() -> Case {
        let mut case = Case::valid();
        let room = "general".into();
        case.push_client(ClientEvent::SubscriptionOpened {
            user: USER,
            room,
            head: 3,
            tracks_presence: true,
        });
        case
    }

    fn list(case: &mut Case, after: &str, names: &[&str], more: bool) {
        let (room, names) = (String::from("general"), names.iter().map(ToString::to_string).collect());
        case.push_client(ClientEvent::PresenceRequested { user: USER, call: CALL, room: room.clone() });
        case.push_client(ClientEvent::PresenceListed {
            user: USER,
            call: CALL,
            room,
            after: after.into(),
            names,
            more,
        });
    }

    fn push(case: &mut Case, name: &str, present: bool) {
        let (room, name) = ("general".into(), name.into());
        case.push_client(ClientEvent::PresencePushed { user: USER, room, name, present });
    }

    #[test]
    fn a_lost_push_is_found() {
        let mut case = opened();
        list(&mut case, "", &["bob", "carol"], false);
        case.violates::<PresenceView>("user 1 still shows carol: no push corrected the reply to call 60");
        push(&mut case, "carol", false);
        case.violates::<PresenceView>("in room general, user 1 does not show alice");
        push(&mut case, "alice", true);
        assert_eq!(case.violations(), [""; 0]);
    }

    #[test]
    fn a_reply_that_is_older_than_a_push_is_found() {
        let mut case = opened();
        push(&mut case, "alice", true);
        list(&mut case, "", &["bob"], false);
        case.violates::<PresenceView>("does not show alice");
    }

    #[test]
    fn a_page_replaces_only_its_range() {
        let mut case = opened();
        push(&mut case, "bob", true);
        list(&mut case, "", &["alice"], true);
        case.violates::<PresenceView>("has no last page after call 60");
        let mut complete = case.clone();
        list(&mut complete, "alice", &["bob"], false);
        assert_eq!(complete.verdict::<PresenceView>(), Ok(()));
        push(&mut complete, "bob", false);
        complete.violates::<PresenceView>("does not show bob: the last push after the reply to call 60");
        list(&mut case, "alice", &[], false);
        case.violates::<PresenceView>("does not show bob: no push corrected");
    }

    #[test]
    fn a_count_stands_for_the_list_until_changes_resume() {
        let counted = |users, counts_only| {
            let mut case = opened();
            list(&mut case, "", &[], false);
            case.push_client(ClientEvent::PresenceCounted {
                user: USER,
                room: "general".into(),
                users,
                counts_only,
            });
            case
        };
        assert_eq!(counted(2, true).verdict::<PresenceView>(), Ok(()));
        counted(3, true).violates::<PresenceView>("user 1 counts 3 users, but 2 are connected");
        counted(2, false).violates::<PresenceView>("does not show alice");
    }

    #[test]
    fn a_subscription_that_never_gets_its_list_is_found() {
        let mut case = opened();
        case.violates::<PresenceView>("never became live");
        case.push_client(ClientEvent::PresenceRequested { user: USER, call: CALL, room: "general".into() });
        case.violates::<PresenceView>("has no last page after call 60");
    }

    #[test]
    fn a_push_after_the_subscription_ended_is_found() {
        let mut case = opened();
        case.push(What::Unsubscribed { user: USER, room: "general".into() });
        assert_eq!(case.verdict::<PresenceView>(), Ok(()));
        push(&mut case, "alice", true);
        case.violates::<PresenceView>("user 1 got presence of room general without a subscription");
    }
}
