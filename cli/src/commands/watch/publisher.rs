//! The main thread: renders each list, installs the output and runs the command.
//!
//! An output is first *wanted*, and then *installed* once it has passed the check and is written.
//! Whatever fails leaves the installed output in place, and the `Schedule` retries the step. The
//! command always gets the installed output, never a newer one that the check has not accepted.

use std::sync::Arc;
use std::time::Duration;

use villein_core::Time;

use super::mailbox::{Mail, Mailbox};
use super::member::Member;
use super::schedule::{Due, Schedule, Step};
use super::target::Target;
use super::template::{LeftOut, Renderer, Rendering};
use super::{Clock, Error, Level, folded, log};

/// Turns lists into outputs and runs.
pub(super) struct Publisher {
    renderer: Renderer,
    target: Target,
    mailbox: Arc<Mailbox>,
    clock: Clock,
    schedule: Schedule,
    /// The newest list.
    list: Option<Vec<Member>>,
    /// Its output. `None` if it cannot be rendered.
    wanted: Option<Arc<[u8]>>,
    /// The output that this process has installed last.
    installed: Option<Arc<[u8]>>,
    /// The members that the last rendering has left out, so that each is logged once.
    left_out: LeftOut,
}

impl Publisher {
    pub(super) fn new(
        renderer: Renderer,
        target: Target,
        mailbox: Arc<Mailbox>,
        clock: Clock,
    ) -> Self {
        Self {
            renderer,
            target,
            mailbox,
            clock,
            schedule: Schedule::default(),
            list: None,
            wanted: None,
            installed: None,
            left_out: LeftOut::new(),
        }
    }

    /// Publishes every list until a signal ends the watcher.
    pub(super) fn keep_current(mut self) -> Result<(), Error> {
        loop {
            let due = self.schedule.next().map_or(Time::MAX, |due| due.at);
            let wait = due.since(self.clock.now());
            let mail = self.mailbox.take(wait, Mail::has_news);
            if mail.must_stop || mail.fatal.is_some() {
                // An installed file must not be left without its reload.
                if self.schedule.is_run_owed()
                    && let Err(error) = self.run_command()
                {
                    log(Level::Err, error);
                }
                return match mail.fatal {
                    Some(error) => Err(Error::Fatal(error)),
                    None => Ok(()),
                };
            }
            if mail.must_reload {
                self.reload();
            }
            if mail.must_reload || mail.list.is_some() {
                self.list = mail.list.or_else(|| self.list.take());
                self.update_output();
            }
            if let Some(Due { at, step }) = self.schedule.next()
                && at <= self.clock.now()
            {
                self.attempt(step);
            }
        }
    }

    /// Publishes the first list, without retries.
    pub(super) fn publish_once(mut self) -> Result<(), Error> {
        let list = self.first_list()?;
        let failed = |error| format!("Error: {error}");
        self.wanted = Some(self.render(&list).map_err(failed)?);
        self.install().map_err(failed)?;
        if self.installed.is_none() {
            return Err(interrupted());
        }
        Ok(self.run_command().map_err(failed)?)
    }

    fn first_list(&mut self) -> Result<Vec<Member>, Error> {
        let deadline = Time::ZERO + self.target.timeout;
        loop {
            let is_late = self.clock.now() >= deadline;
            // `-timeout` limits only the wait for a first answer. If witnesses (see `roster.rs`)
            // are answering at the deadline, keep waiting until `-grace` is over or they fall
            // silent.
            let mail = if is_late {
                let is_decided = |mail: &Mail| mail.has_news() || !mail.has_witness;
                self.mailbox.take(Duration::MAX, is_decided)
            } else {
                let wait = deadline.since(self.clock.now());
                self.mailbox.take(wait, Mail::has_news)
            };
            if let Some(error) = mail.fatal {
                return Err(Error::Fatal(error));
            }
            if mail.must_stop {
                return Err(interrupted());
            }
            if mail.must_reload {
                self.reload();
            }
            match mail.list {
                Some(list) => return Ok(list),
                None if is_late && !mail.has_witness => return Err(Error::NoWitness),
                None => {}
            }
        }
    }

    fn reload(&mut self) {
        match self.renderer.reload() {
            Ok(()) => log(Level::Info, "Reloaded"),
            Err(error) => log(Level::Err, format!("Keeping the old template: {error}")),
        }
    }

    /// Renders the newest list, and schedules its installation.
    fn update_output(&mut self) {
        let Some(list) = self.list.take() else {
            return;
        };
        match self.render(&list) {
            // A change that does not show in the output must not cut short the pause before a retry.
            Ok(output)
                if self.schedule.is_install_pending() && self.wanted.as_ref() == Some(&output) => {}
            Ok(output) => {
                self.wanted = Some(output);
                self.schedule.request(Step::Install, self.clock.now());
            }
            Err(error) => {
                log(Level::Err, format!("Keeping the old output: {error}"));
                self.wanted = None;
            }
        }
        self.list = Some(list);
    }

    fn render(&mut self, list: &[Member]) -> Result<Arc<[u8]>, String> {
        let Rendering { output, left_out } = self.renderer.render(list);
        for (reason, names) in &left_out {
            if self.left_out.get(reason) != Some(names) {
                log(Level::Warn, format!("Left out {}: {reason}", folded(names)));
            }
        }
        self.left_out = left_out;
        output.map(Arc::from)
    }

    fn attempt(&mut self, step: Step) {
        let result = match step {
            Step::Install => self.install(),
            Step::Run => self.run_command(),
        };
        match result {
            Ok(()) => self.schedule.finish(step),
            Err(error) => {
                let delay = self.schedule.retry(step, self.clock.now()).as_secs();
                log(Level::Err, format!("{error}. Trying again in {delay} s"));
            }
        }
    }

    /// Checks and writes the wanted output, unless it is installed or the watcher must stop.
    fn install(&mut self) -> Result<(), String> {
        let Some(output) = self.wanted.clone() else {
            return Ok(());
        };
        if self.installed.as_ref() == Some(&output) && !self.target.file_differs(&output) {
            return Ok(());
        }
        self.target.check(&output)?;
        if self.mailbox.must_stop() {
            return Ok(());
        }
        self.target.write(&output)?;
        self.installed = Some(output);
        self.schedule.request(Step::Run, self.clock.now());
        Ok(())
    }

    fn run_command(&self) -> Result<(), String> {
        match &self.installed {
            Some(output) => self.target.run_command(output),
            None => Ok(()),
        }
    }
}

/// Returns the error for a signal during `-once`, where exit code 0 would promise that the list was
/// handled.
fn interrupted() -> Error {
    Error::Fatal("Error: interrupted before the list was written".into())
}
