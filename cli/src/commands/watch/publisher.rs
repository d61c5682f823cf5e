//! The publisher thread: renders each list, installs the output and runs the command.
//!
//! An output is first *wanted*, and then *installed* once it has passed the check and is written.
//! Whatever fails leaves the installed output in place, and the `Schedule` retries the step. The
//! command always gets the installed output, never a newer one that the check has not accepted.
//!
//! If the wanted list is rejected, those of its members that are accepted are installed
//! (`rules.rs`), and the step still counts as failed.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use villein_core::Time;

use super::mailbox::{Mail, Mailbox};
use super::member::{Member, names};
use super::notices::{Notice, log_new};
use super::partial::Rejected;
use super::passing::{self, is_failing};
use super::rules::Rules;
use super::schedule::{Due, Schedule, Step};
use super::target::{CheckOutput, Target};
use super::template::{LEFT_OUT, Renderer, Rendering};
use super::{Clock, Error, Level, log};
use crate::client::countdown::Countdown;
use crate::commands::check::tag::CheckTag;

/// The pause after a search that has found nothing to install, unless the list changes. A broken check
/// or template shows only after many checks.
const SEARCH_PAUSE: Duration = Duration::from_secs(30);

/// Turns lists into outputs and runs.
pub(super) struct Publisher {
    renderer: Renderer,
    passing: Option<CheckTag>,
    target: Target,
    mailbox: Arc<Mailbox>,
    clock: Clock,
    schedule: Schedule,
    /// The newest list.
    list: Option<Vec<Member>>,
    /// Its rendering. `None` if no part of it may be installed.
    wanted: Option<Rendering>,
    /// What this process has installed last.
    installed: Option<Rendering>,
    rejected: Rejected,
    /// When the wanted list may be searched for a part to install.
    next_search: Time,
    logged: BTreeSet<Notice>,
}

