//! Supervises processes: restarts those that exit, with growing pauses, and stops all in order.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use ranch_platform::backoff::doubled;
use rustix::process::Signal;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use super::child::{ChildSpec, LOG_CHECK_INTERVAL, RunningChild};
use super::control::ControlResponse;
use crate::server::process::NODE_REMOVED;

/// A process that has run for this long is healthy, and earlier failures are forgotten.
const HEALTHY_AFTER: Duration = Duration::from_mins(1);
/// The first and the longest pause before a restart. The pause doubles after each failure.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Maximum failures in a row, after which a process is not restarted.
const FAILURES_MAX: u32 = 20;
/// Maximum wait for a new router to begin serving when it replaces the old one.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(20);

/// An event of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// It exited and will be restarted.
    Restarting {
        name: String,
        /// Its last error or exit status.
        reason: String,
        /// Pause before the restart.
        pause: Duration,
    },
    /// It exited and will not be restarted.
    Failed {
        name: String,
        /// Its last error or exit status.
        reason: String,
        log: PathBuf,
    },
    /// It is a node that was removed from the ranch, so it will not be restarted.
    Left { name: String },
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Restarting { name, reason, pause } => {
                let seconds = pause.as_secs_f64();
                write!(f, "{name} exited ({reason}): restarting it in {seconds:.1} s")
            }
            Self::Failed { name, reason, log } => write!(
                f,
                "{name} failed {FAILURES_MAX} times in a row ({reason}) and is not restarted any \
                 more: see {}, solve the problem, and run `ranch up` again",
                log.display()
            ),
            Self::Left { name } => write!(
                f,
                "{name} has left the ranch and is not restarted: remove it from ranch.toml, and \
                 delete its data directory"
            ),
        }
    }
}

/// Requested state of the processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DesiredState {
    /// Run, but do not restart after a failure.
    Start,
    Run,
    Stop,
    Kill,
}

/// States in which a process does not run.
const STOPPED: [DesiredState; 2] = [DesiredState::Stop, DesiredState::Kill];

/// All processes, in the order of their start.
pub struct Supervisor {
    processes: Vec<SupervisedProcess>,
}

struct SupervisedProcess {
    name: String,
    restarts: mpsc::Sender<Restart>,
    desired: watch::Sender<DesiredState>,
    task: JoinHandle<()>,
}

impl Supervisor {
    /// Starts all processes. Until [`Supervisor::enable_restarts`] is called, a process that
    /// exits with an error is not restarted. The events end when no process is left.
    pub fn start(specs: Vec<ChildSpec>) -> (Self, mpsc::Receiver<Event>) {
        let (sender, events) = mpsc::channel(64);
        let start = |spec: ChildSpec| {
            let (desired, desired_states) = watch::channel(DesiredState::Start);
            let (restarts, wanted) = mpsc::channel(1);
            let (name, events) = (spec.name.clone(), sender.clone());
            let monitor = Monitor { spec, desired_states, restarts: wanted, events, failures: 0 };
            SupervisedProcess { name, restarts, desired, task: tokio::spawn(monitor.run()) }
        };
        (Self { processes: specs.into_iter().map(start).collect() }, events)
    }

    /// Names of the processes, in the order of their start.
    pub fn names(&self) -> Vec<String> {
        self.processes.iter().map(|process| process.name.clone()).collect()
    }

    /// Restarts a process with another binary. The response does not mean that the new process is
    /// healthy.
    pub async fn restart(&self, name: &str, program: PathBuf) -> ControlResponse {
        let process = self.processes.iter().find(|process| process.name == name);
        let Some(process) = process.filter(|process| !process.task.is_finished()) else {
            return ControlResponse::Refused(format!("there is no process {name}"));
        };
        let (reply, response) = oneshot::channel();
        if process.restarts.try_send(Restart { program, reply }).is_err() {
            return ControlResponse::Refused(format!("{name} is already being restarted"));
        }
        response.await.unwrap_or_else(|_| ControlResponse::Refused(format!("{name} has ended")))
    }

    /// From now on, every process that exits is restarted.
    pub fn enable_restarts(&self) {
        self.desired(DesiredState::Run);
    }

    /// Stops the router, which was started last, and then the nodes in the order of their start.
    /// The future may be dropped at any time.
    pub async fn stop(&mut self) {
        while let Some(process) = self.processes.last_mut() {
            process.stop().await;
            self.processes.pop();
            // The router has stopped; the others follow from first to last.
            if !self.processes.is_empty() {
                break;
            }
        }
        while let Some(process) = self.processes.first_mut() {
            process.stop().await;
            self.processes.remove(0);
        }
    }

    /// Kills all remaining processes.
    pub async fn kill(&mut self) {
        self.desired(DesiredState::Kill);
        for process in &mut self.processes {
            // If the task panicked, it has dropped its process, which kills it.
            let _ = (&mut process.task).await;
        }
    }

    fn desired(&self, desired: DesiredState) {
        for process in &self.processes {
            process.desired.send_replace(desired);
        }
    }
}

impl SupervisedProcess {
    async fn stop(&mut self) {
        self.desired.send_replace(DesiredState::Stop);
        // If the task panicked, it has dropped its process, which kills it.
        let _ = (&mut self.task).await;
    }
}

/// A request to restart a process.
struct Restart {
    program: PathBuf,
    reply: oneshot::Sender<ControlResponse>,
}

/// Why a process has ended.
enum End {
    /// The process exited by itself, for this reason. The flag says whether it may be restarted
    /// even while `ranch up` is still starting.
    Exited(String, bool),
    /// It is a node that was removed from its ranch.
    Left,
    Requested,
}

