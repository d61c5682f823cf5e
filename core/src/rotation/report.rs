//! What a rotation tells its operator. Scripts read these texts.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::status::Leftover;
use crate::api::contact::Contact;
use crate::base::escape::{Breaks, escape_bytes};
use crate::base::types::Name;

/// How to bring back a host that is locked out.
const COPY_KEYRING: &str = "copy another member's keyring file to it and restart it";

/// A change that every member must have made before the rotation goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Installs the new key.
    Install,
    /// Makes it the primary key.
    Switch,
    /// Installs the key again, which makes the members write their files.
    Save,
}

impl Step {
    const fn task(self) -> &'static str {
        match self {
            Self::Install => "install the new key",
            Self::Switch => "switch to the new key",
            Self::Save => "save the removal of the old keys",
        }
    }

    const fn doing(self) -> &'static str {
        match self {
            Self::Install => "Installing the new key",
            Self::Switch => "Switching to the new key",
            Self::Save => "Saving the removal of the old keys",
        }
    }
}

/// A line about a rotation in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The first line.
    Started {
        /// That of the new key.
        fingerprint: String,
    },
    /// A change is sent only to get its confirmations.
    CheckingSaved,
    /// A change is sent.
    Changing {
        /// The change.
        step: Step,
        /// The number of members that need it.
        remaining: usize,
        /// The number of live members.
        members: u64,
    },
    /// A removal is sent, because a keyring is full.
    MakingRoom,
    /// The grace period begins.
    Grace(Duration),
    /// A removal is sent.
    Removing {
        /// The number of members that have the key.
        remaining: usize,
        /// The number of live members.
        members: u64,
    },
    /// A member's message about a change.
    Message(Name, Vec<u8>),
    /// The agent's reason for refusing a removal.
    Refused(Vec<u8>),
    /// These members may be restarting, and get this time to return.
    Awaiting(Vec<Name>, Duration),
    /// These members have left after the switch.
    MissedRemoval(Vec<Name>),
    /// These members have left before the switch.
    NotRunning(Vec<Name>),
    /// The agent knows of these hosts, but has not seen them since its start.
    Unseen(Vec<Name>),
    /// These members are programs that keep their keys only in memory.
    Embedded(Vec<Name>),
    /// A problem that does not fail a rotation which had nothing left to do.
    Tolerated(Failure),
}

impl Notice {
    /// Returns the hosts that it names, because they may lack a key.
    pub fn absent(&self) -> &[Name] {
        match self {
            Self::NotRunning(hosts) | Self::Unseen(hosts) | Self::MissedRemoval(hosts) => hosts,
            Self::Tolerated(failure) => failure.absent(),
            Self::Embedded(_)
            | Self::Started { .. }
            | Self::CheckingSaved
            | Self::Changing { .. }
            | Self::MakingRoom
            | Self::Grace(_)
            | Self::Awaiting(..)
            | Self::Removing { .. }
            | Self::Message(..)
            | Self::Refused(_) => &[],
        }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Embedded(members) => write!(
                f,
                "Embedded agents don't save keys: {}. Give those programs the new key before they restart",
                list(members)
            ),
            Self::Started { fingerprint } => write!(
                f,
                "Rotating to key {fingerprint} (fingerprint); if this is interrupted, repeat the command"
            ),
            Self::CheckingSaved => f.write_str("Checking that all members have saved their keys"),
            Self::Changing {
                step,
                remaining,
                members,
            } => {
                write!(
                    f,
                    "{}: {remaining} of {members} members remaining",
                    step.doing()
                )
            }
            Self::Grace(time) => write!(
                f,
                "Keeping the old key for {time:?} so that packets in flight can be decrypted"
            ),
            Self::Removing { remaining, members } => {
                write!(
                    f,
                    "Removing an old key: {remaining} of {members} members remaining"
                )
            }
            Self::Message(name, text) => write!(f, "{}: {}", shown(name.as_bytes()), shown(text)),
            Self::Refused(why) => f.write_str(&shown(why)),
            Self::NotRunning(hosts) => write!(
                f,
                "Not running: {}. Before starting them, copy another member's keyring file to them",
                list(hosts)
            ),
            Self::Unseen(hosts) => write!(
                f,
                "Not seen since this agent started: {}. Before starting them, copy another member's \
                 keyring file to them",
                list(hosts)
            ),
            Self::MissedRemoval(members) => write!(
                f,
                "Not running: {}. They have the new key, but may keep an old one. Repeat the command \
                 once they are back",
                list(members)
            ),
            Self::Awaiting(members, time) => write!(
                f,
                "Waiting up to {}s for members that have just left and may be restarting: {}",
                time.as_millis().div_ceil(1_000),
                list(members)
            ),
            Self::MakingRoom => f.write_str("Removing an unused key to make room for the new one"),
            Self::Tolerated(failure) => failure.fmt(f),
        }
    }
}

