//! Background tasks, and the supervisor that runs them.
//!
//! A task says what one run does. The supervisor repeats it, logs its errors, and records the last
//! run and the last error for `ranch status --tasks`.

pub(crate) mod all;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use ranch_platform::ticker;
use ranch_proto::schema::TaskStatus;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval};

use crate::error::NodeError;

/// Work that a node repeats until it stops.
pub(crate) trait Task: Send + 'static {
    fn run(&mut self) -> impl Future<Output = Outcome> + Send;

    /// Waits until the next run is due. The first tick comes at once.
    fn wait(&mut self, ticker: &mut Interval) -> impl Future<Output = ()> + Send {
        async {
            ticker.tick().await;
        }
    }
}

/// A function is a task without state.
impl<F, R> Task for F
where
    F: FnMut() -> R + Send + 'static,
    R: Future<Output = Outcome> + Send,
{
    fn run(&mut self) -> impl Future<Output = Outcome> + Send {
        self()
    }
}

pub(crate) type Outcome = Result<(), TaskError>;

/// Why a run has not done all of its work.
#[derive(Debug)]
pub(crate) enum TaskError {
    /// Usual during elections and on busy nodes. A later run does the work.
    Deferred(String),
    /// Needs attention if it lasts, so it is logged as a warning.
    Failed(String),
    /// The node must stop.
    Fatal(NodeError),
}

#[derive(Default)]
struct Record {
    runs: u64,
    /// When the latest run began.
    began: Option<Instant>,
    is_running: bool,
    error: Option<(String, Instant)>,
}

/// What the tasks of a node have done, by their names.
#[derive(Default)]
pub(crate) struct TaskRecords(Mutex<BTreeMap<&'static str, Record>>);

impl TaskRecords {
    pub(crate) fn statuses(&self) -> Vec<TaskStatus> {
        let age_ms = |at: Instant| at.elapsed().as_millis() as u64;
        let status = |(name, record): (&&str, &Record)| TaskStatus {
            name: (*name).to_owned(),
            runs: record.runs,
            running: record.is_running,
            run_age_ms: record.began.map(age_ms),
            error: record.error.as_ref().map(|(error, _)| error.clone()),
            error_age_ms: record.error.as_ref().map(|(_, at)| age_ms(*at)),
        };
        self.0.lock().iter().map(status).collect()
    }

    fn update(&self, name: &'static str, change: impl FnOnce(&mut Record)) {
        change(self.0.lock().entry(name).or_default());
    }
}

/// Runs tasks until it is dropped.
pub(crate) struct Supervisor {
    tasks: JoinSet<()>,
    records: Arc<TaskRecords>,
    faults: mpsc::Sender<NodeError>,
}

impl Supervisor {
    pub(crate) fn new(records: Arc<TaskRecords>, faults: mpsc::Sender<NodeError>) -> Self {
        Self { tasks: JoinSet::new(), records, faults }
    }

    /// Runs `task` at an interval, unless it has its own [`Task::wait`].
    pub(crate) fn spawn(&mut self, name: &'static str, interval: Duration, mut task: impl Task) {
        let (records, faults) = (Arc::clone(&self.records), self.faults.clone());
        records.update(name, |_| {});
        let repeating = async move {
            let (mut ticker, mut last_error) = (ticker(interval), None);
            loop {
                task.wait(&mut ticker).await;
                records.update(name, |it| (it.began, it.is_running) = (Some(Instant::now()), true));
                let error = match task.run().await {
                    Ok(()) => None,
                    Err(error) => Some(report(name, error, last_error.as_deref(), &faults).await),
                };
                records.update(name, |record| {
                    (record.runs, record.is_running) = (record.runs + 1, false);
                    if let Some(error) = &error {
                        record.error = Some((error.clone(), Instant::now()));
                    }
                });
                last_error = error;
            }
        };
        // Boxed, so that tokio's task code is compiled once, not for each kind of task.
        self.tasks.spawn(repeating.boxed());
    }

    /// Runs a function of `shared` at an interval.
    pub(crate) fn repeat<T: Send + Sync + 'static, R: Future<Output = Outcome> + Send>(
        &mut self,
        name: &'static str,
        interval: Duration,
        shared: &Arc<T>,
        run: impl Fn(Arc<T>) -> R + Send + 'static,
    ) {
        let shared = Arc::clone(shared);
        self.spawn(name, interval, move || run(Arc::clone(&shared)));
    }

    /// Returns when a task has panicked. No task ends by itself.
    pub(crate) async fn panicked(&mut self) {
        self.tasks.join_next().await;
    }
}

/// Logs an error unless the previous run had the same one, and returns its message. After a fatal
/// error, it stops the node and never returns.
async fn report(
    task: &str,
    error: TaskError,
    previous: Option<&str>,
    faults: &mpsc::Sender<NodeError>,
) -> String {
    match error {
        TaskError::Deferred(message) => {
            tracing::debug!(task, "{message}");
            message
        }
        TaskError::Failed(message) => {
            if previous != Some(&message) {
                tracing::warn!(task, "{message}");
            }
            message
        }
        TaskError::Fatal(fault) => {
            // If the queue is full, another fault is already stopping the node.
            let _ = faults.try_send(fault);
            std::future::pending().await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn keeps_the_last_error_and_stops_after_a_fatal_one() {
        let (records, (faults, mut reported)) = (Arc::default(), mpsc::channel(1));
        let mut supervisor = Supervisor::new(Arc::clone(&records), faults);
        let failed = TaskError::Failed("no space".to_owned());
        let fatal = TaskError::Fatal(NodeError::RolledBack);
        let mut outcomes = [Err(failed), Ok(()), Err(fatal)].into_iter();
        let task = move || std::future::ready(outcomes.next().unwrap());
        supervisor.spawn("flush", Duration::from_secs(1), task);
        assert_eq!(records.statuses()[0].run_age_ms, None);

        assert!(matches!(reported.recv().await, Some(NodeError::RolledBack)));
        tokio::time::sleep(Duration::from_mins(1)).await;
        let status = records.statuses().remove(0);
        assert_eq!((status.runs, status.error.as_deref()), (2, Some("no space")));
        assert!(status.error_age_ms > status.run_age_ms);
    }
}
