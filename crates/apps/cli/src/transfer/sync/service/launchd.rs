//! The service as an agent of launchd, on macOS. See launchd.plist(5) and launchctl(1).

use std::env;

use super::supervisor::{self, Record};
use super::{Job, Plan, ServiceError, as_text, command, xml_text};

pub(super) const PROGRAM: &str = "launchctl";

pub(super) fn plan(job: &Job) -> Result<Plan, ServiceError> {
    let agents = env::home_dir().ok_or(ServiceError::NoHome)?.join("Library/LaunchAgents");
    let (file, record) = (agents.join(format!("{}.plist", job.name)), Record::of(job));
    let domain = domain();
    let service = format!("{domain}/{}", job.name);
    let list = property_list(job, &as_text(&record.path)?);
    Ok(Plan {
        kind: "launchd agent",
        start: vec![command(&[PROGRAM, "bootstrap", &domain, &as_text(&file)?])],
        query: Some(command(&[PROGRAM, "print", &service])),
        stop: command(&[PROGRAM, "bootout", &service]),
        log: record.log(),
        files: vec![(file, list.into_bytes()), (record.path, record.contents)],
    })
}

/// The domain of this user's graphical sessions.
fn domain() -> String {
    #[cfg(unix)]
    let user = rustix::process::getuid().as_raw();
    #[cfg(windows)]
    let user = 0;
    format!("gui/{user}")
}

fn property_list(job: &Job, record: &str) -> String {
    let (label, subcommand) = (&job.name, supervisor::COMMAND);
    let (program, record) = (xml_text(&job.program), xml_text(record));
    format!(
        r#"<?xml version="1.0" encoding="UTF-8"?>
<plist version="1.0">
<dict>
  <key>Label</key>
  <string>{label}</string>
  <key>ProgramArguments</key>
  <array>
    <string>{program}</string>
    <string>{subcommand}</string>
    <string>{record}</string>
  </array>
  <key>RunAtLoad</key>
  <true/>
  <key>KeepAlive</key>
  <dict>
    <key>Crashed</key>
    <true/>
  </dict>
</dict>
</plist>
"#
    )
}