/// The result of a successful rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rotated {
    /// The number of members that have only the new key.
    pub members: u64,
    /// The number of other keys that were removed.
    pub removed: usize,
}

impl fmt::Display for Rotated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { members, removed } = *self;
        let noun = keys_were(removed);
        let have = if members == 1 {
            "member has"
        } else {
            "members have"
        };
        write!(
            f,
            "{members} {have} only this key; {removed} other {noun} removed"
        )
    }
}

/// What may be wrong with the keys of a member that has failed or vanished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    /// It may use any of the many keys that earlier rotations have left.
    UsesAnyKey,
    /// It may have missed the installation.
    LacksNewKey,
    /// It may have missed the switch.
    UsesOldKey,
    /// It may have missed a removal.
    KeepsOldKey,
}

impl fmt::Display for Risk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UsesAnyKey => {
                "no key was added, because there are many already, and failed members may encrypt with any of them"
            }
            Self::LacksNewKey => {
                "the new key is installed but not in use yet, because failed members could not rejoin without it"
            }
            Self::UsesOldKey => {
                "the new key is in use, but the old ones are kept, because failed members may still encrypt with them"
            }
            Self::KeepsOldKey => {
                "the live members have only the new key, but these have failed or vanished, and may keep an old one"
            }
        })
    }
}

/// What a member has shown of a rival.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sign {
    /// It has a key that it lacked before.
    NewKey,
    /// It has switched to another key than this rotation's.
    SwitchedAway,
}

/// Why a rotation has stopped. Live members still have all keys that they need to continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The agent is cut off or joining.
    NoContact(Contact),
    /// No live member is at any of the agent's join targets, so it may be on the far side of a partition.
    NoLiveTarget,
    /// These agents would lose the new key at their next restart.
    NoKeyringFile(Vec<Name>),
    /// The members have no keyring.
    Unencrypted,
    /// The agent has refused a request, for this reason.
    Refused(Vec<u8>),
    /// The patience has ended during a step.
    Incomplete {
        /// The step.
        step: Step,
        /// The members that have not confirmed it.
        members: Vec<Name>,
        /// The error of the last status or change.
        error: Option<String>,
        /// The first member that has refused the change, with its message.
        refusal: Option<(Name, Vec<u8>)>,
    },
    /// These members have failed or vanished.
    Missing(Risk, Vec<Name>),
    /// Somebody else is changing the keys.
    Rival {
        /// The first member that has shown it.
        member: Name,
        /// What that member has shown.
        sign: Sign,
        /// The number of members that use each key, by its fingerprint.
        primaries: BTreeMap<Vec<u8>, usize>,
        /// The number of live members.
        members: u64,
    },
    /// The patience has ended during the removals.
    Leftovers {
        /// The number of keys that were removed.
        removed: usize,
        /// The members that may have other keys.
        members: Vec<(Name, Leftover)>,
    },
}

