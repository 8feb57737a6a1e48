//! The contents for `ranch write` and `ranch append`: an argument, or standard input.

use std::io::{self, Read as _, Seek as _, Write as _};

use bytes::Bytes;
use ranch_connection::options::{ClientArgs, LocalArgs};
use ranch_http_client::api::{Source, Transfers};
use ranch_proto::Coordinate;

use super::phext_client;
use crate::account::secrets;
use crate::account::secrets::SecretError;
use crate::error::CliError;
use crate::process::platform;
use crate::transfer::payload::{IN_MEMORY_BYTES_MAX, temporary_file_error};

/// The argument, or else standard input. The user has chosen an argument, but may not know what is
/// in a file or in the output of a program, so only the input is searched for secrets.
pub async fn read(
    argument: Option<String>,
    at: &Coordinate,
    client: &ClientArgs,
    allows_secrets: bool,
) -> Result<Source, CliError> {
    if let Some(text) = argument.filter(|text| text != "-") {
        return Ok(Bytes::from(text).into());
    }
    let input = standard_input(client).await?;
    if !allows_secrets {
        let secrets = secrets::known(&[client.key.as_ref()], &LocalArgs::default());
        let name = platform::is_input_a_file().then(|| at.name());
        if let Some(finding) = secrets::find(&secrets, name.as_deref(), &input).map_err(error)? {
            return Err(SecretError { name: "standard input".to_owned(), finding }.into());
        }
    }
    Ok(input)
}

pub fn error(source: io::Error) -> CliError {
    CliError::Input { source }
}

/// An upload reads its contents twice, so large input from a pipe goes to a temporary file.
async fn standard_input(client: &ClientArgs) -> Result<Source, CliError> {
    if platform::is_input_a_file() {
        let file = platform::input_file().and_then(Source::file).map_err(error)?;
        // Files like those in /proc report a wrong size, which is never large.
        if file.size() > IN_MEMORY_BYTES_MAX {
            return Ok(file);
        }
    }
    let mut start = Vec::new();
    io::stdin().take(IN_MEMORY_BYTES_MAX + 1).read_to_end(&mut start).map_err(error)?;
    if start.len() as u64 <= IN_MEMORY_BYTES_MAX {
        return Ok(Bytes::from(start).into());
    }
    // Endless input must not fill the disk. One byte over the limit makes the upload fail.
    let limit = Transfers::new(&phext_client(client.clone())?).await?.size_max();
    let copy = || {
        let mut file = tempfile::tempfile()?;
        file.write_all(&start)?;
        io::copy(&mut io::stdin().take(limit.saturating_sub(IN_MEMORY_BYTES_MAX)), &mut file)?;
        file.rewind()?;
        Source::file(file)
    };
    copy().map_err(temporary_file_error)
}
