//! Control socket of a running `ranch up`, through which `ranch upgrade` restarts its processes
//! with another binary. It is in the data directory and accessible only to its owner. Requests and
//! responses are lines of JSON.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

/// Name of the socket in the data directory.
const SOCKET: &str = "up.sock";
/// Name of the router's process.
pub const ROUTER: &str = "router";

/// A request to `ranch up`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ControlRequest {
    /// List the processes.
    List,
    /// Restart a process with another binary.
    Restart {
        /// Its name, as listed.
        name: String,
        /// Absolute path of the binary.
        program: PathBuf,
    },
}

/// Response to a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ControlResponse {
    /// Names of the processes.
    Names(Vec<String>),
    /// The request was executed.
    Done,
    /// The request was not executed, for this reason.
    Refused(String),
}

/// The socket in a data directory, which exists until this is dropped.
pub struct ControlServer {
    file: PathBuf,
    listener: UnixListener,
}

impl ControlServer {
    /// Starts to listen. The caller has locked the directory against other `ranch up` commands.
    pub fn listen(root: &Path) -> io::Result<Self> {
        let file = root.join(SOCKET);
        match fs::remove_file(&file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = UnixListener::bind(&file)?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600))?;
        Ok(Self { file, listener })
    }

    /// Answers the requests of all clients concurrently. Returns only if the listener fails.
    pub async fn serve(&self, answer: impl AsyncFn(ControlRequest) -> ControlResponse) {
        let clients = stream::unfold(&self.listener, |listener| async move {
            Some((listener.accept().await.ok()?.0, listener))
        });
        clients.for_each_concurrent(None, |client| serve_client(client, &answer)).await;
    }
}

impl Drop for ControlServer {
    fn drop(&mut self) {
        // The next `ranch up` removes a socket that is left.
        let _ = fs::remove_file(&self.file);
    }
}

async fn serve_client(
    stream: UnixStream,
    answer: &impl AsyncFn(ControlRequest) -> ControlResponse,
) {
    let (input, mut output) = stream.into_split();
    let mut lines = BufReader::new(input).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let response = match serde_json::from_str(&line) {
            Ok(request) => answer(request).await,
            Err(error) => ControlResponse::Refused(format!("invalid request: {error}")),
        };
        // Encoding these strings cannot fail.
        let line = serde_json::to_string(&response).unwrap_or_default() + "\n";
        if output.write_all(line.as_bytes()).await.is_err() {
            return;
        }
    }
}

/// Client of a running `ranch up`.
pub struct ControlClient {
    stream: BufReader<UnixStream>,
}

impl ControlClient {
    /// Connects to the `ranch up` of a data directory; `None` if none is running there.
    pub async fn find(root: &Path) -> Option<Self> {
        let stream = UnixStream::connect(root.join(SOCKET)).await.ok()?;
        Some(Self { stream: BufReader::new(stream) })
    }

    /// Sends a request and waits for the response.
    pub async fn send(&mut self, request: &ControlRequest) -> io::Result<ControlResponse> {
        let line = serde_json::to_string(request)? + "\n";
        self.stream.get_mut().write_all(line.as_bytes()).await?;
        let mut answer = String::new();
        if self.stream.read_line(&mut answer).await? == 0 {
            return Err(io::Error::other("`ranch up` has ended"));
        }
        Ok(serde_json::from_str(&answer)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_are_received_and_answered() {
        let dir = tempfile::tempdir().unwrap();
        assert!(ControlClient::find(dir.path()).await.is_none());
        let server = ControlServer::listen(dir.path()).unwrap();
        let mode = dir.path().join(SOCKET).metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let mut client = ControlClient::find(dir.path()).await.unwrap();
        let request = ControlRequest::Restart { name: "node1".into(), program: "/bin/new".into() };
        let echo = async |request: ControlRequest| ControlResponse::Refused(format!("{request:?}"));
        let response = tokio::select! {
            response = client.send(&request) => response,
            () = server.serve(echo) => panic!("the listener has failed"),
        };
        assert_eq!(response.unwrap(), ControlResponse::Refused(format!("{request:?}")));
        drop(server);
        assert!(ControlClient::find(dir.path()).await.is_none());
    }
}
