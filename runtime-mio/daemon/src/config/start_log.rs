//! The messages of a start that come before the agent's log exists, or after it has been closed.
//!
//! A collector of JSON or syslog has to learn why an agent does not start. So these messages get the
//! form and the destinations that the log would have.

use std::io;

use villein::internal::log::Logger;
use villein::internal::log::format::Format as _;
use villein::internal::os::local_time::Zone;
use villein_core::Level;

use super::CheckedSettings;
use super::command_line::Flags;
use crate::log::OutputFormat;
use crate::log::syslog::{SYSLOG_PATHS, Syslog, SyslogQueue};
use crate::sys;

/// The settings that decide where the messages go.
const KEYS: [&str; 3] = ["log_format", "enable_syslog", "syslog_facility"];

/// Where the messages of a start go. The default is plain text, and no syslog.
#[derive(Default)]
pub struct StartLog {
    format: OutputFormat,
    syslog_facility: Option<String>,
}

impl StartLog {
    /// Follows the settings of an agent.
    pub fn new(settings: &CheckedSettings) -> Self {
        Self {
            format: OutputFormat {
                format: settings.log_format,
                has_priorities: sys::is_output_to_journal(),
            },
            syslog_facility: settings
                .enable_syslog
                .then(|| settings.syslog_facility.clone()),
        }
    }

    /// Follows what can still be read of a configuration that cannot be loaded.
    pub fn of_invalid(flags: &Flags) -> Self {
        Self::new(&CheckedSettings::parse(&flags.salvage(&KEYS)).0)
    }

    /// Returns the lines for standard output.
    pub fn lines(&self, level: Level, text: &str) -> String {
        self.format.message(level, text)
    }

    /// Sends the reason for a failed start to the syslog, if that is configured and listens.
    pub fn send_to_syslog(&self, reason: &str) {
        let Some(facility) = &self.syslog_facility else {
            return;
        };
        if let Ok(syslog) = Syslog::open(facility, SYSLOG_PATHS) {
            let mut logger = Logger::new(Box::new(io::sink()), Level::Err);
            logger.set_zone(Zone::load(std::env::var("TZ").ok().as_deref()));
            logger.set_mirror(SyslogQueue::new(syslog));
            logger.print_problem(Level::Err, format_args!("{reason}"));
        }
    }
}
