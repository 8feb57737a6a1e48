//! Control socket of a running `ranch up`, through which `ranch upgrade` restarts its processes
//! with another binary. It is in the data directory and accessible only to its owner. Requests and
//! responses are lines of JSON.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};

/// Name of the socket in the data directory.
const SOCKET: &str = "up.sock";
/// Name of the router's process.
pub const ROUTER: &str = "router";
/// Maximum requests in the queue.
const QUEUE: usize = 8;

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

/// A request, and the sender for its response.
pub type PendingRequest = (ControlRequest, oneshot::Sender<ControlResponse>);

/// Accepts requests in a data directory until it is dropped.
pub struct ControlServer {
    file: PathBuf,
    waiting: mpsc::Receiver<PendingRequest>,
    task: tokio::task::JoinHandle<()>,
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
        let (sender, waiting) = mpsc::channel(QUEUE);
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, sender.clone()));
            }
        });
        Ok(Self { file, waiting, task })
    }

    /// Waits for the next request.
    pub async fn next(&mut self) -> PendingRequest {
        match self.waiting.recv().await {
            Some(request) => request,
            // The listener has failed, so there will be no more requests.
            None => std::future::pending().await,
        }
    }
}

impl Drop for ControlServer {
    fn drop(&mut self) {
        self.task.abort();
        // The next `ranch up` removes a socket that is left.
        let _ = fs::remove_file(&self.file);
    }
}

async fn serve(stream: UnixStream, requests: mpsc::Sender<PendingRequest>) {
    let (input, mut output) = stream.into_split();
    let mut lines = BufReader::new(input).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let response = match serde_json::from_str(&line) {
            Ok(request) => {
                let (reply, response) = oneshot::channel();
                let ended = || ControlResponse::Refused("`ranch up` is stopping".to_owned());
                match requests.send((request, reply)).await {
                    Ok(()) => response.await.unwrap_or_else(|_| ended()),
                    Err(_) => ended(),
                }
            }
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
        let mut requests = ControlServer::listen(dir.path()).unwrap();
        let mode = dir.path().join(SOCKET).metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let mut client = ControlClient::find(dir.path()).await.unwrap();
        let request = ControlRequest::Restart { name: "node1".into(), program: "/bin/new".into() };
        let answer = async {
            let (request, reply) = requests.next().await;
            reply.send(ControlResponse::Refused(format!("{request:?}"))).unwrap();
        };
        let (response, ()) = tokio::join!(client.send(&request), answer);
        assert_eq!(response.unwrap(), ControlResponse::Refused(format!("{request:?}")));
        drop(requests);
        assert!(ControlClient::find(dir.path()).await.is_none());
    }
}
