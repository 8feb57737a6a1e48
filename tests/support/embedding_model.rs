//! A small deterministic model behind an endpoint for embeddings, whose faults a test chooses.

pub mod profiles;

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use profiles::{Provider, Request};

/// The words of each line mean the same.
const SYNONYMS: [&str; 3] =
    ["horse horses pony mare hay", "car tractor vehicle diesel", "money invoice cash bank pay"];
/// The model rejects texts with this word, with the status of llama.cpp.
pub const POISON: &str = "poison";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fault {
    #[default]
    None,
    /// Every request gets this status.
    Status(u16),
    /// Requests with more than one word get 503.
    Overload,
    /// No request gets a response.
    Silence,
    /// Only queries get a response.
    SilenceForPassages,
    /// Every third request gets 429, and one with more than four texts gets 413.
    Limits,
    /// Every second request gets 502, as behind a load balancer with one of two servers down.
    HalfDown,
    /// [`POISON`] crashes the server, so that this request and the next three get 502.
    Crashes,
}

#[derive(Default)]
pub struct State {
    pub fault: Fault,
    /// The server whose limits and errors it has.
    pub provider: Provider,
    /// The time that the next request needs to load the model. As in Ollama, loading ends if the
    /// client hangs up.
    pub load_time: Option<Duration>,
    pub accepts_poison: bool,
    /// Added to the dimensions of each vector.
    pub extra_dimensions: usize,
    /// The texts that have got a vector, after any truncation.
    pub embedded: Vec<String>,
    /// The last header `Authorization`.
    pub authorization: String,
    /// The number of requests that have got no response.
    pub ignored: usize,
    requests: usize,
    /// The number of the first request that a crashed server answers again.
    restarted: usize,
}

pub struct Model {
    pub addr: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Model {
    /// Its threads end with the process of the test.
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let model = Self { addr: listener.local_addr().unwrap(), state: Arc::default() };
        let state = Arc::clone(&model.state);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = Arc::clone(&state);
                thread::spawn(move || serve(&stream, &state));
            }
        });
        model
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The texts with this prefix that were embedded since the last call, sorted.
    pub fn take(&self, prefix: &str) -> Vec<String> {
        let texts = std::mem::take(&mut self.state().embedded);
        let mut texts: Vec<_> =
            texts.iter().filter_map(|text| text.strip_prefix(prefix)).map(str::to_owned).collect();
        texts.sort();
        texts
    }
}

/// Returns when the connection ends.
fn serve(mut stream: &TcpStream, state: &Mutex<State>) -> Option<()> {
    let mut input = BufReader::new(stream);
    loop {
        let lines = input.by_ref().lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let header = |name| head.iter().find_map(|line| line.strip_prefix(name));
        let mut body = vec![0; header("content-length: ")?.parse().ok()?];
        input.read_exact(&mut body).ok()?;
        let load_time = state.lock().load_time;
        if load_time.is_some() {
            stream.set_read_timeout(load_time).ok()?;
            stream.peek(&mut [0]).err()?;
            stream.set_read_timeout(None).ok()?;
            state.lock().load_time = None;
        }
        let mut state = state.lock();
        header("authorization: ").unwrap_or_default().clone_into(&mut state.authorization);
        let body: Value = serde_json::from_slice(&body).unwrap();
        let texts: Vec<String> = serde_json::from_value(body["input"].clone()).unwrap();
        let is_query = texts[0].starts_with("query: ");
        if state.fault == Fault::Silence || (state.fault == Fault::SilenceForPassages && !is_query)
        {
            state.ignored += 1;
        } else {
            let (status, body) = respond(&mut state, Request { head: &head, texts });
            let head = format!("HTTP/1.1 {status} X\r\n{}", state.provider.retry_after());
            let response = format!("{head}content-length: {}\r\n\r\n{body}", body.len());
            stream.write_all(response.as_bytes()).ok()?;
        }
    }
}

fn respond(state: &mut State, mut request: Request<'_>) -> (u16, String) {
    state.requests += 1;
    let has_poison = request.texts.iter().any(|text| text.contains(POISON));
    if has_poison && state.requests >= state.restarted {
        state.restarted = state.requests + 4;
    }
    let status = match state.fault {
        Fault::Crashes if state.requests < state.restarted => 502,
        Fault::Status(status) => status,
        Fault::Overload if request.texts.concat().split_whitespace().count() > 2 => 503,
        Fault::Limits if state.requests.is_multiple_of(3) => 429,
        Fault::Limits if request.texts.len() > 4 => 413,
        Fault::HalfDown if state.requests.is_multiple_of(2) => 502,
        _ if has_poison && !state.accepts_poison => 500,
        _ => state.provider.admit(&mut request).err().unwrap_or(200),
    };
    let texts = request.texts;
    if status != 200 {
        // Real endpoints repeat keys and texts in their errors, too.
        return (status, json!({"error": [&state.authorization, texts]}).to_string());
    }
    let vectors = texts.iter().map(|text| vector(text, state.extra_dimensions));
    let item = |(index, vector)| json!({"index": index, "embedding": vector});
    let data: Vec<_> = vectors.enumerate().rev().map(item).collect();
    state.embedded.extend(texts);
    (status, json!({ "data": data }).to_string())
}

fn vector(text: &str, extra_dimensions: usize) -> Vec<f32> {
    let mut vector = vec![0.0; 64 + extra_dimensions];
    let text = text.to_lowercase();
    let text = text.trim_start_matches("query: ").trim_start_matches("passage: ");
    for word in text.split(|c: char| !c.is_alphanumeric()) {
        match SYNONYMS.iter().position(|line| line.split(' ').any(|known| known == word)) {
            Some(meaning) => vector[meaning] += 10.0,
            None => vector[SYNONYMS.len() + xxh3_64(word.as_bytes()) as usize % 60] += 1.0,
        }
    }
    vector
}
