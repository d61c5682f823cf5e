//! The tag through which `serf check` tells `serf watch -passing` its result.

use villein_core::Tags;

/// The key `check.NAME`.
#[derive(Clone, Debug)]
pub(in crate::commands) struct CheckTag(String);

/// The value of the tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::commands) enum Health {
    Passing,
    Failing,
}

impl CheckTag {
    pub(in crate::commands) fn new(name: &str) -> Result<Self, String> {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
        if name.is_empty() || !name.chars().all(is_allowed) {
            let rule = "expected ASCII letters, digits or ._-";
            return Err(format!("invalid name of a check '{name}': {rule}"));
        }
        Ok(Self(format!("check.{name}")))
    }

    pub(in crate::commands) fn key(&self) -> &str {
        &self.0
    }

    /// Returns a member's result. Any other value counts as none.
    pub(in crate::commands) fn read(&self, tags: &Tags) -> Option<Health> {
        let value = tags.get(self.0.as_bytes())?;
        let mut all = [Health::Passing, Health::Failing].into_iter();
        all.find(|it| value.eq_ignore_ascii_case(it.as_str().as_bytes()))
    }
}

impl Health {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Failing => "failing",
        }
    }
}
