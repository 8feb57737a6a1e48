//! R12, R21: an upload and a bulk operation that a release has begun continue with this version.

use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::Method;
use ranch_chaos::client::resource;
use ranch_chaos::fault::clock;
use ranch_chaos::process::Process;
use ranch_chaos::wait::until;
use ranch_chaos::{Client, Layout, Ranch, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{NODES, layout, members, parts, releases, succeeded, unpack};
use crate::lifecycle::LIMIT;
use crate::lifecycle::status::wait_until_settled;
use crate::support::{BINARY, cli, kill, programs, start_and_wait, stdout};

const TENANT: &str = "unfinished";
const PHEXT: &str = "work";
/// Number of scrolls that move. More than 10,000 take several jobs.
const SCROLLS: usize = 12_000;
const MOVE: &str = "/api/v2/move?p=work&from=old/&to=new/";
const IDEMPOTENT: [(&str, &str); 1] = [("idempotency-key", "the-move")];

const FILE: &str = "film.mp4";
const FILE_BYTES: usize = 900_000;
/// The bytes that the release has not received.
const GAP: Range<usize> = 400_000..700_000;
/// Time from the stop of the release to the start of this version.
const DOWNTIME: Duration = Duration::from_hours(1);

/// The work that was in progress when the nodes of the release stopped.
#[derive(Debug, Deserialize, Serialize)]
pub struct Unfinished {
    key: String,
    operation_id: String,
    /// The time of the stop, in seconds since the Unix epoch.
    stopped_s: u64,
}

fn name(number: usize) -> String {
    format!("n{number:05}")
}

fn upload() -> String {
    format!("{}&upload=film", resource("uploads", PHEXT, FILE))
}

fn parse(response: Response) -> Value {
    serde_json::from_slice(&succeeded(response).body).unwrap()
}

async fn send_range(client: &mut Client, range: Range<usize>) {
    let target = format!("{}&size={FILE_BYTES}&offset={}", upload(), range.start);
    let bytes = parts::contents(FILE_BYTES)[range].to_vec();
    succeeded(client.send(Method::PUT, &target, &[], bytes).await.unwrap());
}

/// Begins both with the binary of a release, and kills nodes 2 and 3 in the middle of the move.
pub async fn add(ranch: &mut Ranch) -> Unfinished {
    let key = ranch.add_tenant(TENANT).await.unwrap();
    let client = || ranch.client(Some(&key)).with_limit(LIMIT);
    let (mut mover, mut watcher) = (client(), client());
    for range in [0..GAP.start, GAP.end..FILE_BYTES] {
        send_range(&mut mover, range).await;
    }
    let write = |number| {
        let name = name(number);
        json!({"op": "write", "p": PHEXT, "c": format!("old/{name}"), "text": name})
    };
    for ops in (0..SCROLLS).map(write).collect::<Vec<_>>().chunks(1_000) {
        let batch = json!({"ops": ops}).to_string();
        succeeded(mover.send(Method::POST, "/api/v2/batch", &[], batch).await.unwrap());
    }
    // Without a pause, because the remaining jobs take only a moment.
    let has_begun = async {
        loop {
            let list = parse(watcher.get("/api/v2/operations").await.unwrap());
            let operation = &list["operations"][0];
            if operation["report"]["scrolls"].as_u64().is_some_and(|moved| moved > 0) {
                break operation["id"].as_str().unwrap().to_owned();
            }
        }
    };
    let operation_id = tokio::select! {
        id = has_begun => id,
        ended = mover.send(Method::POST, MOVE, &IDEMPOTENT, "") => panic!("too late: {ended:?}"),
    };
    for id in [2, 3] {
        ranch.node(id).unwrap().pause().unwrap();
    }
    kill(ranch, &[2, 3]);
    let stopped_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    Unfinished { key, operation_id, stopped_s }
}

impl Unfinished {
    /// Sets the clock of a process, because an upload expires after a day.
    fn set_clock(&self, process: &mut Process, libfaketime: &str) {
        let start = format!("@{}", self.stopped_s + DOWNTIME.as_secs());
        for (name, value) in [
            ("LD_PRELOAD", libfaketime),
            ("FAKETIME_FMT", "%s"),
            ("FAKETIME", start.as_str()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ] {
            process.set_env(name, Some(value));
        }
    }

    /// Asserts that the move ends without its client, and that this version has done the rest.
    async fn assert_move_finishes(&self, ranch: &Ranch) {
        let mut client = ranch.client(Some(&self.key)).with_limit(LIMIT);
        let target = format!("/api/v2/operations/{}?wait=5", self.operation_id);
        let has_ended = async || {
            let response = client.get(&target).await.ok().filter(|it| it.status != 503)?;
            Some(parse(response)).filter(|operation| operation["state"] != "running")
        };
        let operation = until("the end of the move", LIMIT, has_ended).await.unwrap();
        assert_eq!(operation["state"], "done", "{operation}");
        let repeated = parse(client.send(Method::POST, MOVE, &IDEMPOTENT, "").await.unwrap());
        let expected = json!({"done": true, "scrolls": SCROLLS});
        assert_eq!(members(&repeated, &["done", "scrolls"]), expected, "{repeated}");

        let list = stdout(&cli(ranch, &self.key, ["list", "--phext", PHEXT]).await);
        let moved = (0..SCROLLS).map(|number| format!("new/{}", name(number)));
        assert!(list.lines().map(str::to_owned).eq(moved), "{} scrolls", list.lines().count());
        for (number, status_during_downtime) in [(0, 404), (SCROLLS - 1, 200)] {
            let name = name(number);
            assert_eq!(client.read(PHEXT, &format!("new/{name}")).await.unwrap().text(), name);
            let source = resource("read", PHEXT, &format!("old/{name}"));
            let earlier = client.get(&format!("{source}&at={}s", DOWNTIME.as_secs() / 2)).await;
            assert_eq!(earlier.unwrap().status, status_during_downtime, "old/{name}");
        }
    }

    /// Asserts that the upload needs only its missing bytes.
    async fn assert_upload_continues(&self, ranch: &Ranch) {
        let mut client = ranch.client(Some(&self.key)).with_limit(LIMIT);
        let received = json!([
            {"start": 0, "end": GAP.start},
            {"start": GAP.end, "end": FILE_BYTES},
        ]);
        assert_eq!(parse(client.get(&upload()).await.unwrap())["received"], received);
        send_range(&mut client, GAP).await;
        let file = resource("files", PHEXT, FILE);
        succeeded(client.call(Method::PUT, &format!("{file}&upload=film")).await.unwrap());
        assert!(succeeded(client.get(&file).await.unwrap()).body == parts::contents(FILE_BYTES));
    }
}

#[tokio::test]
async fn the_upload_and_the_move_of_a_release_continue() {
    let Some(libfaketime) = clock::library() else {
        return programs::skip("libfaketime is missing; `make test-all` installs it");
    };
    let libfaketime = super::path(libfaketime);
    let all = releases().into_iter().filter_map(|(dir, it)| Some((dir, it.unfinished?)));
    let all: Vec<_> = all.collect();
    assert!(!all.is_empty(), "no release has unfinished work");
    for (release, unfinished) in all {
        println!("{}", release.display());
        // New certificates would not be valid yet at the time of the release.
        let mut ranch = Ranch::prepare(BINARY, &Layout { plain: true, ..layout() }).unwrap();
        unpack(&release, NODES, ranch.dir());
        unfinished.set_clock(ranch.router(), libfaketime);
        for id in ranch.node_ids() {
            unfinished.set_clock(ranch.node(id).unwrap(), libfaketime);
        }
        start_and_wait(&mut ranch).await;
        unfinished.assert_move_finishes(&ranch).await;
        unfinished.assert_upload_continues(&ranch).await;
        wait_until_settled(&ranch, &[1, 2, 3], 3).await;
        stdout(&cli(&ranch, "", ["verify-state"]).await);
        assert_eq!(ranch.restarted_empty(""), 0, "a node has discarded its data");
        // A killed process would leave the files of libfaketime in /dev/shm.
        ranch.router().stop(LIMIT).await.unwrap();
        for id in ranch.node_ids() {
            ranch.node(id).unwrap().stop(LIMIT).await.unwrap();
        }
    }
}
