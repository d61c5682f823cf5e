//! Reloads the configuration after SIGHUP.
//!
//! The files are read in a thread, because a disk that hangs must not stop the agent. Only one read
//! runs at a time, and any number of signals during it lead to one more. When the result arrives,
//! the loop replaces the settings that are marked `Reloaded`. If the configuration is
//! invalid, or the agent is no longer running, nothing changes.
//!
//! A reload has *failed* if it could not apply all of those settings. Nobody waits for its result, so
//! that is an error in the log, and metrics and statistics show it until the next reload.

use std::mem;
use std::sync::mpsc::TryRecvError;
use std::sync::{Arc, Mutex, PoisonError};

use mio::Waker;
use villein::internal::driver::Stage;
use villein::internal::log::Logger;
use villein::internal::os::background::Background;
use villein::internal::os::errors::os_error;
use villein_core::internal::keyring;
use villein_core::{Command, Level, Reply};

use crate::config::CheckedSettings;
use crate::config::fingerprints::Fingerprints;
use crate::config::options::{Reload, Reloader};
use crate::context::{Context, Ticket};
use crate::edits::Edits;
use crate::handler_dispatch::Dispatcher;

/// A configuration that was read, or the problems with it, line by line.
type ReadResult = Result<Reload, Vec<String>>;

/// The settings that are in effect. Reads the configuration in a thread, one read at a time.
pub(super) struct Configuration {
    settings: CheckedSettings,
    reloader: Option<Arc<Mutex<Reloader>>>,
    reading: Background<ReadResult>,
    /// Set if a request came during the current read. The files may have changed since, so they are
    /// read once more.
    is_stale: bool,
    has_failed: bool,
    pub(super) edits: Edits,
}

impl Configuration {
    pub(super) fn new(
        reloader: Option<Reloader>,
        settings: CheckedSettings,
        state_files: Fingerprints,
        waker: Arc<Waker>,
    ) -> Self {
        let reloader = reloader.map(|reloader| Arc::new(Mutex::new(reloader)));
        Self {
            settings,
            reloader,
            reading: Background::new("reload", waker),
            is_stale: false,
            has_failed: false,
            edits: Edits::new(state_files),
        }
    }

    /// Starts to read the configuration; [`Self::poll`] applies it. Any number of requests during a
    /// read lead to one more.
    pub(super) fn reload(&mut self, logger: &mut Logger) {
        if self.reading.is_busy() {
            self.is_stale = true;
            return logger.print(format_args!(
                "==> The configuration is still being read; it will be read once more after that"
            ));
        }
        self.edits.on_read_start();
        if let Some(reloader) = self.reloader.clone()
            && let Err(error) = self.reading.start(move || read(&reloader))
        {
            let problem = format!("No thread to read the configuration: {}", os_error(&error));
            return self.refuse(&[problem], logger);
        }
        logger.print(format_args!("==> Reloading configuration..."));
    }

    /// Applies a configuration that was read.
    pub(super) fn poll(&mut self, context: &mut Context<'_>, dispatcher: &mut Dispatcher) {
        let read = match self.reading.take() {
            Ok(read) => read,
            Err(TryRecvError::Empty) => return,
            Err(TryRecvError::Disconnected) => Err(vec![
                "The thread that reads the configuration has failed".to_owned(),
            ]),
        };
        if context.stage() != Stage::Running {
            return;
        }
        match read {
            Ok(reload) => self.apply(reload, context, dispatcher),
            Err(problems) => self.refuse(&problems, context.logger),
        }
        if mem::take(&mut self.is_stale) {
            self.reload(context.logger);
        }
    }

    fn apply(&mut self, reload: Reload, context: &mut Context<'_>, dispatcher: &mut Dispatcher) {
        self.has_failed = false;
        let edits = self
            .edits
            .warnings(&reload.state_files, context.node, &self.settings);
        for warning in reload.warnings.iter().chain(&edits) {
            context
                .logger
                .print_problem(Level::Warn, format_args!("==> {warning}"));
        }
        for error in &reload.errors {
            self.fail(error, context.logger);
        }
        let changed = if reload.changed.is_empty() {
            "nothing".to_owned()
        } else {
            reload.changed.join(", ")
        };
        context.logger.info(format_args!(
            "agent: Configuration reloaded, changed: {changed}"
        ));
        match reload.log_level {
            Ok(level) => context.logger.set_level(level),
            Err(problem) => self.fail(&problem, context.logger),
        }
        let known = mem::take(&mut self.settings.event_handlers);
        self.settings.reload(reload.settings);
        dispatcher.warn(context, &self.settings, &known);
        if let Some(tags) = reload.tags {
            context.command(Ticket::Reload, Command::ReplaceTags(tags));
        }
    }

    /// Handles the result of setting the tags of a reload.
    pub(super) fn on_tags_reply(&mut self, reply: &Reply, logger: &mut Logger) {
        if let Reply::Failed(error) = reply {
            self.fail(&format!("Failed to update tags: {error}"), logger);
        }
    }

    /// Reports a configuration of which nothing is applied.
    fn refuse(&mut self, problems: &[String], logger: &mut Logger) {
        for problem in problems {
            self.fail(problem, logger);
        }
        self.fail("Failed to reload configs", logger);
    }

    fn fail(&mut self, problem: &str, logger: &mut Logger) {
        self.has_failed = true;
        logger.print_problem(Level::Err, format_args!("==> {problem}"));
    }

    /// Returns `true` if the last reload has failed.
    pub(super) const fn has_failed(&self) -> bool {
        self.has_failed
    }

    pub(super) const fn settings(&self) -> &CheckedSettings {
        &self.settings
    }
}

#[expect(clippy::disallowed_methods, reason = "runs in the thread that reads")]
fn read(reloader: &Mutex<Reloader>) -> ReadResult {
    let result = reloader.lock().unwrap_or_else(PoisonError::into_inner)();
    // The configuration may contain a key, and the system may reuse the memory of this stack for
    // the next thread.
    keyring::wipe_stack();
    result
}
