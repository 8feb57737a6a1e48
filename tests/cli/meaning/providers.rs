//! Every passage gets its vector, whatever limits and habits the server of the model has.

use std::process::Stdio;
use std::time::Duration;

use ranch_chaos::layout::free_ports;
use ranch_chaos::ranch::START_LIMIT;
use ranch_chaos::wait::until;
use serde_json::Value;
use tokio::process::Command;

use super::{Farm, HORSES, MACHINES, SECRET, has_error, paths};
use crate::support::embedding_model::profiles::{self, Profile, Provider};
use crate::support::embedding_model::{Fault, Model, POISON};
use crate::support::{cli, programs};

/// Paragraphs of prose, code, Chinese, Korean and numbers, each of about `bytes`. Every sentence
/// has a marker such as `qz7`.
fn book(paragraphs: usize, bytes: usize) -> String {
    let sentences = [
        "Then it rained on the meadow again",
        "if (a[i] != b->c) { x += f(&y, -1); }",
        "马在早上六点吃干草，拖拉机需要柴油",
        "말은 아침에 건초를 먹습니다",
        "31415 9.26535 0x8979 32-38-46 2643383",
    ];
    let (mut text, mut markers) = (String::new(), 0..);
    for sentence in sentences.iter().cycle().take(paragraphs) {
        let marked = markers.by_ref().map(|number| format!("{sentence} qz{number}. "));
        text.extend(marked.take(bytes / (sentence.len() + 8)));
        text.push_str("\n\n");
    }
    text
}

async fn farm_with(profile: Profile, settings: &str) -> Farm {
    let model = Model::start();
    model.state().provider = Provider::new(profile);
    let settings = format!("url = 'http://{}{}'\n{settings}", model.addr, profile.path);
    Farm::with_settings(1, model, &settings).await
}

async fn embeds_every_word(profile: Profile) {
    let (farm, book) = (farm_with(profile, "batch_size = 64").await, book(10, 1_100));
    farm.write(&farm.key, &[("Almanac.md", &*book), ("short", MACHINES)]).await;
    assert_eq!(paths(&farm.settled("vehicle").await)[0], "short");
    let embedded = farm.model.take("passage: Almanac\n\n").join(" ");
    for marker in book.split_whitespace().filter(|word| word.starts_with("qz")) {
        assert!(embedded.contains(marker), "{marker}");
    }
}

#[tokio::test]
async fn openai() {
    embeds_every_word(profiles::OPENAI).await;
}

#[tokio::test]
async fn azure() {
    embeds_every_word(profiles::AZURE).await;
}

#[tokio::test]
async fn ollama() {
    tokio::join!(
        embeds_every_word(profiles::OLLAMA),
        embeds_every_word(profiles::OLLAMA_REJECTING)
    );
}

#[tokio::test]
async fn llama_cpp() {
    embeds_every_word(profiles::LLAMA_CPP).await;
}

#[tokio::test]
async fn vllm() {
    embeds_every_word(profiles::VLLM).await;
}

#[tokio::test]
async fn tei() {
    embeds_every_word(profiles::TEI).await;
}

#[tokio::test]
async fn one_of_two_servers_may_be_down() {
    let farm = Farm::start(1).await;
    farm.model.state().fault = Fault::HalfDown;
    let notes: Vec<_> = (0..40).map(|n| (format!("n{n}"), format!("cash {n}"))).collect();
    farm.write(&farm.key, &notes).await;
    assert_eq!(paths(&farm.settled("money&limit=50").await).len(), 40);
}

#[tokio::test]
async fn a_passage_that_crashes_the_server_holds_up_no_other() {
    let farm = Farm::start(1).await;
    farm.model.state().fault = Fault::Crashes;
    farm.write(&farm.key, &[("a", "cash"), ("b", POISON), ("c", "pony"), ("d", "tractor")]).await;
    let has_last = async || {
        farm.model.state().embedded.iter().any(|text| text.ends_with("tractor")).then_some(())
    };
    until("the last passage", START_LIMIT, has_last).await.unwrap();
    farm.wait(&farm.key, "hay&in=b", |it| it["pending"] == 0 && it["rejected"] == 1).await;
}

