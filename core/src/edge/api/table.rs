//! The server's additions to the method table of `tigerchat_protocol::methods`: rights and validators.

pub(crate) use tigerchat_protocol::methods::{Access, Method, Scope};

use super::arguments::Arguments;
use super::command::Request;
use super::refusal::Refusal;
use super::validate;

/// What a token may do in a room. No right implies another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    Read = 1,
    Write = 2,
    /// Creating and administering rooms.
    Manage = 4,
}

/// A function that turns a command's fields into a request.
type Validator = for<'a> fn(&dyn Arguments<'a>) -> Result<Request<'a>, Refusal>;

macro_rules! validators {
    ($($name:ident)*) => {
        static VALIDATORS: &[Validator] = &[$(validate::$name),*];
    };
}

tigerchat_protocol::with_method_names!(validators);

/// The function in `validate` that has the method's name.
pub(super) fn validator(method: Method) -> Validator {
    VALIDATORS[method as usize]
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;
    use alloc::vec::Vec;

    use prost::Message as _;

    use super::*;
    use crate::wire::proto;

    #[test]
    fn the_table_has_the_methods_and_members_of_the_schema() {
        let mut methods = 0;
        for tag in 1..256 {
            let mut bytes = Vec::new();
            prost::encoding::message::encode(tag, &(), &mut bytes);
            let command = proto::Command::decode(&*bytes).unwrap_or_default();
            let Some((name, request)) = command.chosen() else { continue };
            // Only JSON has the short form of `floors`.
            let members = Method::named(name).unwrap().row().members.iter().filter(|it| **it != "floor");
            assert_eq!(BTreeSet::from_iter(members), BTreeSet::from_iter(request.names()), "{name}");
            methods += 1;
        }
        assert_eq!(methods, Method::rows().count());
    }
}
