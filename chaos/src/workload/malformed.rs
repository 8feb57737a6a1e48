//! Malformed requests, each of which must be refused and change nothing. Each carries a token that
//! must never appear in a read.

use http::Method;

use super::PHEXT;
use super::outcome;
use super::worker::Worker;
use crate::client::{Client, endpoint, resource};
use crate::history::{Action, Operation, Outcome};
use crate::token;

struct MalformedRequest {
    method: Method,
    target: String,
    headers: Vec<(&'static str, String)>,
    body: Vec<u8>,
}

/// Number of different malformed requests.
const VARIANTS: u32 = 18;

impl Worker {
    /// Sends one of many malformed requests for a scroll that may exist.
    pub async fn malformed(&mut self, scroll: &str) -> Operation {
        let token = token::token(self.number, self.next_number(), None);
        let variant = self.rng.u32(0..VARIANTS);
        let MalformedRequest { method, target, headers, body } =
            malformed_request(variant, scroll, &token);
        let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let mut unauthorized_client = (variant < 2).then(|| self.unauthorized_client(variant));
        let invoked_us = self.elapsed_us();
        let client = unauthorized_client.as_mut().unwrap_or(&mut self.client);
        let answer = client.send(method, &target, &headers, body).await;
        let returned_us = answer.is_ok().then(|| self.elapsed_us());
        let outcome = match answer {
            Ok(answer) if answer.status < 400 => Outcome::Acked { revision: 0 },
            Ok(answer) => outcome::refused(&answer),
            Err(error) => outcome::without_answer(&error),
        };
        self.operation(scroll, Action::Malformed(token), invoked_us, returned_us, outcome)
    }

    /// A client without a key, or with one that was never issued.
    fn unauthorized_client(&self, variant: u32) -> Client {
        let router = self.workload.router(self.number);
        let key = (variant > 0).then_some("pmb-v1-00000000000000000000000000000000");
        Client::at(router, key)
    }
}

/// The first two variants are valid requests from an unauthorized client.
fn malformed_request(variant: u32, scroll: &str, token: &str) -> MalformedRequest {
    let line = token::line(token);
    let insert = |at: &str| endpoint("insert", PHEXT, at);
    let write = || resource("write", PHEXT, scroll);
    let post = |target: String, body: Vec<u8>| MalformedRequest {
        method: Method::POST,
        target,
        headers: Vec::new(),
        body,
    };
    let with = |name, value: String| MalformedRequest {
        headers: vec![(name, value)],
        ..post(write(), line.clone().into())
    };
    let batch =
        |ops: String| post("/api/v2/batch".to_owned(), format!("{{\"ops\":[{ops}]}}").into());
    let good = format!(r#"{{"op":"append","p":"{PHEXT}","c":"{scroll}","text":"{token}\n"}}"#);
    match variant {
        0..2 => post(insert(scroll), line.into()),
        2 => post(insert("2.2.2"), line.into()),
        3 => post(insert("0.1.1/1.1.1/1.1.1"), line.into()),
        4 => post(insert("1.1.1/1.1.1/1.1.4294967296"), line.into()),
        5 => post(insert("1.1.1/1.1.1"), line.into()),
        6 => post(insert(scroll), format!("{token}\u{17}\n").into()),
        7 => post(insert(scroll), [token.as_bytes(), b"\xff\n"].concat()),
        8 => post(endpoint("insert", "../etc", scroll), line.into()),
        9 => post(endpoint("insert", "a\u{0}b", scroll), line.into()),
        10 => with("if-match", "yesterday".to_owned()),
        11 => with("if-none-match", "\"5\"".to_owned()),
        12 => with("idempotency-key", "k".repeat(300)),
        13 => MalformedRequest { method: Method::PATCH, ..post(write(), line.into()) },
        14 => batch(format!(r#"{good},{{"op":"append","p":"{PHEXT}","c":"2.2.2","text":"x"}}"#)),
        15 => batch(format!(r#"{good},{{"op":"shout","p":"{PHEXT}","c":"{scroll}"}}"#)),
        16 => batch(format!("{good},")),
        _ => {
            post(format!("{}&consistency=sometimes", resource("read", PHEXT, scroll)), line.into())
        }
    }
}
