//! The settings of the protocol as data, so that parsers, checks and reference pages can loop over
//! them. `protocol.rs` has the table.

use alloc::string::ToString;
use core::fmt;
use core::time::Duration;

use crate::api::config::{ConfigError, Profile};
use crate::base::go::duration::GoDuration;
use crate::base::limits;

pub mod agent_keys;
mod protocol;

pub use protocol::{Lifeguard, SerfConfig, SwimConfig};

/// A setting of the protocol.
#[derive(Debug)]
pub struct Tunable {
    /// The name of its field, which is also its key in scenarios.
    pub name: &'static str,
    /// One sentence about it.
    pub help: &'static str,
    /// Its valid values.
    pub range: Range,
    /// Set if only Villein has it.
    pub is_own: bool,
    /// Its key in the object `gossip` of an agent, such as `gossip_probe_interval`. Empty if it has none.
    pub key: &'static str,
    get: fn(&SwimConfig, &SerfConfig) -> Value,
    /// Stores a [`Value::number`]. One that is too large for the field becomes its largest value.
    pub set: fn(&mut SwimConfig, &mut SerfConfig, u64),
}

impl Tunable {
    /// Returns all rows of the table.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        let tables = [SwimConfig::ROWS, Lifeguard::ROWS, SerfConfig::ROWS];
        tables.into_iter().flatten()
    }

    /// Returns the default in a profile.
    pub fn default(&self, profile: Profile) -> Value {
        self.value(&SwimConfig::new(profile), &SerfConfig::new(profile))
    }

    /// Returns the value in a configuration.
    pub fn value(&self, swim: &SwimConfig, serf: &SerfConfig) -> Value {
        (self.get)(swim, serf)
    }

    /// Returns the default in the profile `lan`, which also shows the setting's type.
    pub fn lan_default(&self) -> Value {
        self.default(Profile::Lan)
    }

    /// Checks the setting's value in a configuration.
    pub(crate) fn check(&self, swim: &SwimConfig, serf: &SerfConfig) -> Result<(), ConfigError> {
        self.range.check(self.name, self.value(swim, serf))
    }
}

/// The valid values of a setting. No time may exceed [`limits::DURATION_MAX`].
#[derive(Clone, Copy, Debug)]
pub enum Range {
    /// Every value of its type.
    Any,
    /// Every value but zero.
    Positive,
    /// The numbers from the first to the second, both included.
    Within(usize, usize),
}

/// Writes the range for a reference page, and nothing for [`Range::Any`].
impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => Ok(()),
            Self::Positive => f.write_str("above 0"),
            Self::Within(min, max) => write!(f, "{min} to {max}"),
        }
    }
}

impl Range {
    /// Checks a value. `what` is the name of its setting.
    pub(crate) fn check(self, what: &'static str, value: Value) -> Result<(), ConfigError> {
        match (self, value) {
            (_, Value::Time(value)) if value > limits::DURATION_MAX => {
                Err(ConfigError::TooLong { what, value })
            }
            (Self::Positive, _) if value.number() == 0 => Err(ConfigError::Zero { what }),
            (Self::Within(min, max), Value::Number(value)) => {
                let (min, max) = (min as u64, max as u64);
                let error = ConfigError::Range {
                    what,
                    value,
                    min,
                    max,
                };
                (min..=max).contains(&value).ok_or(error)
            }
            _ => Ok(()),
        }
    }
}

/// The value of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value {
    /// A time.
    Time(Duration),
    /// A count, a factor or a size.
    Number(u64),
    /// On or off.
    Flag(bool),
    /// A number that is derived from other settings.
    Unset,
}

impl Value {
    /// Returns nanoseconds for a time, and 0 or 1 for a flag.
    pub fn number(self) -> u64 {
        match self {
            Self::Time(time) => crate::base::time::nanos(time),
            Self::Number(number) => number,
            Self::Flag(on) => on.into(),
            Self::Unset => 0,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Time(Duration::ZERO) => f.write_str("off"),
            Self::Time(time) => {
                let text = GoDuration(time).to_string();
                f.write_str(&text.replace("h0m0s", "h").replace("m0s", "m"))
            }
            Self::Number(number) => number.fmt(f),
            Self::Flag(on) => on.fmt(f),
            Self::Unset => f.write_str("unset"),
        }
    }
}

/// A type that a row of the table may have.
trait Field {
    fn value(self) -> Value;
    fn from_number(number: u64) -> Self;
}

/// Implements [`Field`] with the two conversions of each type.
macro_rules! fields {
    ($($type:ty: $value:expr, $from:expr;)*) => {$(
        impl Field for $type {
            fn value(self) -> Value {
                $value(self)
            }

            fn from_number(number: u64) -> Self {
                $from(number)
            }
        }
    )*};
}

fields! {
    Duration: Value::Time, Duration::from_nanos;
    bool: Value::Flag, |n| n != 0;
    u8: |n| Value::Number(u64::from(n)), |n| u8::try_from(n).unwrap_or(u8::MAX);
    u32: |n| Value::Number(u64::from(n)), |n| u32::try_from(n).unwrap_or(u32::MAX);
    usize: |n| Value::Number(n as u64), |n| usize::try_from(n).unwrap_or(usize::MAX);
    Option<u8>: |n: Self| n.map_or(Value::Unset, Field::value), |n| Some(u8::from_number(n));
}
