//! `ranch step declared`: what a machine does for the declarations, with its own admin key. It uses
//! the calls of `ranch backup` and `ranch notify`.

use std::fmt;
use std::io;
use std::path::Path;

use ranch_api::admin::NotificationSettings;
use ranch_backup::Schedule;
use ranch_cli::error::CliError;
use ranch_cli::{notify, schedules};
use ranch_connection::options::AdminArgs;
use ranch_http_client::api::admin;
use ranch_proto::secret_setting::NOTIFICATIONS;
use serde::{Deserialize, Serialize};

use super::{Current, describe};

// No `Debug`, because it has secrets.
#[derive(Deserialize, Serialize)]
pub enum Request {
    /// A directory that the cluster knows by another path is reported under its name in `names`.
    Survey {
        names: Vec<String>,
    },
    Schedule {
        schedule: Schedule,
        may_create: bool,
    },
    Forget {
        name: String,
    },
    Notify(NotificationSettings),
}

#[derive(Deserialize, Serialize)]
pub enum Reply {
    Current(Current),
    /// This machine lacks the schedule's directory.
    NoDirectory,
    Done,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Survey { .. } => f.write_str("read the backup schedules and the webhook"),
            Self::Schedule { schedule, .. } => write!(f, "schedule backups to {}", schedule.name),
            Self::Forget { name } => write!(f, "end the backup schedule of {name}"),
            Self::Notify(_) => f.write_str("set the webhook"),
        }
    }
}

/// Carries out a request, and returns the reply. Both are JSON.
pub async fn serve(request: &str, args: &AdminArgs) -> Result<String, CliError> {
    // The parser's error could quote a secret.
    let malformed = |_| CliError::Input { source: io::ErrorKind::InvalidData.into() };
    let reply = match serde_json::from_str(request).map_err(malformed)? {
        Request::Survey { names } => {
            let webhook = admin::secret(&args.http()?.0, NOTIFICATIONS, false).await?.value;
            Reply::Current(Current {
                schedules: ranch_backup::describe_schedules(&schedules::api(args)?, &names).await?,
                webhook: serde_json::from_str(&webhook).ok().as_ref().map(describe),
            })
        }
        Request::Schedule { schedule, may_create: false }
            if schedule.name.starts_with('/') && !Path::new(&schedule.name).exists() =>
        {
            Reply::NoDirectory
        }
        Request::Schedule { schedule, .. } => {
            Box::pin(schedules::store_declared(args, &schedule)).await?;
            Reply::Done
        }
        Request::Forget { name } => {
            ranch_backup::forget(&schedules::api(args)?, &name).await?;
            Reply::Done
        }
        Request::Notify(settings) => {
            args.http()?.0.ask_bytes(&notify::set_call(&settings)).await?;
            Reply::Done
        }
    };
    serde_json::to_string(&reply).map_err(malformed)
}
