//! The transport of the residents' client sessions.

use tigerchat_core::client::{Cause, Output, Session};

use crate::world::World;

impl World<'_> {
    fn session(&mut self, user: usize) -> &mut Session {
        self.cluster.residents.session(user)
    }

    pub(crate) fn on_session_open(&mut self, user: usize) {
        let now = self.now;
        self.session(user).on_open(now);
    }

    pub(crate) fn on_session_frame(&mut self, user: usize, payload: &[u8]) {
        let now = self.now;
        self.session(user).on_frame(now, payload);
    }

    pub(crate) fn after_session_input(&mut self, user: usize, is_closed: bool) {
        let now = self.now;
        if is_closed {
            self.session(user).on_close(now, Cause::Transport(String::new()));
        }
        self.drive_resident(user);
    }

    /// Returns an output that is for the application.
    pub(crate) fn carry_out_for_session(&mut self, user: usize, output: Output) -> Option<Output> {
        match output {
            Output::Dial(edge) => self.settle(user, self.edge_places[edge % self.edge_places.len()]),
            Output::HangUp => self.disconnect(user),
            Output::Send(text) => {
                if let Some(home) = &self.users.users[user].attachment {
                    self.send_input(home.connection, text.into_bytes());
                }
            }
            output => return Some(output),
        }
        None
    }
}
