//! Texts that one process writes and another must recognise.
//!
//! Some facts travel only inside a text, because a message of Serf or of Villein has no field
//! for them: the reason of a [`RunResult`], the answer to a key query, the text of a finding. Each
//! such fact is a type here, which has both the words and their reader. All other code uses the
//! type.
//!
//! The writer may be the previous release or HashiCorp's agent, so the words must not change.
//!
//! Four texts belong to larger types, and have their readers beside those: `wire::says_no_key`,
//! `keyring::says_full`, `JoinErrors::has_closed_stream` and `log::MemberLine`.

use alloc::format;
use alloc::string::{String, ToString};
use core::fmt;
use core::time::Duration;

use crate::api::run::RunResult;

/// The end of a process by a signal, in Go's words: `signal: killed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Killed {
    /// The signal that has ended the process.
    pub signal: Signal,
    /// Whether the system has written a core file.
    pub has_dumped_core: bool,
}

impl Killed {
    const PREFIX: &str = "signal: ";
    const CORE_DUMPED: &str = " (core dumped)";

    /// Reads the reason of a run's result, in which other parts may follow after a comma.
    pub(crate) fn read(reason: &str) -> Option<Self> {
        let first_part = reason.split(',').next()?;
        let rest = first_part.strip_prefix(Self::PREFIX)?;
        let (name, has_dumped_core) = match rest.strip_suffix(Self::CORE_DUMPED) {
            Some(name) => (name, true),
            None => (rest, false),
        };
        Some(Self {
            signal: Signal::read(name)?,
            has_dumped_core,
        })
    }
}

impl fmt::Display for Killed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", Self::PREFIX, self.signal)?;
        if self.has_dumped_core {
            f.write_str(Self::CORE_DUMPED)?;
        }
        Ok(())
    }
}

/// A signal that ends a process. The numbers differ between systems, so the driver maps them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// `SIGHUP`
    Hangup,
    /// `SIGINT`
    Interrupt,
    /// `SIGQUIT`
    Quit,
    /// `SIGILL`
    IllegalInstruction,
    /// `SIGTRAP`
    Trap,
    /// `SIGABRT`
    Abort,
    /// `SIGBUS`
    BusError,
    /// `SIGFPE`
    FloatingPoint,
    /// `SIGKILL`
    Kill,
    /// `SIGUSR1`
    User1,
    /// `SIGSEGV`
    SegmentationFault,
    /// `SIGUSR2`
    User2,
    /// `SIGPIPE`
    BrokenPipe,
    /// `SIGALRM`
    Alarm,
    /// `SIGTERM`
    Terminate,
    /// Any other signal, with its number.
    Other(i32),
}

impl Signal {
    const NAMED: [Self; 15] = [
        Self::Hangup,
        Self::Interrupt,
        Self::Quit,
        Self::IllegalInstruction,
        Self::Trap,
        Self::Abort,
        Self::BusError,
        Self::FloatingPoint,
        Self::Kill,
        Self::User1,
        Self::SegmentationFault,
        Self::User2,
        Self::BrokenPipe,
        Self::Alarm,
        Self::Terminate,
    ];
    const OTHER: &str = "signal ";

    fn read(name: &str) -> Option<Self> {
        match name.strip_prefix(Self::OTHER) {
            Some(number) => number.parse().ok().map(Self::Other),
            None => Self::NAMED.into_iter().find(|it| it.to_string() == name),
        }
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Hangup => "hangup",
            Self::Interrupt => "interrupt",
            Self::Quit => "quit",
            Self::IllegalInstruction => "illegal instruction",
            Self::Trap => "trace/breakpoint trap",
            Self::Abort => "aborted",
            Self::BusError => "bus error",
            Self::FloatingPoint => "floating point exception",
            Self::Kill => "killed",
            Self::User1 => "user defined signal 1",
            Self::SegmentationFault => "segmentation fault",
            Self::User2 => "user defined signal 2",
            Self::BrokenPipe => "broken pipe",
            Self::Alarm => "alarm clock",
            Self::Terminate => "terminated",
            Self::Other(number) => return write!(f, "{}{number}", Self::OTHER),
        })
    }
}

/// Why the output of a run is lost. It is the last part of the result's reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OutputLost<'a> {
    pub(crate) why: &'a str,
}

impl<'a> OutputLost<'a> {
    const PREFIX: &'static str = "output lost: ";

    pub(crate) fn read(reason: &'a str) -> Option<Self> {
        let (_, why) = reason.split_once(Self::PREFIX)?;
        Some(Self { why })
    }
}

impl fmt::Display for OutputLost<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", Self::PREFIX, self.why)
    }
}