impl Publisher {
    pub(super) fn new(
        renderer: Renderer,
        passing: Option<CheckTag>,
        target: Target,
        mailbox: Arc<Mailbox>,
        clock: Clock,
    ) -> Self {
        Self {
            renderer,
            passing,
            target,
            mailbox,
            clock,
            schedule: Schedule::default(),
            list: None,
            wanted: None,
            installed: None,
            rejected: Rejected::default(),
            next_search: Time::ZERO,
            logged: BTreeSet::new(),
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
            let has_news = mail.must_reload || mail.list.is_some();
            self.list = mail.list.or_else(|| self.list.take());
            if mail.must_reload {
                self.reload();
            }
            if has_news {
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
        self.list = Some(self.first_list()?);
        let failed = |error| format!("Error: {error}");
        self.render().map_err(failed)?;
        // A script expects an error if the check rejects the whole list.
        if self.wanted.as_ref().is_some_and(|it| it.output.is_ok()) {
            self.next_search = Time::MAX;
        }
        let result = self.install();
        if self.installed.is_none() {
            result.map_err(failed)?;
            return Err(interrupted());
        }
        Ok(self.run_command().map_err(failed)?)
    }

    fn first_list(&mut self) -> Result<Vec<Member>, Error> {
        let mut countdown = Countdown(self.target.timeout);
        loop {
            let is_late = countdown.is_over();
            // `-timeout` limits only the wait for a first answer. If witnesses (see `roster.rs`)
            // are answering at the deadline, keep waiting until `-grace` is over or they fall
            // silent.
            let mail = if is_late {
                let is_decided = |mail: &Mail| mail.has_news() || !mail.has_witness;
                self.mailbox.take(Duration::MAX, is_decided)
            } else {
                countdown.spend(|slice| self.mailbox.take(slice, Mail::has_news))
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
        match self.new_renderer().map(|it| self.renderer = it) {
            Ok(()) => {
                // The verdicts were about the old template.
                self.rejected = Rejected::default();
                log(Level::Info, "Reloaded");
            }
            Err(error) => log(Level::Err, format!("Keeping the old template: {error}")),
        }
    }

    /// Reads the template again. Fails unless it renders every live member of the installed file.
    fn new_renderer(&mut self) -> Result<Renderer, String> {
        let renderer = self.renderer.reread()?;
        let (Some(list), Some(installed)) = (&self.list, &mut self.installed) else {
            return Ok(renderer);
        };
        let missing = self.mailbox.missing();
        let test = |members: &[Member]| {
            let new =
                renderer.require_members(&self.renderer, installed, members, list, &missing)?;
            // A typo in the balancer's own syntax would block every change. A check that rejects the
            // installed output too says nothing about the template.
            if let (Ok(old), Ok(output)) = (&installed.output, &new.output)
                && old != output
                && let Err(error) = self.target.check(output, CheckOutput::Shown)
                && self.target.check(old, CheckOutput::Discarded).is_ok()
            {
                return Err(error);
            }
            Ok(new.members)
        };
        // The members may have got new tags for this template, or bad ones that were rejected.
        let listed = names(&installed.members);
        let today = Vec::from_iter(list.iter().filter(|it| listed.contains(&it.name)).cloned());
        installed.members = match test(&today) {
            Err(_) if !self.rejected.0.is_empty() => test(&installed.members),
            result => result,
        }?;
        Ok(renderer)
    }

    /// Renders the newest list, and schedules its installation.
    fn update_output(&mut self) {
        let output = |it: &Self| it.wanted.as_ref()?.output.clone().ok();
        // The wanted output may lack a failing member that is listed, and would not show its drain.
        let may_wait = self.schedule.is_install_pending() && !self.listed().iter().any(is_failing);
        let pending = output(self).filter(|_| may_wait);
        match self.render() {
            // A change that does not show in the output must not cut short the pause before a retry.
            Ok(()) if pending.is_some() && pending == output(self) => {}
            Ok(()) => {
                self.next_search = Time::ZERO;
                self.schedule.request(Step::Install, self.clock.now());
            }
            Err(error) => log(Level::Err, format!("Keeping the old output: {error}")),
        }
    }

    fn rules(&self) -> Rules<'_> {
        Rules {
            renderer: &self.renderer,
            selected: self.list.as_deref().unwrap_or_default(),
            installed: self.installed.as_ref().map(|it| &it.members[..]),
            timeout: self.target.timeout,
        }
    }

    fn listed(&self) -> &[Member] {
        self.rules().installed.unwrap_or_default()
    }

    /// Sets `wanted` for the newest list.
    fn render(&mut self) -> Result<(), String> {
        let Some(list) = &self.list else {
            return Ok(());
        };
        let wanted = self.rules().wanted();
        let is_lost = wanted.members.is_empty() && !list.is_empty();
        self.wanted = Some(wanted);
        if is_lost {
            self.log_notices(None);
            self.wanted = None;
            return Err("every member is left out".into());
        }
        Ok(())
    }

    /// Logs what is new about the `accepted` list, or else about the installed one.
    fn log_notices(&mut self, accepted: Option<&Rendering>) {
        let selected = self.rules().selected;
        let list = accepted.map_or_else(|| self.listed(), |it| &it.members);
        let hidden = selected.iter().flat_map(|it| self.renderer.hidden_tags(it));
        let renderings = self.wanted.iter().chain(accepted);
        let left_out = renderings.flat_map(|it| it.left_out.clone());
        let mut present = BTreeSet::from_iter(hidden.chain(left_out));
        for (member, reason) in &self.rejected.0 {
            present.insert((LEFT_OUT, reason.clone(), member.name.clone()));
        }
        if let Some(tag) = &self.passing {
            present.extend(passing::notices(tag, selected, list));
            passing::log_returns(&self.logged, list);
        }
        log_new(&mut self.logged, present);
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
        let Some(wanted) = self.wanted.clone() else {
            return Ok(());
        };
        let result = match wanted.output.clone() {
            Ok(output) if self.is_installed(&output) => Ok(()),
            Ok(output) => self.target.check(&output, CheckOutput::Shown),
            Err(error) => Err(error),
        };
        let accepted = if result.is_ok() {
            self.rejected = Rejected::default();
            Some(wanted)
        } else if self.clock.now() < self.next_search {
            None
        } else {
            let part = self.accepted_part(&wanted.members);
            if part.is_none() {
                self.next_search = self.clock.now() + SEARCH_PAUSE;
            }
            part
        };
        self.log_notices(accepted.as_ref());
        if let Some(accepted) = accepted.filter(|_| !self.mailbox.must_stop()) {
            self.rules()
                .require_half(&accepted.members, &self.mailbox.missing())?;
            let output = accepted.output.as_ref().ok();
            if let Some(output) = output.filter(|it| !self.is_installed(it)) {
                self.target.write(output)?;
                self.schedule.request(Step::Run, self.clock.now());
            }
            self.installed = Some(accepted);
        }
        result
    }

    fn is_installed(&self, output: &Arc<[u8]>) -> bool {
        let installed = self.installed.as_ref().map(|it| it.output.as_ref());
        installed == Some(Ok(output)) && !self.target.file_differs(output)
    }

    fn accepted_part(&mut self, wanted: &[Member]) -> Option<Rendering> {
        let mut rejected = mem::take(&mut self.rejected);
        let check = |output: &_| match self.mailbox.must_stop() {
            true => Ok(()),
            false => self.target.check(output, CheckOutput::Discarded),
        };
        let part = self.rules().accepted_part(wanted, &mut rejected, check);
        self.rejected = rejected;
        part
    }

    fn run_command(&self) -> Result<(), String> {
        match self.installed.as_ref().map(|it| &it.output) {
            Some(Ok(output)) => self.target.run_command(output),
            Some(Err(_)) | None => Ok(()),
        }
    }
}

/// Returns the error for a signal during `-once`, where exit code 0 would promise that the list was
/// handled.
fn interrupted() -> Error {
    Error::Fatal("Error: interrupted before the list was written".into())
}
