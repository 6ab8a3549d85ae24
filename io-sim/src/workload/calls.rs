//! A map keyed by call. Calls are numbered densely and looked up at nearly every event, so it is a vector.

use std::ops::Index;

use crate::observe::history::CallId;

/// A map from [`CallId`] to `T`.
#[derive(Debug)]
pub struct ByCall<T>(Vec<Option<T>>);

impl<T> ByCall<T> {
    pub fn insert(&mut self, call: CallId, value: T) {
        let at = call.0 as usize;
        if at >= self.0.len() {
            self.0.resize_with(at + 1, || None);
        }
        self.0[at] = Some(value);
    }

    #[must_use]
    pub fn get(&self, call: &CallId) -> Option<&T> {
        self.0.get(call.0 as usize)?.as_ref()
    }

    pub fn get_mut(&mut self, call: &CallId) -> Option<&mut T> {
        self.0.get_mut(call.0 as usize)?.as_mut()
    }

    pub fn remove(&mut self, call: &CallId) -> Option<T> {
        self.0.get_mut(call.0 as usize)?.take()
    }
}

impl<T> Default for ByCall<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Index<&CallId> for ByCall<T> {
    type Output = T;

    fn index(&self, call: &CallId) -> &T {
        self.get(call).expect("a call that is known")
    }
}
