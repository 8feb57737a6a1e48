//! Follows an operation on many scrolls with a progress bar, and cancels it on Ctrl-C.

use indicatif::ProgressBar;
use ranch_api::operations::OperationState;
use ranch_api::ranges::RangeReport;
use ranch_http_client::api::{PhextClient, RangeCall, RangeRequest};
use ranch_http_client::{ClientError, Effect};
use ranch_terminal::notice;
use ranch_terminal::signals::StopSignals;

use super::earlier_run::{self, Subject};
use crate::error::{CliError, CommandError, FAILURE};
use crate::output;
use crate::scrolls::operations;
use crate::scrolls::undo::Undo;

/// The exit status with which shells report Ctrl-C.
const INTERRUPTED: u8 = 130;

pub enum End {
    Done(RangeReport),
    /// The operation has stopped after the changes of the report.
    Early(RangeReport, CliError),
}

#[derive(Debug, thiserror::Error)]
enum FollowError {
    #[error("cannot handle Ctrl-C: {0}")]
    Signals(std::io::Error),
    #[error("cancelled before all scrolls were changed")]
    Cancelled,
    #[error("the operation may still be running: `ranch operations` lists and cancels it")]
    Left,
    #[error("{source}. The operation goes on: `ranch operations --wait {id}` shows its result")]
    Continues { source: Box<ClientError>, id: String },
    #[error(
        "{source}. The operation may be partly done{}: run the command again to finish it",
        if *done > 0 { format!(" ({done} or more scrolls)") } else { String::new() }
    )]
    Interrupted { source: Box<ClientError>, done: u64 },
}

impl CommandError for FollowError {
    fn exit_status(&self) -> u8 {
        if matches!(self, Self::Cancelled | Self::Left) { INTERRUPTED } else { FAILURE }
    }
}

/// A request, and its latest report.
struct Follower<'a> {
    client: &'a PhextClient,
    call: RangeCall,
    verb: &'static str,
    bar: Option<ProgressBar>,
    last: RangeReport,
    /// Taken when the operation first has to wait for another one.
    subject: Option<Subject>,
    /// The id of an earlier run of this command, for which the operation waits.
    earlier_run: Option<String>,
    undo: &'a mut Undo,
}

/// Runs an operation. If it waits for an earlier run of the command, `undo` also covers that run.
pub async fn follow(
    client: &PhextClient,
    request: RangeRequest<'_>,
    undo: &mut Undo,
) -> Result<End, CliError> {
    let mut signals = StopSignals::new().map_err(FollowError::Signals)?;
    let subject = Subject::of_request(client.phext.as_deref(), &request);
    let (verb, call, last) = (request.verb, client.range_call(request), RangeReport::default());
    let mut follower =
        Follower { client, call, verb, bar: None, last, subject, earlier_run: None, undo };
    let end = follower.run(&mut signals).await;
    if let Some(bar) = &follower.bar {
        bar.finish_and_clear();
    }
    if matches!(&end, Ok(End::Done(report) | End::Early(report, _)) if report.scrolls > 0) {
        // After Ctrl-C, the operation may have begun with the pending request.
        follower.include_earlier_run().await;
    }
    end
}

impl Follower<'_> {
    async fn run(&mut self, signals: &mut StopSignals) -> Result<End, CliError> {
        loop {
            let mut response = Box::pin(self.call.report());
            let report = tokio::select! {
                report = &mut response => report,
                () = signals.next() => {
                    notice("cancelling after this step; Ctrl-C again leaves at once");
                    return tokio::select! {
                        end = self.cancel(response) => end,
                        () = signals.next() => Err(FollowError::Left.into()),
                    };
                }
            };
            drop(response);
            if report.as_ref().is_ok_and(is_waiting) {
                self.explain_wait().await;
                continue;
            }
            self.include_earlier_run().await;
            self.last = match report {
                Ok(report) if report.done => return Ok(End::Done(report)),
                Ok(report) => report,
                Err(error) => return self.fail(error).await,
            };
            let bar = self.bar.get_or_insert_with(|| output::progress(0, self.verb));
            bar.set_length(self.last.total);
            bar.set_position(self.last.scrolls);
        }
    }

    /// Says once what the operation is waiting for.
    async fn explain_wait(&mut self) {
        let Some(subject) = self.subject.take() else { return };
        self.earlier_run = subject.find_running(self.client).await;
        notice(&match &self.earlier_run {
            Some(id) => format!("waiting for an earlier run of this command, the operation {id}"),
            None => "waiting for another operation on these scrolls; `ranch operations` lists the \
                     running ones"
                .to_owned(),
        });
    }

    /// Prints the result of the earlier run, and adds its changes to the undo.
    async fn include_earlier_run(&mut self) {
        let Some(id) = self.earlier_run.take() else { return };
        if let Some(ended) = earlier_run::ended(self.client, &id).await {
            notice(&format!("the earlier run has ended: {}", operations::summary(&ended)));
            self.undo.include(ended.report);
        } else {
            notice(&format!(
                "the result of the earlier run is unknown, so no undo below covers it; see `ranch \
                 operations --wait {id}`"
            ));
        }
    }

    /// Ends the operation. Until its id is known, that takes the pending `response`.
    async fn cancel(
        &self,
        response: impl Future<Output = Result<RangeReport, ClientError>>,
    ) -> Result<End, CliError> {
        let mut report = match self.last.id {
            Some(_) => self.last.clone(),
            None => match response.await {
                Ok(report) => report,
                Err(error) => return self.fail(error).await,
            },
        };
        // Without an id, only a further request takes a step: the operation is waiting.
        if let Some(id) = &report.id {
            report = self.client.cancel_operation(id).await?.report;
        }
        if report.done {
            return Ok(End::Done(report));
        }
        Ok(End::Early(report, FollowError::Cancelled.into()))
    }

    /// Finds out what the operation has changed before an error.
    async fn fail(&self, error: ClientError) -> Result<End, CliError> {
        let done = self.last.scrolls;
        match (&error, self.last.id.clone()) {
            (ClientError::GaveUp { .. }, Some(id)) => {
                Err(FollowError::Continues { source: Box::new(error), id }.into())
            }
            (ClientError::GaveUp { effect, .. }, None)
                if *effect == Effect::Unknown || done > 0 =>
            {
                Err(FollowError::Interrupted { source: Box::new(error), done }.into())
            }
            (_, Some(id)) => match self.client.wait_for_operation(&id).await {
                Ok(ended) if ended.state != OperationState::Running && ended.report.scrolls > 0 => {
                    Ok(End::Early(ended.report, error.into()))
                }
                _ => Err(error.into()),
            },
            (_, None) => Err(error.into()),
        }
    }
}

/// Whether an operation has not begun, because another one on its scrolls goes first.
fn is_waiting(report: &RangeReport) -> bool {
    !report.done && report.id.is_none() && report.total == 0
}