/// Why a member is not listed as alive. It is the reason of the member's `unreachable` result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotAlive {
    /// The member has left or is leaving.
    Left,
    /// The member is no longer listed at all.
    Forgotten,
    /// The member has been listed as failed for this long.
    FailedFor(Duration),
}

impl NotAlive {
    /// Returns `true` if `result` gives this reason.
    pub fn is_reason_of(self, result: &RunResult) -> bool {
        result.reason == self.to_string()
    }
}

impl fmt::Display for NotAlive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Left => f.write_str("it has left"),
            Self::Forgotten => f.write_str("it is no longer a member"),
            Self::FailedFor(duration) => match duration.as_secs() {
                seconds @ ..120 => write!(f, "failed for {seconds}s"),
                seconds @ ..7_200 => write!(f, "failed for {}m", seconds / 60),
                seconds => write!(f, "failed for {}h", seconds / 3_600),
            },
        }
    }
}

/// The reason of the `unreachable` result of a member that has left before its turn, and no longer
/// matches the run when it is back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OtherTags;

impl OtherTags {
    /// Returns `true` if `result` gives this reason.
    pub fn is_reason_of(self, result: &RunResult) -> bool {
        result.reason == self.to_string()
    }
}

impl fmt::Display for OtherTags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("it has returned with other tags")
    }
}

/// The answer to a key query from a member without a keyring (serf/internal_query.go).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoKeyring {
    /// It was asked for its keys.
    ToList,
    /// It was asked to install, use or remove a key.
    ToModify,
}

impl NoKeyring {
    /// Returns the words. They are static, because `Log::NoKeyring` holds them.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::ToList => "Keyring is empty (encryption not enabled)",
            Self::ToModify => "No keyring to modify (encryption not enabled)",
        }
    }

    /// Returns `true` if a member's message is one of these answers.
    pub fn is_in(message: &[u8]) -> bool {
        message.ends_with(b"(encryption not enabled)")
    }
}

/// The start of the error for a file of this kind that could not be written. In the response to a
/// key query, only these words tell that a change may have taken effect in memory.
#[derive(Clone, Copy, Debug)]
pub struct Unwritten<'a>(pub &'a str);

impl Unwritten<'_> {
    /// Returns `true` if a member's message says that it could not save its keyring.
    pub fn is_keyring(message: &[u8]) -> bool {
        message.starts_with(Unwritten("keyring").to_string().as_bytes())
    }
}

impl fmt::Display for Unwritten<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Failed to write {} file", self.0)
    }
}

/// The message of a member whose keys do not all fit into its response (serf/internal_query.go).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TruncatedKeys {
    pub(crate) shown: usize,
    pub(crate) total: usize,
}

impl TruncatedKeys {
    const PREFIX: &str = "truncated key list response";

    /// Returns `true` if a member's message says that its list is truncated.
    pub fn is_in(message: &[u8]) -> bool {
        message.starts_with(Self::PREFIX.as_bytes())
    }
}

impl fmt::Display for TruncatedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { shown, total } = self;
        write!(f, "{}, showing first {shown} of {total} keys", Self::PREFIX)
    }
}

/// The end of a member's message about its keys, if they are lost when it restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WithoutKeyringFile {
    /// A `serf agent` that has its key from a flag or a configuration file.
    Agent,
    /// A program that uses the library.
    Embedded,
}

impl WithoutKeyringFile {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Agent => "no keyring file",
            Self::Embedded => "embedded agent",
        }
    }

    /// Reads a member's message.
    pub fn read(message: &[u8]) -> Option<Self> {
        let mut kinds = [Self::Agent, Self::Embedded].into_iter();
        kinds.find(|it| message.ends_with(it.as_str().as_bytes()))
    }
}

impl fmt::Display for WithoutKeyringFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The end of a finding's text: the part that is guessed.
#[derive(Clone, Copy, Debug)]
pub struct Guess<'a> {
    pub(crate) causes: &'a [&'a str],
    pub(crate) check: &'a str,
}

impl Guess<'_> {
    const CAUSES: &'static str = "Likely causes: ";
    const CHECK: &'static str = "Check: ";

    /// Returns the text of a finding with the causes and the check on indented lines of their own.
    pub fn break_lines(mut finding: String) -> String {
        for label in [Self::CAUSES, Self::CHECK] {
            finding = finding.replacen(&format!(". {label}"), &format!(".\n    {label}"), 1);
        }
        finding
    }
}

impl fmt::Display for Guess<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let causes = self.causes.join("; or ");
        let check = self.check;
        write!(f, "{}{causes}. {}{check}.", Self::CAUSES, Self::CHECK)
    }
}

