//! R3: the first attempt of a conditional write is late. Its retry is refused, the user removes the
//! cause, and only then does the first attempt continue. It must not take effect.

use std::error::Error;
use std::time::Duration;

use http::Method;
use ranch_chaos::Client;
use ranch_platform::host::{self, TcpStream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::{LATE_NUMBERED, LATE_UNNUMBERED, Session};
use crate::run::failure::{Failure, ensure};
use crate::run::plan::pick;

const ROUND_MAX: Duration = Duration::from_secs(3);

/// Uses a new scroll and idempotency key with this name, so that a failed round leaves no doubt.
pub async fn run(session: &mut Session, name: &str) -> Result<(), Failure> {
    let outcome = timeout(ROUND_MAX, is_applied(session, name)).await;
    ensure(!matches!(outcome, Ok(Ok(true))), || {
        format!("R3: an abandoned attempt was applied to {name}, after its retry was refused")
    })
}

async fn is_applied(
    Session { laptop, key, rng, .. }: &mut Session,
    name: &str,
) -> Result<bool, Box<dyn Error + Send + Sync>> {
    let [first, second] = [(); 2].map(|()| pick(rng, &laptop.plan.routers).http_addr());
    let (is_numbered, key, path) = (rng.bool(), key.expose(), format!("/api/v2/write/{name}"));
    let mut client = Client::new(second, Some(key));
    client.send(Method::PUT, &path, &[], "obstacle").await?;

    let own = if is_numbered { "x-ranch-attempt: 1" } else { "expect: 100-continue" };
    let request = format!(
        "PUT {path} HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {key}\r\nif-none-match: *\r\n\
         idempotency-key: {name}\r\n{own}\r\ncontent-length: 1\r\n\r\nx"
    );
    // A proxy holds all of a numbered attempt. Without a number, the head must have arrived.
    let (early, late) = request.split_at(if is_numbered { 0 } else { request.len() - 1 });
    let mut stream = TcpStream::connect(&[first]).await?;
    if !is_numbered && send(&mut stream, early).await? != "100" {
        return Ok(false);
    }
    let headers = [("if-none-match", "*"), ("idempotency-key", name), ("x-ranch-attempt", "2")];
    let headers = &headers[..if is_numbered { 3 } else { 2 }];
    if client.send(Method::PUT, &path, headers, "x").await?.status != 412 {
        return Ok(false);
    }
    client.call(Method::DELETE, &format!("/api/v2/delete/{name}")).await?;
    host::reached(if is_numbered { LATE_NUMBERED } else { LATE_UNNUMBERED });
    Ok(send(&mut stream, late).await?.starts_with('2'))
}

/// Returns the status of the next response.
async fn send(stream: &mut TcpStream, text: &str) -> std::io::Result<String> {
    stream.write_all(text.as_bytes()).await?;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await?.into());
    }
    Ok(head.split(' ').nth(1).unwrap_or_default().to_owned())
}