/// The task that supervises one process.
struct Monitor {
    spec: ChildSpec,
    restarts: mpsc::Receiver<Restart>,
    desired_states: watch::Receiver<DesiredState>,
    events: mpsc::Sender<Event>,
    /// Number of failures since it was last healthy.
    failures: u32,
}

impl Monitor {
    async fn run(mut self) {
        loop {
            let started = Instant::now();
            let end = match self.spec.start() {
                Ok(child) => self.monitor(child).await,
                Err(error) => End::Exited(format!("cannot start it: {error}"), false),
            };
            let (reason, may_return) = match end {
                End::Exited(reason, may_return) => (reason, may_return),
                End::Left => {
                    self.report(Event::Left { name: self.spec.name.clone() });
                    return;
                }
                End::Requested => return,
            };
            self.failures = if started.elapsed() >= HEALTHY_AFTER { 1 } else { self.failures + 1 };
            let first_failure = !may_return && *self.desired_states.borrow() == DesiredState::Start;
            if first_failure || self.failures >= FAILURES_MAX {
                let (name, log) = (self.spec.name.clone(), self.spec.log.clone());
                self.report(Event::Failed { name, reason, log });
                return;
            }
            let pause = pause(self.failures);
            let name = self.spec.name.clone();
            self.report(Event::Restarting { name, reason, pause });
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = wait_for_state(&mut self.desired_states, &STOPPED) => return,
                Some(restart) = self.restarts.recv() => {
                    self.spec.program = restart.program;
                    self.failures = 0;
                    let _ = restart.reply.send(ControlResponse::Done);
                }
            }
        }
    }

    /// Waits until the process ends, and replaces it on request.
    async fn monitor(&mut self, mut child: RunningChild) -> End {
        loop {
            tokio::select! {
                wait = child.wait() => return match wait {
                    Ok(status) if status.code() == Some(NODE_REMOVED.into()) => End::Left,
                    Ok(status) => End::Exited(child.exit_reason(status), was_killed(status)),
                    Err(error) => End::Exited(error.to_string(), false),
                },
                () = wait_for_state(&mut self.desired_states, &STOPPED) => {
                    let desired = *self.desired_states.borrow();
                    self.end(desired, child).await;
                    return End::Requested;
                }
                Some(Restart { program, reply }) = self.restarts.recv() => {
                    self.failures = 0;
                    let (next, response) = self.replace(program, child).await;
                    let _ = reply.send(response);
                    match next {
                        Ok(next) => child = next,
                        Err(error) => {
                            return End::Exited(format!("cannot start it: {error}"), true);
                        }
                    }
                }
                // The error is ignored: if the rotation fails, the log just keeps growing.
                () = tokio::time::sleep(LOG_CHECK_INTERVAL) => drop(child.rotate_log()),
            }
        }
    }

    /// Ends the process as requested. A request to kill it may follow.
    async fn end(&mut self, desired: DesiredState, mut child: RunningChild) {
        if desired == DesiredState::Stop {
            tokio::select! {
                () = child.stop(Signal::TERM) => return,
                () = wait_for_state(&mut self.desired_states, &[DesiredState::Kill]) => {}
            }
        }
        child.kill().await;
    }

    /// Replaces a process by one with another binary. A new router serves before the old one is
    /// stopped. An old node is stopped before the new one starts, because both would use the same
    /// data.
    async fn replace(
        &mut self,
        program: PathBuf,
        mut before: RunningChild,
    ) -> (io::Result<RunningChild>, ControlResponse) {
        let mut spec = ChildSpec { program, ..self.spec.clone() };
        if spec.listener.is_none() {
            before.stop(Signal::TERM).await;
            return match spec.start() {
                Ok(child) => {
                    self.spec = spec;
                    (Ok(child), ControlResponse::Done)
                }
                Err(error) => {
                    let program = spec.program.display();
                    let response =
                        ControlResponse::Refused(format!("cannot start {program}: {error}"));
                    (self.spec.start(), response)
                }
            };
        }
        spec.args.push("--relieve".to_owned());
        let new_router = async {
            let mut child = spec.start()?;
            child.wait_until_serving().await?;
            Ok::<_, io::Error>(child)
        };
        match tokio::time::timeout(TAKEOVER_TIMEOUT, new_router).await {
            Ok(Ok(child)) => {
                // After SIGTERM, it would tell balancers that the shared port is about to close.
                before.stop(Signal::INT).await;
                self.spec.program = spec.program;
                (Ok(child), ControlResponse::Done)
            }
            failed => {
                let why = match failed {
                    Ok(Err(error)) => error.to_string(),
                    _ => format!("it was not ready within {} s", TAKEOVER_TIMEOUT.as_secs()),
                };
                let why = format!(
                    "the old router keeps running, because the new one failed: {why}; see its log"
                );
                (Ok(before), ControlResponse::Refused(why))
            }
        }
    }

    fn report(&self, event: Event) {
        // The receiver is gone while everything is being stopped.
        let _ = self.events.try_send(event);
    }
}

async fn wait_for_state(
    desired_states: &mut watch::Receiver<DesiredState>,
    any_of: &[DesiredState],
) {
    // If the supervisor was dropped, the process must end.
    let _ = desired_states.wait_for(|desired| any_of.contains(desired)).await;
}

fn was_killed(status: ExitStatus) -> bool {
    status.code().is_none()
}

fn pause(failures: u32) -> Duration {
    doubled(PAUSE_MIN, failures.saturating_sub(1), PAUSE_MAX)
}

#[cfg(test)]
mod tests;
