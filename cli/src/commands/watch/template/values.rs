//! The members as a template sees them. They note each name that the template does not find, and
//! can pretend to have it, so that `blame.rs` can tell which one has caused an error.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use minijinja::value::{Enumerator, Object};
use minijinja::{Error, ErrorKind, State, Value};

use crate::commands::watch::member::Member;
use crate::output::lossy;

const ATTRIBUTES: [&str; 6] = ["host", "ip", "name", "port", "raw_tags", "tags"];

/// Returns `true` if text cannot change the structure of a configuration file.
pub(super) fn is_plain(text: &[u8]) -> bool {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-:/@+".contains(byte);
    !text.is_empty() && text.iter().all(is_plain)
}

/// Where a template looks up a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    Variables,
    Attributes,
    Tags,
    RawTags,
}

impl Scope {
    pub(super) const fn has_tags(self) -> bool {
        matches!(self, Self::Tags | Self::RawTags)
    }

    /// Returns the member's tag with this key, if the template finds it here.
    pub(super) fn tag(self, member: &Member, key: &[u8]) -> Option<Value> {
        let value = member.tags.get(key)?;
        (self == Self::RawTags || is_plain(key) && is_plain(value)).then(|| lossy(value).into())
    }
}

/// A name that a template has not found.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Miss {
    /// The index of the member in the list.
    pub(super) member: usize,
    pub(super) scope: Scope,
    pub(super) key: String,
}

/// What one rendering has looked up, and what it gets instead of missing names.
#[derive(Debug, Default)]
pub(super) struct Lookups {
    pub(super) misses: Vec<Miss>,
    /// The member of the last lookup.
    pub(super) member: usize,
    pub(super) substitutes: BTreeMap<Miss, Value>,
}

/// A member, or its tags.
#[derive(Clone, Debug)]
pub(super) struct View {
    pub(super) list: Arc<[Member]>,
    pub(super) member: usize,
    pub(super) scope: Scope,
    pub(super) lookups: Arc<Mutex<Lookups>>,
}

impl View {
    pub(super) fn lookups(&self) -> MutexGuard<'_, Lookups> {
        self.lookups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn find(&self, key: &str) -> Option<Value> {
        let member = self.list.get(self.member)?;
        let tags = |scope| {
            Value::from_object(Self {
                scope,
                ..self.clone()
            })
        };
        Some(match (self.scope, key, member.addr.ip()) {
            (Scope::Tags | Scope::RawTags, ..) => self.scope.tag(member, key.as_bytes())?,
            (_, "name", _) => lossy(&member.name).into(),
            (_, "host", IpAddr::V6(ip)) => format!("[{ip}]").into(),
            (_, "host" | "ip", ip) => ip.to_string().into(),
            (_, "port", _) => member.addr.port().into(),
            (_, "tags", _) => tags(Scope::Tags),
            (_, "raw_tags", _) => tags(Scope::RawTags),
            _ => return None,
        })
    }
}

impl Object for View {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let (member, scope, key) = (self.member, self.scope, key.as_str()?);
        let mut lookups = self.lookups();
        lookups.member = member;
        self.find(key).or_else(|| {
            let key = key.to_owned();
            let miss = Miss { member, scope, key };
            lookups.misses.push(miss.clone());
            lookups.substitutes.get(&miss).cloned()
        })
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        if self.scope == Scope::Attributes {
            return Enumerator::Str(&ATTRIBUTES);
        }
        let keys = self.list[self.member].tags.keys().map(|key| lossy(key));
        let found = keys.filter(|key| self.find(key).is_some());
        Enumerator::Values(found.map(Value::from).collect())
    }

    /// Only improves the error, because the engine would take `tags.items()` for a missing tag.
    fn call_method(self: &Arc<Self>, _: &mut State, _: &str, _: &[Value]) -> Result<Value, Error> {
        let hint = "tags have no methods. Use a filter, as in `m.tags | items`";
        Err(Error::new(ErrorKind::UnknownFunction, hint))
    }
}

/// A map that has every key, and over which a loop does nothing.
#[derive(Debug)]
pub(super) struct Anything;

impl Object for Anything {
    fn get_value(self: &Arc<Self>, _: &Value) -> Option<Value> {
        Some("1".into())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Empty
    }
}