#[tokio::test]
async fn a_search_wakes_a_model_that_loads_slowly() {
    let farm = Farm::start(1).await;
    farm.write(&farm.key, &[("a", HORSES)]).await;
    farm.settled("pony").await;
    farm.model.state().load_time = Some(Duration::from_secs(3));
    assert!(has_error("not answered")(&farm.search(&farm.key, "horse").await["meaning"]));
    let has_loaded = async || farm.model.state().load_time.is_none().then_some(());
    until("the model has loaded", START_LIMIT, has_loaded).await.unwrap();
    assert_eq!(paths(&farm.settled("horse").await), ["a"]);
}

/// The level and the message of the check of the model.
async fn doctor(farm: &Farm) -> String {
    let args = ["doctor", "--json", "--config", farm.ranch.config().to_str().unwrap()];
    let report: Value = serde_json::from_slice(&cli(&farm.ranch, "", args).await.stdout).unwrap();
    let mut findings = report["findings"].as_array().unwrap().iter();
    let finding = findings.find(|finding| finding["check"] == "model").unwrap();
    format!("{}: {}", finding["level"].as_str().unwrap(), finding["says"])
}

#[tokio::test]
async fn the_doctor_says_what_is_wrong_with_the_model() {
    let farm = farm_with(profiles::PLAIN, "tokens_max = 512").await;
    for (profile, fault, level, says) in [
        (profiles::PLAIN, Fault::None, "ok", "64 dimensions"),
        (profiles::OLLAMA, Fault::None, "problem", "ignores the end of a text of 512 tokens"),
        (profiles::VLLM, Fault::None, "warning", "rejects a text of 512 tokens"),
        (profiles::PLAIN, Fault::Status(401), "problem", "key_file; its response is"),
    ] {
        farm.model.state().provider = Provider::new(profile);
        farm.model.state().fault = fault;
        let found = doctor(&farm).await;
        assert!(
            found.starts_with(level) && found.contains(says) && !found.contains(SECRET),
            "{found}"
        );
    }
}

/// The server rejects a text of more than 256 tokens, so no request may fail.
#[tokio::test]
async fn the_real_llama_cpp_accepts_every_piece() {
    let Some(program) = programs::find_or_skip("llama-server") else { return };
    let Some(model) = programs::find_or_skip("all-minilm.gguf") else { return };
    let addr = free_ports(1).unwrap()[0];
    let options = "--embeddings -ub 256 -b 256 --threads 1 --poll 0 --host 127.0.0.1";
    let mut server = Command::new(program);
    server
        .args(options.split(' '))
        .args(["--port", &addr.port().to_string(), "--model"])
        .arg(model);
    let _server =
        server.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let farm = Farm::with_settings(1, Model::start(), &format!("url = 'http://{addr}'")).await;
    // The server answers 503 while it loads.
    farm.settled("vehicle").await;
    farm.write(&farm.key, &[("machines", MACHINES), ("horses", HORSES)]).await;
    assert_eq!(paths(&farm.settled("vehicle").await)[0], "machines");

    let music = "We bought a violin, a piano, a flute and a trumpet for the orchestra. ".repeat(3);
    let ending = format!("{}{music}", "Then it rained again. ".repeat(44));
    let failed = farm.metric("ranch_failed_embedding_requests_total").await;
    let embedded = farm.metric("ranch_embedded_texts_total").await;
    farm.write(&farm.key, &[("Almanac.md", book(5, 600)), ("minutes", ending)]).await;
    // Searches would compete with the passages for the server's only thread.
    let has_batch =
        async || (farm.metric("ranch_embedded_texts_total").await > embedded + 10).then_some(());
    until("the vectors", 3 * START_LIMIT, has_batch).await.unwrap();
    assert_eq!(farm.metric("ranch_failed_embedding_requests_total").await, failed);
    assert_eq!(paths(&farm.settled("musical+instruments").await)[0], "minutes");
}
