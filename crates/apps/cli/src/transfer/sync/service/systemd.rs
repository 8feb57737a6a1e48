//! The service as a user unit of systemd. See systemd.service(5) and systemd.syntax(7).

use std::env;
use std::path::PathBuf;

use ranch_sync::names::STATE_FOLDER;

use super::{Job, OVERRIDES, Plan, RESTART_DELAY, ServiceError, as_text, command};
use crate::error::NO_RESTART;

pub(super) const PROGRAM: &str = "systemctl";

pub(super) fn plan(job: &Job) -> Result<Plan, ServiceError> {
    let config = env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).filter(|it| it.is_absolute());
    let config = config.or_else(|| Some(env::home_dir()?.join(".config")));
    let name = format!("{}.service", job.name);
    let file = config.ok_or(ServiceError::NoHome)?.join("systemd/user").join(&name);
    Ok(Plan {
        kind: "systemd user unit",
        start: vec![
            command(&[PROGRAM, "--user", "daemon-reload"]),
            // With the path, systemd also finds the unit if only this shell has XDG_CONFIG_HOME.
            command(&[PROGRAM, "--user", "enable", "--now", &as_text(&file)?]),
        ],
        query: None,
        stop: command(&[PROGRAM, "--user", "disable", "--now", &name]),
        files: vec![(file, unit(job).into_bytes())],
        log: format!("`journalctl --user -u {}`", job.name),
    })
}

fn unit(job: &Job) -> String {
    let description = job.folder.replace('%', "%%");
    let mut variables = vec![quoted(&format!("RANCH_CONFIG_DIR={}", job.config_dir))];
    variables.extend(job.proxy.iter().map(|(name, value)| quoted(&format!("{name}={value}"))));
    let variables = variables.join(" ");
    let (overrides, restart_s) = (OVERRIDES.join(" "), RESTART_DELAY.as_secs());
    let marker = argument(&format!("{}/{STATE_FOLDER}", job.folder));
    let (program, folder) = (program(&job.program), argument(&job.folder));
    format!(
        "# Written by Ranch. The option --uninstall of its command sync removes this unit.
[Unit]
Description=Ranch keeps {description} in step
StartLimitIntervalSec=0

[Service]
Environment={variables}
UnsetEnvironment={overrides}
# Fails while the disk of the folder is not mounted.
ExecStartPre=test -d {marker}
ExecStart={program} sync --watch {folder}
Restart=on-failure
RestartSec={restart_s}
# A restart cannot help, as when a newer release has synced the folder.
RestartPreventExitStatus={NO_RESTART}
NoNewPrivileges=yes
LimitCORE=0

[Install]
WantedBy=default.target
"
    )
}

/// systemd rejects quotes and backslashes in the path of a program, and has no escape for `$`
/// there. A shell starts such a program.
fn program(path: &str) -> String {
    if path.contains(['"', '\'', '\\', '$']) {
        format!("/bin/sh -c {} sh {}", argument("exec \"$@\""), argument(path))
    } else {
        quoted(path)
    }
}

/// A word of a command line, in which systemd also expands variables.
fn argument(text: &str) -> String {
    quoted(&text.replace('$', "$$"))
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%"))
}
