//! `ranch edit` opens a scroll in the user's editor, and lets the router merge it with what others
//! have changed meanwhile. A text that is not saved stays in its file.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::{env, fs, io};

use bytes::Bytes;
use clap::Args;
use ranch_connection::options::ClientArgs;
use ranch_http_client::ClientError;
use ranch_http_client::api::{PhextClient, Precondition, Reply};
use ranch_platform::text_file;
use ranch_proto::Coordinate;
use ranch_terminal::notice;
use serde_json::json;
use tokio::process::Command;

use super::scroll::{phext_client, print_response};
use super::windows_paths;
use crate::error::{CliError, CommandError};
use crate::output;

const DEFAULT_EDITOR: &str = if cfg!(windows) { "notepad" } else { "vi" };
/// Maximum characters of the name of the file.
const FILE_NAME_CHARS_MAX: usize = 60;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch edit notes/todo.md
  EDITOR='code --wait' ranch edit notes/todo.md

The editor is $VISUAL or $EDITOR. If the scroll changes while you edit it, both changes are merged.
If they conflict, nothing is written, and the error names the file with your text.")]
pub struct EditArgs {
    /// Path or coordinate of the scroll, which is created if it does not exist.
    #[arg(value_name = "PATH", value_parser = windows_paths::parse_new_scroll)]
    at: Coordinate,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, thiserror::Error)]
enum EditError {
    #[error("cannot start the editor {editor:?}: {source}; set EDITOR")]
    Start { editor: String, source: io::Error },
    #[error("the editor {editor:?} failed ({status}), so nothing was written")]
    Editor { editor: String, status: ExitStatus },
    #[error(
        "conflict: {at} has changed while you edited it, so nothing was written; edit it again to \
         merge your changes"
    )]
    Conflict { at: Coordinate },
    #[error("the text is empty, so {at} was not changed: `ranch delete` deletes a scroll")]
    Empty { at: Coordinate },
    #[error("{at} is a file ({media_type}), not a text: `ranch read` and `ranch write` copy it")]
    File { at: Coordinate, media_type: String },
    #[error("nothing was written: {0}")]
    Encoding(#[from] text_file::TextFileError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{source}. Your text is in {}", file.display())]
    Unsaved { source: Box<Self>, file: PathBuf },
}

impl CommandError for EditError {}

pub async fn run(args: EditArgs) -> Result<(), CliError> {
    let (client, at) = (phext_client(args.client)?, args.at);
    let (original, revision) = Box::pin(read_text(&client, &at)).await?.unzip();
    let original = original.unwrap_or_default();
    let dir = private_dir().map_err(CliError::file("create a directory in", &env::temp_dir()))?;
    let file = dir.path().join(file_name(&at));
    fs::write(&file, &original).map_err(CliError::file("write", &file))?;
    let outcome = run_editor(&file).await;
    let text = match fs::read(&file) {
        Ok(text) => text,
        Err(error) => {
            // The editor may have left a backup beside the file.
            let _ = dir.keep();
            return Err(CliError::file("read", &file)(error));
        }
    };
    if text == original {
        outcome?;
        let result = json!({"coordinate": at.to_string(), "revision": revision, "bytes": null});
        return output::summary(&result, &format!("{at} is unchanged"));
    }
    let saved = match outcome.and_then(|()| as_saved(&text, &original)) {
        Ok(text) => save(&client, &at, text, revision).await,
        Err(error) => Err(error),
    };
    match saved {
        Ok(response) => print_response(&at, &response),
        Err(error) if text.is_empty() => Err(error.into()),
        Err(error) => {
            let _ = dir.keep();
            Err(EditError::Unsaved { source: Box::new(error), file }.into())
        }
    }
}

/// The text and the revision of a scroll, if there is one. A large file is not downloaded.
async fn read_text(
    client: &PhextClient,
    at: &Coordinate,
) -> Result<Option<(Bytes, u64)>, EditError> {
    // An empty note is a file, too.
    let check = |media_type: Option<String>, size: u64| match media_type.filter(|_| size > 0) {
        Some(media_type) => Err(EditError::File { at: at.clone(), media_type }),
        None => Ok(()),
    };
    let opened = match client.open(&at.to_string(), None).await {
        Err(error) if error.is_not_found() => return Ok(None),
        opened => opened?,
    };
    if let (Some(found), reader) = opened {
        check(found.media_type, found.size)?;
        return Ok(Some((reader.read_to_end().await?, found.revision)));
    }
    let Some(scroll) = client.read_current(at).await? else { return Ok(None) };
    check(scroll.contents.media_type, scroll.contents.bytes.len() as u64)?;
    Ok(Some((scroll.contents.bytes, scroll.revision)))
}

fn private_dir() -> io::Result<tempfile::TempDir> {
    let mut builder = tempfile::Builder::new();
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
    builder.prefix("ranch-edit-").tempdir()
}

