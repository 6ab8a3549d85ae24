//! The Matrix names of the bot, of TigerChat's users and of its rooms.
//!
//! Invariant: different names get different ids, also if they differ only in case.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

const ID_MAX: usize = 255;

/// The bridge's namespace on its homeserver.
#[derive(Clone, Debug)]
pub struct Names {
    pub server: String,
    /// Lower-case letters and digits.
    pub prefix: String,
}

impl Names {
    #[must_use]
    pub fn bot_localpart(&self) -> String {
        format!("{}-bridge", self.prefix)
    }

    #[must_use]
    pub fn bot(&self) -> String {
        format!("@{}:{}", self.bot_localpart(), self.server)
    }

    /// `None` if it would be too long.
    #[must_use]
    pub fn ghost(&self, user: &str) -> Option<String> {
        self.id("@_", user)
    }

    #[must_use]
    pub fn alias(&self, room: &str) -> Option<String> {
        self.id("#", room)
    }

    fn id(&self, sigil: &str, name: &str) -> Option<String> {
        let escape = |byte: u8| match byte {
            b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-' => String::from(char::from(byte)),
            _ => format!("={byte:02x}"),
        };
        let escaped: String = name.bytes().map(escape).collect();
        Some(format!("{sigil}{}_{escaped}:{}", self.prefix, self.server)).filter(|it| it.len() <= ID_MAX)
    }

    fn ghost_localpart<'a>(&self, id: &'a str) -> Option<&'a str> {
        let (local, server) = id.strip_prefix("@_")?.split_once(':')?;
        local.strip_prefix(&*self.prefix)?.strip_prefix('_').filter(|_| server == self.server)
    }

    /// Whether it is the bot or a ghost.
    pub(crate) fn is_ours(&self, id: &str) -> bool {
        self.ghost_localpart(id).is_some() || id == self.bot()
    }

    /// Whether it is a user of the bridge's own homeserver.
    pub(crate) fn is_local(&self, id: &str) -> bool {
        id.split_once(':').is_some_and(|it| it.1 == self.server)
    }

    /// Whether a TigerChat name is that of a real Matrix user.
    pub(crate) fn is_matrix_user(&self, name: &str) -> bool {
        let parts = name.strip_prefix('@').and_then(|it| it.split_once(':'));
        parts.is_some_and(|(local, server)| !local.is_empty() && !server.is_empty()) && !self.is_ours(name)
    }

    /// The Matrix user that stands for a TigerChat name.
    pub(crate) fn id_of(&self, name: &str) -> Option<String> {
        if self.is_matrix_user(name) { Some(name.into()) } else { self.ghost(name) }
    }

    /// The inverse of [`Self::id_of`].
    pub(crate) fn name_of(&self, id: &str) -> Option<String> {
        let name = self.ghost_localpart(id).map_or_else(|| Some(id.into()), unescape)?;
        Some(name).filter(|name| self.id_of(name).as_deref() == Some(id))
    }
}

fn unescape(escaped: &str) -> Option<String> {
    let mut parts = escaped.split('=');
    let mut bytes = Vec::from(parts.next()?);
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok().filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names() -> Names {
        Names { server: "example.org".into(), prefix: "tc".into() }
    }

    #[test]
    fn every_name_comes_back_from_its_id() {
        assert_eq!(names().id_of("Ada").unwrap(), "@_tc_=41da:example.org");
        for name in ["ada", "Ada", "=41da", "okta:é🐯", "@bob:example.net", "@", "@_tc_ada:example.org"] {
            assert_eq!(names().name_of(&names().id_of(name).unwrap()).unwrap(), name);
        }
    }

    #[test]
    fn only_this_servers_namespace_is_ours() {
        for id in
            ["@_tc_ada:example.net", "@_tc_ada:example.org.net", "@_tcx_ada:example.org", "@tc-bridge:x"]
        {
            assert!(!names().is_ours(id) && names().is_matrix_user(id), "{id}");
        }
        for id in ["@tc-bridge:example.org", "@_tc_=61da:example.org", "@_tc_=4:example.org"] {
            assert!(names().is_ours(id) && names().name_of(id).is_none(), "{id}");
        }
    }

    #[test]
    fn a_name_that_does_not_fit_has_no_ghost() {
        assert_eq!(names().ghost(&"A".repeat(100)), None);
    }
}
