//! A bare HTTP server that satisfies `ranch bench`.

use std::net::Ipv4Addr;

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use crate::{Failure, random_text};

/// Prints a line when it listens, and serves until the process is killed.
pub async fn serve(port: u16) -> Result<(), Failure> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
    let text: &'static [u8] = random_text().leak();
    println!("listening");
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let service = service_fn(move |request| respond(request, text));
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn respond(
    request: Request<Incoming>,
    text: &'static [u8],
) -> hyper::Result<Response<Full<Bytes>>> {
    let body = if request.method() == Method::PUT {
        let length = request.into_body().collect().await?.to_bytes().len();
        format!("Updated {length} bytes").into()
    } else if request.uri().path().starts_with("/api/v2/read/") {
        Bytes::from_static(text)
    } else {
        // The generator first lists the scrolls.
        Bytes::new()
    };
    Ok(Response::new(Full::new(body)))
}
