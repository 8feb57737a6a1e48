//! Restarts processes on machines that already have the new binary.

use ranch_cli::restart::{self, RestartError};

use super::binary::Binary;
use crate::server::up::control::{ControlClient, ControlRequest, ControlResponse};

/// How processes are restarted.
pub enum Restarter {
    /// By the `ranch up` that runs them.
    RanchUp(ControlClient),
    /// By a shell command.
    Command(String),
}

impl Restarter {
    /// Names of the processes that can be restarted; `None` if any can.
    pub async fn names(&mut self) -> Result<Option<Vec<String>>, RestartError> {
        let Self::RanchUp(client) = self else { return Ok(None) };
        let failed = |reason| RestartError::NotRestarted { name: "`ranch up`".to_owned(), reason };
        match client.send(&ControlRequest::List).await {
            Ok(ControlResponse::Names(names)) => Ok(Some(names)),
            Ok(ControlResponse::Refused(reason)) => Err(failed(reason)),
            Ok(other) => Err(failed(format!("it answered {other:?}"))),
            Err(error) => Err(failed(error.to_string())),
        }
    }

    pub async fn restart(&mut self, name: &str, binary: &Binary) -> Result<(), RestartError> {
        let client = match self {
            Self::RanchUp(client) => client,
            Self::Command(command) => return restart::run_command(command, name).await,
        };
        let request =
            ControlRequest::Restart { name: name.to_owned(), program: binary.path.clone() };
        let reason = match client.send(&request).await {
            Ok(ControlResponse::Done) => return Ok(()),
            Ok(ControlResponse::Refused(reason)) => reason,
            Ok(ControlResponse::Names(_)) => "unexpected response of `ranch up`".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(RestartError::NotRestarted { name: name.to_owned(), reason })
    }
}
