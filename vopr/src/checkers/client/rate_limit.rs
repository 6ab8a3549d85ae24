//! The `rate-limit` checker (I52). An edge admits no more of a user's commands than its rate and burst allow,
//! and refuses none within them.
//!
//! The model is a token bucket per user and edge process, on that edge's clock. The fate of a command is unknown
//! if its answer was lost, or could belong to another attempt. Such a command counts as refused when judging
//! admissions, and as admitted when judging refusals.

use std::collections::BTreeMap;

use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::{CallId, Final, UserId, Violation};
use tigerchat_core::types::{ConnectionId, Instant};

use crate::checkers::{Checker, violated};

const NAME: &str = "rate-limit";
/// One token, in units of which a rate of one per second adds one each nanosecond.
const TOKEN: i128 = 1_000_000_000;

#[derive(Debug, Default)]
pub struct RateLimit {
    /// Tokens per second, and the capacity.
    limit: (u32, u32),
    /// In the order in which edges read them.
    commands: Vec<Command>,
    /// The last attempt of each call on a connection, and the number of attempts without an answer. The last
    /// attempt is forgotten while answers are ambiguous.
    pending: BTreeMap<(ConnectionId, CallId), (Option<usize>, u32)>,
}

#[derive(Debug)]
struct Command {
    /// The user and the edge process.
    bucket: (UserId, (usize, u64)),
    call: CallId,
    at: Instant,
    admitted: Option<bool>,
}

/// The bounds of a bucket's level at a time.
#[derive(Debug)]
struct Level {
    at: Instant,
    least: i128,
    most: i128,
}

impl Checker for RateLimit {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        match *event {
            ClientEvent::CommandRead { user, connection, call, edge, at, per_second, burst } => {
                self.limit = (per_second, burst);
                let (last, unanswered) = self.pending.entry((connection, call)).or_default();
                *last = (*unanswered == 0).then_some(self.commands.len());
                *unanswered += 1;
                self.commands.push(Command { bucket: (user, edge), call, at, admitted: None });
            }
            ClientEvent::CommandAnswered { connection, call, rate_limited, .. } => {
                if let Some((last, unanswered)) = self.pending.get_mut(&(connection, call)) {
                    *unanswered = unanswered.saturating_sub(1);
                    if let Some(command) = last.take() {
                        self.commands[command].admitted = Some(!rate_limited);
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self, _: &Final) -> Result<(), Violation> {
        let (per_second, burst) = self.limit;
        let full = i128::from(burst) * TOKEN;
        let mut levels = BTreeMap::new();
        for Command { bucket, call, at, admitted } in &self.commands {
            let level = levels.entry(bucket).or_insert(Level { at: *at, least: full, most: full });
            let refill = i128::from(at.0 - level.at.0) * i128::from(per_second);
            let (least, most) = (full.min(level.least + refill), full.min(level.most + refill));
            let fault = match admitted {
                Some(true) if most < TOKEN => "admitted beyond",
                Some(false) if least >= TOKEN => "refused within",
                _ => {
                    let cost = |is_charged| if is_charged { TOKEN } else { 0 };
                    let least = (least - cost(*admitted != Some(false))).max(0);
                    *level = Level { at: *at, least, most: most - cost(*admitted == Some(true)) };
                    continue;
                }
            };
            let (call, user) = (call.0, bucket.0.0);
            return violated(
                NAME,
                format!(
                    "call {call} of user {user} was {fault} a limit of {per_second} a second, burst {burst}"
                ),
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    /// Commands under a limit of 100 a second with a burst of 2: each with its time in milliseconds, and whether
    /// it was admitted.
    fn commands(fates: &[(u64, Option<bool>)]) -> Case {
        let (mut case, user, connection) = (Case::valid(), UserId(0), ConnectionId(1));
        for ((ms, admitted), call) in fates.iter().zip((100..).map(CallId)) {
            let (edge, at, per_second, burst) = ((3, 1), Instant(ms * 1_000_000), 100, 2);
            case.push_client(ClientEvent::CommandRead {
                user,
                connection,
                call,
                edge,
                at,
                per_second,
                burst,
            });
            if let Some(admitted) = admitted {
                case.push_client(ClientEvent::CommandAnswered {
                    user,
                    connection,
                    call,
                    rate_limited: !admitted,
                });
            }
        }
        case
    }

    const ADMITTED: Option<bool> = Some(true);
    const REFUSED: Option<bool> = Some(false);

    #[test]
    fn an_admission_beyond_the_burst_is_found() {
        assert_eq!(commands(&[(0, ADMITTED), (0, ADMITTED), (10, ADMITTED)]).violations(), [""; 0]);
        commands(&[(0, ADMITTED), (0, ADMITTED), (9, ADMITTED)])
            .violates::<RateLimit>("call 102 of user 0 was admitted beyond a limit of 100 a second, burst 2");
    }

    #[test]
    fn a_refusal_that_costs_budget_is_found() {
        commands(&[(0, ADMITTED), (0, ADMITTED), (9, REFUSED), (10, REFUSED)])
            .violates::<RateLimit>("call 103 of user 0 was refused within");
    }

    #[test]
    fn an_unanswered_command_may_have_been_admitted_or_refused() {
        for fate in [ADMITTED, REFUSED] {
            assert_eq!(commands(&[(0, ADMITTED), (0, None), (0, fate)]).verdict::<RateLimit>(), Ok(()));
        }
    }
}
