//! The fields of the change stream.

use serde_json::{Value, json};

use super::{Context, Generator};
use crate::call::Call;

impl Generator {
    /// Most calls continue the latest page, and some an earlier one.
    pub(super) fn of_changes(&mut self, context: Context<'_>, call: &Call, name: &str) -> Option<Value> {
        let consumers = &context.auditor.consumers;
        match name {
            "after" => {
                let earlier = if self.percent(80) { consumers.last() } else { self.pick_any(consumers) };
                let cursor = earlier.filter(|_| self.percent(90)).map(|it| &*it.cursor);
                cursor.or_else(|| self.pick(&[None, Some("start"), Some("now")])).map(Value::from)
            }
            "prefix" => match consumers.iter().rfind(|it| it.cursor == call.text("after")) {
                Some(consumer) => Some(json!(consumer.prefix)),
                None => self.percent(25).then(|| self.pick(&["api.", "api.a", "@"]).into()),
            },
            "limit" => self.percent(50).then(|| json!(1 + self.below(5))),
            "global" => {
                let consumer = consumers.iter().rfind(|it| it.cursor == call.text("after"));
                consumer.map_or_else(|| self.percent(25), |it| it.is_global).then_some(true.into())
            }
            "wait_ms" => self.percent(30).then(|| json!(self.below(30))),
            other => panic!("the generator does not know the member {other} of changes"),
        }
    }
}