/// A safe file name with the same ending as the path, so that the editor recognizes the file type.
fn file_name(at: &Coordinate) -> String {
    let path = at.path().unwrap_or_default();
    let word = path.rsplit('/').next().unwrap_or_default();
    let skipped = word.chars().count().saturating_sub(FILE_NAME_CHARS_MAX);
    let is_harmless = |letter: char| letter.is_ascii_alphanumeric() || letter == '.';
    let name = word.chars().skip(skipped);
    let name: String = name.map(|letter| if is_harmless(letter) { letter } else { '-' }).collect();
    if name.is_empty() { "scroll.txt".to_owned() } else { format!("scroll-{name}") }
}

async fn run_editor(file: &Path) -> Result<(), EditError> {
    let mut given = ["VISUAL", "EDITOR"].into_iter().filter_map(env::var_os);
    let editor = given.find(|value| !value.is_empty()).unwrap_or_else(|| DEFAULT_EDITOR.into());
    let name = || editor.to_string_lossy().into_owned();
    let failed = |source| EditError::Start { editor: name(), source };
    let mut child = editor_command(&editor, file).spawn().map_err(failed)?;
    let status = loop {
        tokio::select! {
            status = child.wait() => break status.map_err(failed)?,
            // The editor receives Ctrl-C too, and decides what it means.
            Ok(()) = tokio::signal::ctrl_c() => {}
        }
    };
    if status.success() { Ok(()) } else { Err(EditError::Editor { editor: name(), status }) }
}

/// As in git, the variable is a shell command, so it can have arguments.
#[cfg(unix)]
fn editor_command(editor: &OsStr, file: &Path) -> Command {
    // The trap keeps the shell waiting for an editor that survives Ctrl-C.
    let mut script = OsString::from("trap : INT; ");
    script.push(editor);
    script.push(r#" "$@""#);
    let mut command = Command::new("sh");
    command.arg("-c").arg(script).arg("sh").arg(file);
    command
}

/// The variable is a command of cmd.exe, or the path of a program, which then needs no quotes.
#[cfg(windows)]
fn editor_command(editor: &OsStr, file: &Path) -> Command {
    let quote = if Path::new(editor).is_file() { "\"" } else { "" };
    // cmd.exe removes the outer quotes. The variable keeps a % in the path from being expanded.
    let mut script = OsString::from(format!("/D /S /C \"{quote}"));
    script.push(editor);
    script.push(format!("{quote} \"%EDITED_FILE%\"\""));
    let mut command = Command::new("cmd");
    command.raw_arg(script).env("EDITED_FILE", file);
    command
}

/// The text in UTF-8, without a byte order mark that the editor has added.
fn as_saved(text: &[u8], original: &[u8]) -> Result<Bytes, EditError> {
    if original.starts_with(text_file::UTF8_MARK) && text.starts_with(text_file::UTF8_MARK) {
        return Ok(Bytes::copy_from_slice(text));
    }
    Ok(text_file::decode_contents(text)?.into_owned().into())
}

/// Writes a text that is based on `revision`, and keeps the scroll's expiry.
async fn save(
    client: &PhextClient,
    at: &Coordinate,
    text: Bytes,
    revision: Option<u64>,
) -> Result<Reply, EditError> {
    if text.is_empty() {
        return Err(EditError::Empty { at: at.clone() });
    }
    let keep_ttl = ("keep_ttl", "true");
    let unchanged = revision.map_or(Precondition::Absent, Precondition::Revision);
    match client.write(at, text.clone(), Some(unchanged), &[keep_ttl]).await {
        Err(error) if error.is_precondition() => {}
        response => return Ok(response?),
    }
    let base = revision.unwrap_or(0).to_string();
    match client.write(at, text, None, &[("merge_base", &base), keep_ttl]).await {
        Err(error) if error.is_precondition() => Err(EditError::Conflict { at: at.clone() }),
        Err(error) => Err(error.into()),
        Ok(reply) => {
            notice(&format!("{at} has changed while you edited it; merged both changes"));
            Ok(reply)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_are_harmless_and_keep_the_extension() {
        let name = |text: &str| file_name(&Coordinate::parse(text).unwrap());
        assert_eq!(name("notes/todo.md"), "scroll-todo.md");
        assert_eq!(name("notes/$(rm x) ä\\.py"), "scroll---rm-x----.py");
        assert_eq!(name("1.1.1/1.1.1/1.1.1"), "scroll.txt");
        assert_eq!(name(&format!("{}.md", "x".repeat(250))).len(), 7 + FILE_NAME_CHARS_MAX);
    }

    #[test]
    fn a_byte_order_mark_is_kept_but_not_added() {
        assert_eq!(as_saved("\u{feff}b".as_bytes(), b"a").unwrap(), "b");
        assert_eq!(as_saved(b"\xff\xfeb\0", b"a").unwrap(), "b");
        assert_eq!(as_saved("\u{feff}b".as_bytes(), "\u{feff}a".as_bytes()).unwrap(), "\u{feff}b");
        assert!(as_saved(b"\xe4", b"a").is_err());
    }
}
