//! The service as a scheduled task of Windows, which starts when the user signs in.
//!
//! The task runs Ranch through `conhost --headless`. Otherwise it would have a window, or its
//! creation would need an administrator. Deleting a task does not end its processes, so the
//! [supervisor] ends when its record is removed.

use std::env;

use super::supervisor::{self, Record};
use super::{Job, Plan, ServiceError, as_text, command, xml_text};

pub(super) const PROGRAM: &str = "schtasks";

pub(super) fn plan(job: &Job) -> Result<Plan, ServiceError> {
    let record = Record::of(job);
    let (name, file) = (&job.name, record.path.with_extension("xml"));
    let (program, record_path) = (quoted(&job.program)?, quoted(&as_text(&record.path)?)?);
    let arguments = format!("--headless {program} {} {record_path}", supervisor::COMMAND);
    // schtasks reads only UTF-16.
    let text = format!("\u{feff}{}", definition(&job.folder, &arguments));
    let bytes = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    Ok(Plan {
        kind: "scheduled task",
        start: vec![
            command(&[PROGRAM, "/Create", "/TN", name, "/XML", &as_text(&file)?, "/F"]),
            command(&[PROGRAM, "/Run", "/TN", name]),
        ],
        query: Some(command(&[PROGRAM, "/Query", "/TN", name])),
        stop: command(&[PROGRAM, "/Delete", "/TN", name, "/F"]),
        log: record.log(),
        files: vec![(file, bytes), (record.path, record.contents)],
    })
}

/// Quotes the path of a file. The scheduler expands `%NAME%` and `$(Arg0)`, and has no escape for
/// them. For this reason, the path of the folder is in the record.
fn quoted(path: &str) -> Result<String, ServiceError> {
    let parts: Vec<_> = path.split('%').collect();
    let enclosed = parts.get(1..parts.len() - 1).unwrap_or_default();
    if enclosed.iter().any(|name| env::var_os(name).is_some()) || path.contains("$(Arg") {
        let reason = "Windows would take a part of it for a variable";
        return Err(ServiceError::Path { path: path.to_owned(), reason });
    }
    Ok(format!("\"{path}\""))
}

/// By default, a task does not run on battery power, and is ended after three days.
fn definition(folder: &str, arguments: &str) -> String {
    // A trigger for any user would need an administrator.
    let user = ["USERDOMAIN", "USERNAME"].into_iter().filter_map(|name| env::var(name).ok());
    let user = xml_text(&user.collect::<Vec<_>>().join("\\"));
    let (folder, arguments) = (xml_text(folder), xml_text(arguments));
    format!(
        r#"<?xml version="1.0" encoding="UTF-16"?>
<Task version="1.2" xmlns="http://schemas.microsoft.com/windows/2004/02/mit/task">
  <RegistrationInfo>
    <Description>Ranch keeps {folder} in step</Description>
  </RegistrationInfo>
  <Triggers>
    <LogonTrigger>
      <UserId>{user}</UserId>
    </LogonTrigger>
  </Triggers>
  <Principals>
    <Principal id="Author">
      <UserId>{user}</UserId>
      <LogonType>InteractiveToken</LogonType>
    </Principal>
  </Principals>
  <Settings>
    <MultipleInstancesPolicy>StopExisting</MultipleInstancesPolicy>
    <DisallowStartIfOnBatteries>false</DisallowStartIfOnBatteries>
    <StopIfGoingOnBatteries>false</StopIfGoingOnBatteries>
    <ExecutionTimeLimit>PT0S</ExecutionTimeLimit>
  </Settings>
  <Actions Context="Author">
    <Exec>
      <Command>%SystemRoot%\System32\conhost.exe</Command>
      <Arguments>{arguments}</Arguments>
    </Exec>
  </Actions>
</Task>
"#
    )
}