/// A cell in the table of links of `serf reachability -matrix`. The order is that of its legend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkCell {
    /// Neither UDP nor TCP is answered.
    Lost,
    /// Only TCP is answered.
    NoUdp,
    /// Only UDP is answered.
    NoTcp,
    /// The host refuses connections.
    Refused,
    /// The host accepts connections, and no answer follows.
    Frozen,
    /// Another name, key, label or program is at the address.
    Other,
    /// Answers come after the probe timeout.
    Late,
    /// This percentage of the pings gets no answer.
    Lossy(usize),
    /// Large pings are lost.
    Mtu,
    /// The sender has not reported on the link.
    Unreported,
    /// Both ends are the same member.
    Own,
    /// The link works.
    Ok,
}

impl LinkCell {
    /// Returns `None` for a word that only a newer agent knows.
    pub fn read(text: &str) -> Option<Self> {
        Some(match text {
            "lost" => Self::Lost,
            "no-udp" => Self::NoUdp,
            "no-tcp" => Self::NoTcp,
            "refused" => Self::Refused,
            "frozen" => Self::Frozen,
            "other" => Self::Other,
            "late" => Self::Late,
            "mtu" => Self::Mtu,
            "?" => Self::Unreported,
            "-" => Self::Own,
            "ok" => Self::Ok,
            _ => Self::Lossy(text.strip_suffix('%')?.parse().ok()?),
        })
    }
}

impl fmt::Display for LinkCell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lost => "lost",
            Self::NoUdp => "no-udp",
            Self::NoTcp => "no-tcp",
            Self::Refused => "refused",
            Self::Frozen => "frozen",
            Self::Other => "other",
            Self::Late => "late",
            Self::Lossy(percent) => return write!(f, "{percent}%"),
            Self::Mtu => "mtu",
            Self::Unreported => "?",
            Self::Own => "-",
            Self::Ok => "ok",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::run::RunStatus;

    #[test]
    fn every_signal_is_read_back() {
        for signal in Signal::NAMED.into_iter().chain([Signal::Other(34)]) {
            for has_dumped_core in [false, true] {
                let killed = Killed {
                    signal,
                    has_dumped_core,
                };
                let mut result = RunResult::new(RunStatus::Failed, killed.to_string());
                assert_eq!(Killed::read(&result.reason), Some(killed));
                result.lose_output("the agent restarted");
                assert_eq!(Killed::read(&result.reason), Some(killed));
            }
        }
    }

    #[test]
    fn the_signals_of_a_shutdown_keep_their_released_words() {
        for (reason, signal) in [
            ("signal: hangup", Some(Signal::Hangup)),
            ("signal: interrupt", Some(Signal::Interrupt)),
            ("signal: killed", Some(Signal::Kill)),
            ("signal: terminated", Some(Signal::Terminate)),
            ("signal: terminated: it ran longer than 2s", None),
            ("exit 3", None),
        ] {
            assert_eq!(Killed::read(reason).map(|it| it.signal), signal, "{reason}");
        }
    }

    #[test]
    fn lost_output_is_read_back() {
        let mut result = RunResult::new(RunStatus::Failed, "exit 3");
        assert_eq!(OutputLost::read(&result.reason), None);
        result.lose_output("a, b");
        assert_eq!(result.reason, "exit 3, output lost: a, b");
        let lost = OutputLost { why: "a, b" };
        assert_eq!(OutputLost::read(&result.reason), Some(lost));
    }

    #[test]
    fn each_absence_matches_only_its_own_reason() {
        let failed = NotAlive::FailedFor(Duration::from_secs(5));
        let all = [NotAlive::Left, NotAlive::Forgotten, failed];
        for written in all {
            let result = RunResult::new(RunStatus::Unreachable, written.to_string());
            for read in all {
                assert_eq!(read.is_reason_of(&result), read == written);
            }
        }
    }

    #[test]
    fn answers_to_key_queries_are_told_apart() {
        for answer in [NoKeyring::ToList, NoKeyring::ToModify] {
            assert!(NoKeyring::is_in(answer.as_str().as_bytes()));
            assert!(!TruncatedKeys::is_in(answer.as_str().as_bytes()));
        }
        let truncated = TruncatedKeys { shown: 2, total: 9 }.to_string();
        assert!(TruncatedKeys::is_in(truncated.as_bytes()));
        assert!(!NoKeyring::is_in(truncated.as_bytes()));
    }

    #[test]
    fn a_guess_breaks_into_lines() {
        let guess = Guess {
            causes: &["a", "b"],
            check: "c",
        };
        assert_eq!(
            Guess::break_lines(format!("Seen. {guess}")),
            "Seen.\n    Likely causes: a; or b.\n    Check: c."
        );
    }
}
