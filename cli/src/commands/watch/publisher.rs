//! The main thread: renders each list, installs the output and runs the command.
//!
//! An output is first *wanted*, and then *installed* once it has passed the check and is written.
//! Whatever fails leaves the installed output in place, and the `Schedule` retries the step. The
//! command always gets the installed output, never a newer one that the check has not accepted.
//!
//! If the wanted list is rejected, those of its changes that are accepted are installed
//! (`partial.rs`), and the step still counts as failed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use villein_core::Time;

use super::mailbox::{Mail, Mailbox};
use super::member::{Member, Name};
use super::notices::{Notice, log_new};
use super::partial::Rejected;
use super::passing::{self, is_passing};
use super::schedule::{Due, Schedule, Step};
use super::target::{CheckOutput, Target};
use super::template::{LEFT_OUT, RenderError, Renderer, Rendering};
use super::{Clock, Error, Level, log};
use crate::commands::check::tag::CheckTag;

/// The time between searches for a first list to install. Without an installed list, a broken check
/// or template shows only after many checks.
const FIRST_SEARCH_INTERVAL: Duration = Duration::from_secs(30);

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
    /// When the wanted list may be searched for a first part to install.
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
                self.reload(&mail.missing);
            }
            if has_news {
                self.update_output();
            }
            if let Some(Due { at, step }) = self.schedule.next()
                && at <= self.clock.now()
            {
                let rejected = self.rejected.0.len();
                self.attempt(step);
                // The only passing member may have been refused, or accepted at last.
                if self.passing.is_some() && self.rejected.0.len() != rejected {
                    self.update_output();
                }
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
                self.reload(&mail.missing);
            }
            match mail.list {
                Some(list) => return Ok(list),
                None if is_late && !mail.has_witness => return Err(Error::NoWitness),
                None => {}
            }
        }
    }

    fn reload(&mut self, missing: &BTreeSet<Name>) {
        match self.new_renderer(missing).map(|it| self.renderer = it) {
            Ok(()) => log(Level::Info, "Reloaded"),
            Err(error) => log(Level::Err, format!("Keeping the old template: {error}")),
        }
    }

    /// Reads the template again. Fails unless it renders every live member of the installed file.
    fn new_renderer(&self, missing: &BTreeSet<Name>) -> Result<Renderer, String> {
        let renderer = self.renderer.reread()?;
        let (Some(list), Some(installed)) = (&self.list, &self.installed) else {
            return Ok(renderer);
        };
        // The members may have got new tags for this template.
        let today = |old: &Member| match list.iter().find(|it| it.name == old.name) {
            Some(_) if self.rejected.has(&old.name) => Some(old.clone()),
            found => found.cloned(),
        };
        let members = Vec::from_iter(installed.members.iter().filter_map(today));
        let output = renderer.require_members(&self.renderer, &members, list, missing)?;
        // A typo in the balancer's own syntax would block every change. A check that rejects the
        // installed output too says nothing about the template.
        if let Some(old) = installed.output.as_ref().ok().filter(|&old| *old != output)
            && let Err(error) = self.target.check(&output, CheckOutput::Shown)
            && self.target.check(old, CheckOutput::Discarded).is_ok()
        {
            return Err(error);
        }
        Ok(renderer)
    }

    /// Renders the newest list, and schedules its installation.
    fn update_output(&mut self) {
        let output = |it: &Self| it.wanted.as_ref()?.output.clone().ok();
        let pending = output(self).filter(|_| self.schedule.is_install_pending());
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

    /// Sets `wanted` for the newest list.
    fn render(&mut self) -> Result<(), String> {
        let Some(list) = &self.list else {
            return Ok(());
        };
        let mut wanted = self.renderer.render(list, list);
        if let Some(tag) = &self.passing {
            let installed = self.installed_names();
            let is_refused = |name: &Name| self.rejected.has(name) && !installed.contains(name);
            let healthy = passing::filter(tag, &wanted.members, is_refused, &mut wanted.left_out);
            if healthy.len() < wanted.members.len() {
                let left_out = wanted.left_out;
                wanted = self.renderer.render(&healthy, list);
                wanted.left_out.extend(left_out);
            }
        }
        let error = match &wanted.output {
            Err(RenderError::Mistake(message)) => Some(message.clone()),
            _ if wanted.members.is_empty() && !list.is_empty() => {
                Some("every member is left out".into())
            }
            _ => None,
        };
        self.wanted = Some(wanted);
        self.log_notices();
        self.wanted.take_if(|_| error.is_some());
        error.map_or(Ok(()), Err)
    }

    fn log_notices(&mut self) {
        let selected = self.list.iter().flatten();
        let mut present =
            BTreeSet::from_iter(selected.flat_map(|it| self.renderer.hidden_tags(it)));
        let renderings = self.wanted.iter().chain(
            self.installed
                .iter()
                .filter(|_| !self.rejected.0.is_empty()),
        );
        present.extend(renderings.flat_map(|it| it.left_out.clone()));
        let installed = self.installed_names();
        for ((name, _), reason) in &self.rejected.0 {
            let kept = installed
                .contains(name)
                .then_some("Keeping the installed entry of");
            present.insert((kept.unwrap_or(LEFT_OUT), reason.clone(), name.clone()));
        }
        let wanted = self.wanted.as_ref().map_or(&[][..], |it| &it.members);
        passing::log_returns(&self.logged, wanted);
        log_new(&mut self.logged, present);
    }

    fn installed_names(&self) -> BTreeSet<&Name> {
        let members = self.installed.iter().flat_map(|it| &it.members);
        members.map(|member| &member.name).collect()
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
            Err(error) => Err(error.into_message()),
        };
        let accepted = if result.is_ok() {
            self.rejected = Rejected::default();
            Some(wanted)
        } else if self.installed.is_none() && self.clock.now() < self.next_search {
            None
        } else {
            self.next_search = self.clock.now() + FIRST_SEARCH_INTERVAL;
            self.accepted_part(&wanted)
        };
        if let Some(accepted) = accepted.filter(|_| !self.mailbox.must_stop()) {
            let output = accepted.output.as_ref().ok();
            if let Some(output) = output.filter(|it| !self.is_installed(it)) {
                self.target.write(output)?;
                self.schedule.request(Step::Run, self.clock.now());
            }
            self.installed = Some(accepted);
        }
        self.log_notices();
        result
    }

    fn is_installed(&self, output: &Arc<[u8]>) -> bool {
        let installed = self.installed.as_ref().map(|it| it.output.as_ref());
        installed == Some(Ok(output)) && !self.target.file_differs(output)
    }

    /// Returns as much of a rejected list as can be installed.
    fn accepted_part(&mut self, wanted: &Rendering) -> Option<Rendering> {
        let (renderer, selected) = (&self.renderer, self.list.as_ref()?);
        let installed = self.installed.as_ref().map(|it| &it.members[..]);
        let check = |output: &_| match self.mailbox.must_stop() {
            true => Ok(()),
            false => self.target.check(output, CheckOutput::Discarded),
        };
        let timeout = self.target.timeout;
        let search = |rejected: &mut Rejected, wanted: &[Member]| {
            rejected.search(renderer, selected, installed, wanted, timeout, check)
        };
        let part = search(&mut self.rejected, &wanted.members);
        let is_listed = |name: &Name| {
            part.iter()
                .flat_map(|it| &it.members)
                .any(|it| it.name == *name)
        };
        let is_refused =
            |it: &Member| part.is_none() || self.rejected.has(&it.name) && !is_listed(&it.name);
        let mut passing = wanted.members.iter().filter(|it| is_passing(it));
        if !passing::has_omitted(&wanted.left_out) || !passing.all(is_refused) {
            return part;
        }
        // Without a passing member, the failing ones are wanted after all. With an installed list,
        // the next rendering takes care of that.
        installed
            .is_none()
            .then(|| search(&mut self.rejected, selected))?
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
