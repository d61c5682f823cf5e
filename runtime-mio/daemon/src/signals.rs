//! Decides what a signal does to the agent (cli.md 3.5 and 3.6). `sys/` receives the signals.
//!
//! | Signal | Effect |
//! |---|---|
//! | SIGINT | Leaves the cluster and stops, or only stops with `skip_leave_on_interrupt` |
//! | SIGTERM | Stops, or leaves first with `leave_on_terminate` |
//! | SIGHUP | Reloads the configuration (`reload.rs`) |
//! | SIGUSR1 | Dumps the metrics (`metrics/collect.rs`) |
//!
//! Until the start-up has ended, SIGINT and SIGTERM keep their default action and kill the process.
//! SIGHUP waits until then, because the configuration may have changed after the agent has read it.
//! While the agent leaves or waits for its last handlers, any of the three stops it at once.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mio::Waker;
use villein::internal::driver::context::Asker;
use villein::internal::driver::{End, Stage};
use villein::internal::log::Logger;
use villein::internal::os::threads::Watched;
use villein_core::error::CommandError;
use villein_core::{MemberEventKind, Reply};

use crate::context::{Context, Ticket};
use crate::event_filter::EventKind;
use crate::metrics::collect::Metrics;
use crate::reload::Configuration;
use crate::source::Source;
use crate::sys::Signal;
use crate::sys::signals::Signals;

/// The signals of this process.
pub(super) struct SignalSource {
    /// Set if this daemon handles the signals of the process.
    is_enabled: bool,
    waker: Arc<Waker>,
    signals: Option<Signals>,
    /// Set by a SIGHUP that has come before [`Self::handle_all`].
    early_hangup: Arc<AtomicBool>,
    /// The signals from a [`SignalSender`].
    sent: Arc<Watched<Vec<Signal>>>,
}

/// Passes signals to one daemon, for tests that run several in one process.
pub struct SignalSender {
    sent: Arc<Watched<Vec<Signal>>>,
    waker: Arc<Waker>,
}

impl SignalSender {
    /// Makes the daemon handle a signal as if the process had received it.
    pub fn send(&self, signal: Signal) {
        self.sent.lock().push(signal);
        // Waking fails only if the daemon has ended.
        _ = self.waker.wake();
    }
}

impl SignalSource {
    pub(super) fn new(is_enabled: bool, early_hangup: Arc<AtomicBool>, waker: Arc<Waker>) -> Self {
        Self {
            is_enabled,
            waker,
            signals: None,
            early_hangup,
            sent: Arc::default(),
        }
    }

    pub(super) fn sender(&self) -> SignalSender {
        SignalSender {
            sent: Arc::clone(&self.sent),
            waker: Arc::clone(&self.waker),
        }
    }

    /// Handles SIGUSR1 and SIGUSR2 from the start, so that they never kill the process.
    pub(super) fn listen(&mut self, context: &mut Context<'_>) {
        if self.is_enabled {
            match Signals::listen(context.registry, Source::Signals.token(), &self.waker) {
                Ok(signals) => self.signals = Some(signals),
                Err(error) => context
                    .logger
                    .error(format_args!("agent: signals are not handled: {error}")),
            }
        }
    }

    /// Handles all signals from now on.
    pub(super) fn handle_all(&self, logger: &mut Logger) {
        if let Some(signals) = &self.signals
            && let Err(error) = signals.listen_to_all()
        {
            logger.error(format_args!("agent: signals are not handled: {error}"));
        }
        if self.early_hangup.load(Ordering::SeqCst) {
            self.sender().send(Signal::Hangup);
        }
    }

    /// Returns the received signals, each once.
    pub(super) fn take(&mut self) -> Vec<Signal> {
        let mut signals = mem::take(&mut *self.sent.lock());
        if let Some(received) = &mut self.signals {
            signals.extend(received.take());
        }
        signals
    }
}

/// Handles a signal. During start-up, only [`Signal::Measurements`] has an effect. During a leave or a
/// stop, any other one cuts the waits short.
pub(super) fn on_signal(
    context: &mut Context<'_>,
    signal: Signal,
    configuration: &mut Configuration,
    metrics: &mut Metrics,
) {
    if signal == Signal::Measurements {
        return metrics.dump(context);
    }
    if !matches!(context.stage(), Stage::Starting | Stage::Running) {
        context.hurry();
    }
    match context.stage() {
        Stage::Running => {}
        Stage::Leaving(_) => return context.stop(End::ABRUPT),
        Stage::Finishing { end, .. } => return context.stop(end),
        Stage::Starting | Stage::Stopping(_) => return,
    }
    context
        .logger
        .print(format_args!("==> Caught signal: {signal}"));
    let settings = configuration.settings();
    let leaves = match signal {
        Signal::Hangup => return configuration.reload(context.logger),
        Signal::Measurements => return,
        Signal::Interrupt => !settings.skip_leave_on_interrupt,
        Signal::Terminate => settings.leave_on_terminate,
    };
    let on_leave = EventKind::Members(MemberEventKind::Leave);
    let has_leave_handlers = settings
        .event_handlers
        .iter()
        .any(|it| it.is_for(on_leave, b""));
    context.limit_stop(settings.stop_timeout, has_leave_handlers);
    if !leaves {
        return context.stop(End::ABRUPT);
    }
    context
        .logger
        .print(format_args!("==> Gracefully shutting down agent..."));
    context.leave_and_stop(Asker::Part(Ticket::Signal));
}

/// Handles the result of a leave requested by a signal.
pub(super) fn on_leave_reply(context: &mut Context<'_>, reply: &Reply) {
    // A second signal replaces the leave with a stop, which is no error.
    if let Reply::Failed(error) = reply
        && *error != CommandError::Stopping
    {
        context.logger.print(format_args!("==> Error: {error}"));
        context.stop(End::ABRUPT);
    }
}
