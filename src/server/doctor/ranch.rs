//! Reports the problems, warnings and notes of `ranch status`, and copies that share a disk.

use ranch_api::admin::{self, Node, Severity};
use ranch_cli::error::CliError;
use ranch_cli::{client_check, ineffective};
use ranch_connection::key_file;
use ranch_connection::local::{ADMIN_KEY_FILE, LocalConfig};
use ranch_connection::options::AdminArgs;
use ranch_http_client::{Call, ClientError, Http};
use serde::Deserialize;

use super::finding::Finding;
use crate::server::copies;

const CHECK: &str = "ranch";

/// The part of the response that lists problems.
#[derive(Debug, Default, Deserialize)]
struct RanchReport {
    #[serde(default)]
    checks: Vec<admin::Finding>,
    #[serde(default)]
    notes: Vec<String>,
    #[serde(default)]
    nodes: Vec<Node>,
}

/// Asks a router for the problems of the ranch.
pub async fn ask(args: &AdminArgs, local: &LocalConfig) -> Vec<Finding> {
    let report = report(args, local).await;
    let members = report.as_ref().ok().and_then(Option::as_ref).map_or(&[][..], |it| &it.nodes);
    let risk = copies::risk(local, members);
    let mut findings = match report {
        Ok(Some(mut report)) => {
            report.notes.extend(ineffective::pending_settings(local, &report.nodes));
            judge(&report)
        }
        Ok(None) => {
            let says = "not checked: there is no admin key";
            let remedy = "pass it with --admin-key or RANCH_ADMIN_KEY, or run `ranch doctor` as a \
                          user that can read admin.key";
            vec![Finding::warning(CHECK, says, remedy)]
        }
        Err(error) => vec![request_failed(&error)],
    };
    findings.extend(risk.map(|risk| Finding::warning("copies", risk, copies::REMEDY)));
    findings
}

/// All findings for a machine that has no server, and is logged in to a ranch.
pub async fn ask_as_client(args: &AdminArgs) -> Option<Vec<Finding>> {
    let checked = if let Some(http) = client_check::tenant_client(args) {
        let tenant = client_check::served_tenant(&http.without_retries()).await;
        let says = |tenant| format!("{} is serving the tenant {tenant}", http.base());
        tenant.map(|tenant| vec![Finding::ok(CHECK, says(tenant))])
    } else if client_check::is_client_machine(args) && args.key.admin_key.is_none() {
        read_report(&args.http().ok()?.0).await.map(|report| judge(&report))
    } else {
        return None;
    };
    let remedy = "check the network and the address, or log in again";
    let mut findings =
        checked.unwrap_or_else(|error| vec![Finding::problem(CHECK, error.to_string(), remedy)]);
    findings.insert(
        0,
        Finding::ok("config", "this machine is a client; --config checks it as a server"),
    );
    Some(findings)
}

fn judge(report: &RanchReport) -> Vec<Finding> {
    if report.checks.is_empty() && report.notes.is_empty() {
        return vec![Finding::ok(CHECK, "it reports no problems")];
    }
    let remedy = "see `ranch status` and docs/how-to/troubleshooting.md";
    let checks = report.checks.iter().map(|it| match it.severity {
        Severity::Problem => Finding::problem(CHECK, &it.message, it.remedy.as_str()),
        Severity::Warning => Finding::warning(CHECK, &it.message, it.remedy.as_str()),
    });
    let notes = report.notes.iter().map(|says| Finding::warning(CHECK, says, remedy));
    checks.chain(notes).collect()
}

/// Finding for a failed request.
fn request_failed(error: &CliError) -> Finding {
    let says = format!("not checked: {error}");
    match error {
        // A router need not run on this machine.
        CliError::Client(ClientError::Unreachable { .. }) => {
            let remedy = "start a router with `systemctl start ranch-router`, or pass the address \
                          of another one with --url";
            Finding::warning(CHECK, says, remedy)
        }
        _ => Finding::problem(CHECK, says, "check that --url and --admin-key belong to this ranch"),
    }
}

async fn report(args: &AdminArgs, local: &LocalConfig) -> Result<Option<RanchReport>, CliError> {
    // The current context may be that of another ranch than this machine's.
    let http = if args.url.context_name().is_some() {
        args.http()?.0
    } else {
        // An unreadable file is reported by a separate check.
        let stored = || key_file::read(&local.root.join(ADMIN_KEY_FILE)).unwrap_or(None);
        let Some(key) = args.key.admin_key.clone().or_else(stored) else { return Ok(None) };
        args.url.or_local(local).http(Some(&key))?
    };
    Ok(Some(read_report(&http).await?))
}

async fn read_report(http: &Http) -> Result<RanchReport, ClientError> {
    let call =
        Call::get(ranch_http_client::api::admin::BRIEF_CLUSTER, "reading the state of the ranch");
    http.without_retries().ask_json(&call).await
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    #[test]
    fn problems_are_problems_and_notes_are_warnings() {
        assert_eq!(judge(&RanchReport::default())[0].level, Level::Ok);
        let report = RanchReport {
            checks: vec![admin::Check::NO_LEADER.finding("shard 2 has no leader".to_owned())],
            notes: vec!["node 3 came back".to_owned()],
            ..RanchReport::default()
        };
        let levels: Vec<_> = judge(&report).iter().map(|finding| finding.level).collect();
        assert_eq!(levels, [Level::Problem, Level::Warning]);
        let checks = vec![admin::Check::SINGLE_COPY.finding("one copy".to_owned())];
        assert_eq!(
            judge(&RanchReport { checks, ..RanchReport::default() })[0].level,
            Level::Warning
        );
    }

    #[test]
    fn a_missing_router_is_only_a_warning() {
        let client = |error: ClientError| request_failed(&CliError::from(error)).level;
        let (url, reason) = ("http://h:1".to_owned(), "refused".to_owned());
        assert_eq!(client(ClientError::Unreachable { url, reason }), Level::Warning);
        assert_eq!(client(ClientError::NoKey), Level::Problem);
    }
}
