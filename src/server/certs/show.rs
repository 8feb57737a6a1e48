//! Output of `ranch certs`: the list of certificates, and which files to copy to which machine.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use ranch_cli::error::CliError;
use ranch_cli::output;
use ranch_config::Config;
use ranch_net::tls::{CA_STEM, CertFiles, CertificateId, EXPIRY_NEAR, certificates, now_s};
use ranch_terminal::{notice, text};
use serde::Serialize;
use serde_json::json;
use time::OffsetDateTime;

use super::subject::Subject;

const DAY_S: u64 = 86_400;

/// One certificate, as `--json` prints it.
#[derive(Debug, Default, Serialize)]
struct CertRow {
    file: String,
    /// Empty if the file cannot be read.
    id: String,
    /// Identity in the certificate, or name of the CA.
    #[serde(rename = "for")]
    whose: String,
    names: Vec<String>,
    expires: String,
    days_left: i64,
    problems: Vec<String>,
}

/// Prints the certificates of the directory and their problems.
pub fn run(config: &Config, certs: &CertFiles) -> Result<(), CliError> {
    let mut lines = ca_rows(certs);
    lines.extend(
        Subject::all_known(config, certs)
            .iter()
            .flat_map(|subject| subject_rows(config, certs, subject)),
    );
    let head = ["FILE", "FOR", "EXPIRES", "DAYS LEFT", "ID", "NAMES"];
    let rows = lines.iter().map(|line| {
        let days = line.days_left.to_string();
        let (file, whose) = (line.file.clone(), line.whose.clone());
        vec![file, whose, line.expires.clone(), days, line.id.clone(), line.names.join(" ")]
    });
    let mut text = text::headed_table(&head, rows);
    for (line, problem) in
        lines.iter().flat_map(|line| line.problems.iter().map(move |p| (line, p)))
    {
        // Writing to a String cannot fail, here and below.
        let _ = write!(text, "\n{}: {problem}", line.file);
    }
    output::report(&lines, &text)
}

/// Prints the CA's certificate. A container has no other program that could.
pub fn ca(config: &Config) -> Result<(), CliError> {
    let dir = config.automatic_https_dir().or(config.tls.dir.as_deref());
    let path = CertFiles::new(dir.unwrap_or(Path::new(super::DIR))).cert(CA_STEM);
    let pem = fs::read_to_string(&path).map_err(CliError::file("read", &path))?;
    output::report(&json!({"ca": pem}), pem.trim_end())
}

fn ca_rows(certs: &CertFiles) -> Vec<CertRow> {
    let path = certs.cert(CA_STEM);
    read(&path, |name| name.common_name.clone().unwrap_or_else(|| name.subject.clone()))
}

fn subject_rows(config: &Config, certs: &CertFiles, subject: &Subject) -> Vec<CertRow> {
    let path = certs.cert(subject.stem());
    let mut lines = read(&path, ranch_net::tls::Certificate::owner);
    let expected = subject.identity(config).to_string();
    if let Some(line) = lines.first_mut().filter(|line| !line.expires.is_empty()) {
        if line.whose != expected {
            line.problems.push(format!("it should be for {expected}, according to ranch.toml"));
        }
        line.problems.extend(key_problem(&certs.key(subject.stem())));
    }
    lines
}

fn key_problem(key: &Path) -> Option<String> {
    match fs::metadata(key) {
        Err(error) => Some(format!("cannot read its key {}: {error}", key.display())),
        Ok(about) if about.permissions().mode() & 0o077 != 0 => {
            Some(format!("other users can read {}: run `chmod 600` on it", key.display()))
        }
        Ok(_) => None,
    }
}

/// Lists the certificates of a file. If it cannot be read, one line describes the problem.
fn read(path: &Path, whose: impl Fn(&ranch_net::tls::Certificate) -> String) -> Vec<CertRow> {
    let file = path.display().to_string();
    let fault = |problem: String| CertRow {
        file: file.clone(),
        whose: "-".to_owned(),
        problems: vec![problem],
        ..CertRow::default()
    };
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(error) => return vec![fault(error.to_string())],
    };
    let all = match certificates(path, &text) {
        Ok(all) => all,
        Err(error) => return vec![fault(error.to_string())],
    };
    let lines = all.iter().map(|certificate| {
        let left_s = certificate.not_after_s.cast_signed() - now_s().cast_signed();
        let time = certificate.check_validity(path).err().map(|error| error.to_string());
        let near = left_s < EXPIRY_NEAR.as_secs().cast_signed();
        let near = near.then(|| "it expires soon: run `ranch certs rotate`".to_owned());
        CertRow {
            file: file.clone(),
            id: certificate.id.to_string(),
            whose: whose(certificate),
            names: certificate.names.clone(),
            expires: date(certificate.not_after_s),
            days_left: left_s.div_euclid(DAY_S.cast_signed()),
            problems: time.or(near).into_iter().collect(),
        }
    });
    lines.collect()
}