impl Failure {
    /// Returns the hosts that it names, because they may lack a key.
    pub fn absent(&self) -> &[Name] {
        match self {
            Self::Missing(_, members)
            | Self::Incomplete {
                step: Step::Switch,
                members,
                ..
            } => members,
            Self::NoContact(_)
            | Self::NoLiveTarget
            | Self::NoKeyringFile(_)
            | Self::Unencrypted
            | Self::Refused(_)
            | Self::Incomplete { .. }
            | Self::Rival { .. }
            | Self::Leftovers { .. } => &[],
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoContact(contact) => write!(
                f,
                "the agent is {}, and reaches no other member, so a new key could lock it out. Repeat the \
                 command once one answers. If the others are gone for good, run 'serf force-leave -prune NAME' \
                 for each that the log names as failed or previously known, which locks those out. If that \
                 does not help, as with dead join targets, change the key with -install, -use and -remove. But \
                 if this host has missed a rotation, {COPY_KEYRING}",
                if *contact == Contact::CutOff {
                    "cut off"
                } else {
                    "still joining"
                }
            ),
            Self::NoLiveTarget => f.write_str(
                "no other live member is at any of the agent's join targets, so the cluster may be split, and a \
                 new key would lock the other part out. Repeat the command once a target is back. If the targets \
                 are retired, correct retry_join and restart the agent, or rotate on another agent. An agent \
                 without retry_join gets a new target from 'serf join'. Or change the key with -install, \
                 -use and -remove",
            ),
            Self::NoKeyringFile(members) => write!(
                f,
                "these agents have no keyring file, so their next restart would lock them out: {}. Restart them \
                 with the current key in a -keyring-file instead of -encrypt, and repeat the command. Or change \
                 the key with -install, -use and -remove, and update their configuration",
                list(members)
            ),
            Self::Unencrypted => f.write_str(
                "gossip is not encrypted, so there is no key to replace. To enable encryption, \
                 restart every agent with the same key in -keyring-file or -encrypt",
            ),
            Self::Refused(why) => f.write_str(&shown(why)),
            Self::Incomplete {
                step,
                members,
                error,
                refusal,
            } => {
                write!(f, "could not {}", step.task())?;
                if !members.is_empty() {
                    write!(f, " on {}", list(members))?;
                }
                if let Some(error) = error {
                    write!(f, " ({error})")?;
                }
                if let Some((name, message)) = refusal {
                    let (name, message) = (shown(name.as_bytes()), shown(message));
                    write!(
                        f,
                        ". {name} says: {message}. Fix that and repeat the command, or see \
                         \"Keys that the agent can't save\" in the manual"
                    )?;
                }
                if *step == Step::Switch && !members.is_empty() {
                    advise_old_key(f)?;
                }
                Ok(())
            }
            Self::Missing(risk, members) => {
                write!(
                    f,
                    "{risk}: {}. Repeat the command once they are back, or after removing them with \
                     'serf force-leave', which locks them out until they get a current keyring file",
                    list(members)
                )?;
                match risk {
                    Risk::UsesOldKey => advise_old_key(f),
                    // An earlier rotation may have locked the member out, too.
                    Risk::UsesAnyKey | Risk::LacksNewKey | Risk::KeepsOldKey => {
                        write!(f, ". If one of them runs but cannot rejoin, {COPY_KEYRING}")
                    }
                }
            }
            Self::Rival {
                member,
                sign,
                primaries,
                members,
            } => {
                let member = shown(member.as_bytes());
                let sign = match sign {
                    Sign::NewKey => format!("another new key has appeared on {member}"),
                    Sign::SwitchedAway => format!("{member} has switched to another key"),
                };
                let in_use = primaries
                    .iter()
                    .map(|(key, count)| format!("{} on {count} of {members} members", shown(key)));
                write!(
                    f,
                    "stopped because another rotation seems to be running: {sign}. In use at that time: key {}. \
                     Once the other commands have ended, run one rotation from one host, which also removes the \
                     leftover keys",
                    Vec::from_iter(in_use).join(", key ")
                )
            }
            Self::Leftovers { removed, members } => {
                let members = members
                    .iter()
                    .map(|(name, what)| format!("{} ({what})", shown(name.as_bytes())));
                write!(
                    f,
                    "the new key is in use and {removed} old {} removed, but some members have other keys or did \
                     not answer: {}; see serf keys -status",
                    keys_were(*removed),
                    Vec::from_iter(members).join(", ")
                )
            }
        }
    }
}

impl fmt::Display for Leftover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keys(1) => f.write_str("1 other key"),
            Self::Keys(count) => write!(f, "{count} other keys"),
            Self::HiddenKeys => f.write_str("more keys than it shows"),
            Self::Unknown => f.write_str("no answer"),
        }
    }
}

/// Adds the advice for a member that has missed the switch, while the others still have the old key.
fn advise_old_key(f: &mut fmt::Formatter<'_>) -> fmt::Result {
    write!(
        f,
        ". If one of them runs but cannot rejoin, it lacks the new key. Then run 'serf keys -use' with the old \
         key, which 'serf keys -list -fingerprints' shows, or {COPY_KEYRING}, and repeat the command"
    )
}

/// Returns a member's text in a form that is safe for a terminal.
fn shown(text: &[u8]) -> String {
    String::from_utf8_lossy(&escape_bytes(text, Breaks::None, true)).into_owned()
}

fn list(names: &[Name]) -> String {
    Vec::from_iter(names.iter().map(|it| shown(it.as_bytes()))).join(", ")
}

const fn keys_were(count: usize) -> &'static str {
    if count == 1 { "key was" } else { "keys were" }
}