fn date(unix_s: u64) -> String {
    let date = OffsetDateTime::from_unix_timestamp(unix_s.cast_signed());
    date.map_or_else(|_| "?".to_owned(), |time| time.date().to_string())
}

/// Prints which new files go to which machine, and the ids of the certificates that they replace.
pub fn issued(
    config: &Config,
    certs: &CertFiles,
    subjects: &[Subject],
    replaced: &[(&str, CertificateId)],
) -> Result<(), CliError> {
    let dir = certs.dir().display();
    let (mut text, mut issued) = (String::new(), Vec::new());
    if subjects.is_empty() {
        let _ = writeln!(text, "{dir} already contains all certificates.");
    }
    for subject in subjects {
        let (stem, whose) = (subject.stem(), subject.identity(config));
        let to = match subject {
            Subject::Node(node) if node.addr.is_empty() => format!(
                "to the machine of {stem}; to join the ranch, run there:\n    ranch node join \
                 HOST:PORT --token … --addr ITS-HOST:PORT --name {stem} --tls-dir DIR"
            ),
            Subject::Node(node) => format!("to the machine of {stem} ({})", node.addr),
            Subject::Router => "to the machines of routers".to_owned(),
        };
        let _ = writeln!(text, "{whose}\n  copy ca.crt {stem}.crt {stem}.key of {dir} {to}");
        let files = ["ca.crt".to_owned(), format!("{stem}.crt"), format!("{stem}.key")];
        issued.push(json!({"name": stem, "for": whose.to_string(), "files": files}));
    }
    if !replaced.is_empty() {
        text.push_str(
            "\nThe old certificates remain valid until they expire. To revoke them once the new \
             files are in place:\n",
        );
    }
    for (name, id) in replaced {
        let _ = writeln!(text, "  ranch certs revoke {id}   # {name}");
    }
    let replaced: Vec<_> =
        replaced.iter().map(|(name, id)| json!({"name": name, "id": id.to_string()})).collect();
    output::report(
        &json!({"dir": dir.to_string(), "issued": issued, "replaced": replaced}),
        &text,
    )?;
    if config.tls.dir.is_none() {
        output::advice(&format!(
            "In [tls] of ranch.toml, set `dir` to the directory of these files on each machine, \
             such as \"{dir}\"."
        ));
    }
    if !subjects.is_empty() {
        output::advice("Running processes load new files within seconds.");
    }
    Ok(())
}

pub fn warn_of_ca_key(certs: &CertFiles) {
    notice(&format!(
        "{}/ca.key can issue certificates: keep it with your passwords, where no machine of the \
         ranch can read it.",
        certs.dir().display()
    ));
}

/// Reports a new CA, and names the next steps.
pub fn after_new_ca(certs: &CertFiles) -> Result<(), CliError> {
    let dir = certs.dir().display();
    let text = format!(
        "{dir}/ca.crt contains the new CA and the old one; {dir}/ca.key is the key of the new one."
    );
    output::report(&json!({"dir": dir.to_string(), "trusted": ca_rows(certs)}), &text)?;
    output::advice(
        "1. Copy ca.crt to all machines, and wait some seconds.\n\
         2. Run `ranch certs rotate`, and copy the files to the machines as printed.\n\
         3. Run `ranch certs rotate --drop-old-ca`, and copy ca.crt to all machines.",
    );
    Ok(())
}

/// Reports that older CAs were removed, and names the next step.
pub fn after_drop(certs: &CertFiles) -> Result<(), CliError> {
    let dir = certs.dir().display();
    let text = format!("{dir}/ca.crt contains only the newest CA.");
    output::report(&json!({"dir": dir.to_string(), "trusted": ca_rows(certs)}), &text)?;
    output::advice("Copy it to all machines.");
    Ok(())
}
