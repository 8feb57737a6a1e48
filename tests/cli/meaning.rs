//! Search by meaning, with real processes and a deterministic model.

mod exclusions;
mod providers;

use std::collections::BTreeSet;

use http::Method;
use ranch_chaos::ranch::{ADMIN_KEY, START_LIMIT};
use ranch_chaos::wait::until;
use ranch_chaos::{Cluster, Layout, Ranch};
use serde_json::{Value, json};

use crate::support::embedding_model::{Fault, Model, POISON};
use crate::support::{BINARY, cli, start_and_wait, stdout, text};

const SECRET: &str = "sk-secret-of-the-model";
const HORSES: &str = "## Stable\n\nThe mare gets her hay at six in the morning.";
const MACHINES: &str = "## Machines\n\nThe tractor needs diesel before the harvest.";

struct Farm {
    ranch: Ranch,
    model: Model,
    /// That of the tenant `will`, which has embeddings.
    key: String,
}

impl Farm {
    async fn start(nodes: u32) -> Self {
        Self::with_timeout(nodes, 2_000).await
    }

    async fn with_timeout(nodes: u32, timeout_ms: u32) -> Self {
        let model = Model::start();
        let settings = format!("url = 'http://{}/v1'\nbatch_timeout_ms = {timeout_ms}", model.addr);
        Self::with_settings(nodes, model, &settings).await
    }

    async fn with_settings(nodes: u32, model: Model, settings: &str) -> Self {
        let layout = Layout { nodes, replicas: nodes, shards: 2, ..Layout::default() };
        let mut ranch = Ranch::prepare(BINARY, &layout).unwrap();
        let key_file = ranch.dir().join("model.key");
        std::fs::write(&key_file, format!("\u{feff}{SECRET}\r\n")).unwrap();
        let section = format!(
            "\n[embeddings]\n{settings}\nmodel = 'first'\nkey_file = '{}'\n\
             query_prefix = 'query: '\npassage_prefix = 'passage: '\n",
            key_file.display()
        );
        let config = std::fs::read_to_string(ranch.config()).unwrap();
        std::fs::write(ranch.config(), config + &section).unwrap();
        start_and_wait(&mut ranch).await;
        let key = ranch.add_tenant("will").await.unwrap();
        let farm = Self { ranch, model, key };
        farm.run("tenant set will --embeddings on").await;
        farm
    }

    /// Runs a command whose arguments are separated by spaces.
    async fn run(&self, command: &str) -> String {
        stdout(&cli(&self.ranch, &self.key, command.split(' ')).await)
    }

    async fn post(&self, key: &str, path: &str, body: Value) -> Value {
        let (mut client, json) = (self.ranch.client(Some(key)), "application/json");
        let headers = [("content-type", json), ("accept", "application/json, text/event-stream")];
        let response = client.send(Method::POST, path, &headers, body.to_string()).await.unwrap();
        assert_eq!(response.status, 200, "{}", response.text());
        serde_json::from_slice(&response.body).unwrap()
    }

    async fn write(&self, key: &str, scrolls: &[(impl AsRef<str>, impl AsRef<str>)]) {
        let op = |(path, text): &(_, _)| {
            let (path, text): (&str, &str) = (AsRef::as_ref(path), AsRef::as_ref(text));
            json!({"op": "write", "c": path, "text": text})
        };
        let ops: Vec<_> = scrolls.iter().map(op).collect();
        self.post(key, "/api/v2/batch", json!({ "ops": ops })).await;
    }

    async fn search(&self, key: &str, query: &str) -> Value {
        let mut client = self.ranch.client(Some(key));
        let response = client.get(&format!("/api/v2/search?match=auto&q={query}")).await.unwrap();
        serde_json::from_slice(&response.body).unwrap()
    }

    /// The first response whose `meaning` satisfies a condition.
    async fn wait(&self, key: &str, query: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let probe =
            async || Some(self.search(key, query).await).filter(|it| condition(&it["meaning"]));
        match until(query, START_LIMIT, probe).await {
            Ok(page) => page,
            Err(error) => panic!("{error}: {}", self.search(key, query).await),
        }
    }

    /// The results once all vectors are there.
    async fn settled(&self, query: &str) -> Value {
        self.wait(&self.key, query, is_settled).await
    }

    /// The sum of a metric over all nodes.
    async fn metric(&self, name: &str) -> u64 {
        let mut admin = self.ranch.client(Some(ADMIN_KEY));
        let metrics = admin.get("/api/v2/metrics").await.unwrap().text();
        let lines = metrics.lines().filter(|line| line.starts_with(name));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    async fn restart(&mut self) {
        self.ranch.kill_all_nodes().unwrap();
        start_and_wait(&mut self.ranch).await;
    }
}

fn is_settled(meaning: &Value) -> bool {
    *meaning == json!({"used": true, "pending": 0})
}

fn has_error(part: &str) -> impl Fn(&Value) -> bool {
    move |meaning| meaning["error"].as_str().is_some_and(|error| error.contains(part))
}

fn paths(page: &Value) -> Vec<&str> {
    let results = page["results"].as_array().unwrap_or_else(|| panic!("{page}"));
    results.iter().map(|hit| hit["coordinate"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn results_name_their_passage_and_obey_scopes() {
    let farm = Farm::start(1).await;
    let (key, note) = (&farm.key, format!("{HORSES}\n\n{MACHINES}"));
    let other = farm.ranch.add_tenant("other").await.unwrap();
    farm.write(&other, &[("private", "A pony of another tenant.")]).await;
    assert_eq!(farm.search(&other, "pony").await.get("meaning"), None);
    farm.write(key, &[("farm/a.md", &*note), ("office/b.md", "Pay the invoice for the car.")])
        .await;
    let page = farm.settled("which+is+the+vehicle").await;
    assert_eq!(paths(&page), ["farm/a.md", "office/b.md"]);
    let hit = &farm.settled("vehicle").await["results"][0];
    let passage = json!({"start": HORSES.len() + 2, "end": note.len(), "heading": "Machines"});
    assert_eq!((&hit["match"], &hit["passage"]), (&json!("meaning"), &passage));
    assert_eq!(hit["parts"], json!([MACHINES]));
    let exact = &farm.settled("morning").await["results"][0];
    assert_eq!((&exact["match"], &exact["passage"]["heading"]), (&json!("all"), &json!("Stable")));
    assert!(farm.model.state().embedded.iter().all(|text| !text.contains("pony")));
    let titled = [("a", MACHINES), ("a", HORSES), ("b", "Pay the invoice for the car.")];
    assert_eq!(
        farm.model.take("passage: "),
        titled.map(|(name, text)| format!("{name}\n\n{text}"))
    );
    assert_eq!(farm.model.state().authorization, format!("Bearer {SECRET}"));

    for exact in ["vehicle&meaning=false", "%22vehicle%22", "vehic*", "vehicle&order=newest"] {
        let page = farm.search(key, exact).await;
        assert_eq!((paths(&page).len(), page.get("meaning")), (0, None), "{exact}");
    }
    assert!(farm.model.take("").is_empty());
    assert_eq!(paths(&farm.search(key, "vehicle&in=office/").await), ["office/b.md"]);
    let scoped = farm.run("tenant key add will --scope office/").await;
    assert_eq!(paths(&farm.wait(scoped.trim(), "vehicle", is_settled).await), ["office/b.md"]);
    // The cursor of another key names a scroll outside the scope.
    let first = farm.search(key, "cash+bank+vehicle&limit=1").await;
    let next = format!("cash+bank+vehicle&after={}", first["next"].as_str().unwrap());
    assert_eq!(paths(&farm.search(key, &next).await), ["farm/a.md"]);
    assert!(paths(&farm.search(scoped.trim(), &next).await).is_empty());
    assert_eq!(farm.search(key, &format!("horse+{next}")).await["field"], "after");

    assert!(farm.run("search --any pony").await.starts_with("index farm/a.md > Stable: ## Stable"));
    let params = json!({"name": "search_scrolls", "arguments": {"query": "pony"}});
    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
    let answer = farm.post(key, "/mcp", call).await;
    let found = answer["result"]["content"][0]["text"].as_str().unwrap();
    assert!(found.contains(r#""match":"meaning","passage":{"start":0"#), "{found}");

    farm.run("delete farm/a.md").await;
    assert!(!paths(&farm.search(key, "vehicle").await).contains(&"farm/a.md"));
    farm.run("tenant set will --embeddings off").await;
    assert_eq!(farm.search(key, "vehicle").await.get("meaning"), None);
}

fn similarities(page: &Value) -> Vec<f64> {
    let results = page["results"].as_array().unwrap_or_else(|| panic!("{page}"));
    results.iter().map(|hit| hit["similarity"].as_f64().unwrap()).collect()
}

#[tokio::test]
async fn a_similarity_depends_on_no_other_scroll_and_can_be_demanded() {
    let farm = Farm::start(1).await;
    let key = &farm.key;
    farm.write(key, &[("a", "The mare is at the bank.")]).await;
    let alone = similarities(&farm.settled("pony").await)[0];
    farm.write(key, &[("b", "mare"), ("c", "The tractor is red.")]).await;
    let page = farm.settled("pony").await;
    assert_eq!(
        (&paths(&page)[..2], &similarities(&page)[..2]),
        (&["b", "a"][..], &[1.0, alone][..])
    );
    for order in ["rank", "similarity"] {
        for (minimum, expected) in [(alone, &["b", "a"][..]), (alone + 0.0001, &["b"])] {
            let query = format!("pony&order={order}&min_similarity={minimum}");
            assert_eq!(paths(&farm.search(key, &query).await), expected, "{query}");
        }
    }
    let nothing = farm.search(key, "the+red+moon&min_similarity=0.5").await;
    assert_eq!((paths(&nothing).len(), &nothing["next"]), (0, &Value::Null));
    let line = farm.run("search --any pony --min-similarity 0.9").await;
    assert_eq!(line, "index b: mare [similarity 1]\n");
    for (query, expected) in [("pony", r#""similarity":1.0"#), ("moon", "Nothing reaches")] {
        let arguments = json!({"query": query, "min_similarity": "0.9"});
        let params = json!({"name": "search_scrolls", "arguments": arguments});
        let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
        let answer = farm.post(key, "/mcp", call).await;
        let found = answer["result"]["content"][0]["text"].as_str().unwrap();
        assert!(found.contains(expected) && !found.contains("bank"), "{found}");
    }

    // No search ignores a minimum.
    for query in ["0,5", "NaN", "2", "0.5&meaning=false", "0.5&order=newest", "0.5&field=a"] {
        let refused = farm.search(key, &format!("mare&min_similarity={query}")).await;
        assert_eq!(
            (&refused["status"], &refused["field"]),
            (&json!(400), &json!("min_similarity"))
        );
    }
    let other = farm.ranch.add_tenant("other").await.unwrap();
    assert_eq!(farm.search(&other, "mare&min_similarity=0.5").await["status"], 400);
    farm.model.state().fault = Fault::Status(401);
    assert_eq!(farm.search(key, "tractor&min_similarity=0.5").await["status"], 503);
    assert_eq!(paths(&farm.search(key, "tractor&order=similarity").await), ["c"]);
}

#[tokio::test]
async fn one_shared_word_does_not_beat_the_meaning() {
    let farm = Farm::start(1).await;
    let others = (0..20).map(|n| (format!("n{n}"), format!("cash {n}")));
    let mut scrolls: Vec<_> = others.collect();
    scrolls.push(("meaning".into(), "a tractor".into()));
    scrolls.push(("decoy".into(), "the hard drive has photos of hay, cash and diesel".into()));
    scrolls.push(("code".into(), "cash x7b9".into()));
    farm.write(&farm.key, &scrolls).await;
    assert_eq!(paths(&farm.settled("what+vehicle+do+I+drive").await)[0], "meaning");
    assert_eq!(paths(&farm.settled("x7b9").await)[0], "code");
}

#[tokio::test]
async fn later_pages_have_similarities_and_their_order_reaches_every_scroll() {
    let farm = Farm::start(1).await;
    let note = |n: usize| (format!("n{n}"), format!("pony {}", "bank ".repeat(n % 5)));
    farm.write(&farm.key, &(0..230).map(note).collect::<Vec<_>>()).await;
    for order in ["rank", "similarity"] {
        let query = format!("pony&order={order}&limit=60");
        let (mut page, mut found, mut all) = (farm.settled(&query).await, BTreeSet::new(), vec![]);
        if order == "similarity" {
            farm.model.state().fault = Fault::Status(503);
        }
        loop {
            found.extend(paths(&page).into_iter().map(str::to_owned));
            all.extend(similarities(&page));
            let Some(next) = page["next"].as_str() else { break };
            let other = farm.search(&farm.key, &format!("mare&order={order}&after={next}")).await;
            assert_eq!(other["field"], "after");
            page = farm.search(&farm.key, &format!("{query}&after={next}")).await;
        }
        assert_eq!((found.len(), all.len()), (230, 230), "{order}");
        assert!(order == "rank" || all.is_sorted_by(|one, other| one >= other));
    }
}

#[tokio::test]
async fn pages_neither_repeat_nor_omit_a_scroll() {
    let farm = Farm::start(1).await;
    let note = |n: usize| {
        let word = ["pony", "mare", "pony of the bank"][n % 3];
        (format!("n{n}"), format!("{word} {}", format!("w{n} ").repeat(n % 7)))
    };
    farm.write(&farm.key, &(0..150).map(note).collect::<Vec<_>>()).await;
    let mut page = farm.settled("pony&limit=100").await;
    let first = paths(&page).join(" ");
    page = farm.search(&farm.key, "pony&limit=7").await;
    farm.model.state().fault = Fault::Status(503);
    farm.write(&farm.key, &[("late", "hay")]).await;
    let (mut found, mut score) = (Vec::new(), 1.0);
    loop {
        found.extend(paths(&page).into_iter().map(str::to_owned));
        for hit in page["results"].as_array().unwrap() {
            assert!(std::mem::replace(&mut score, hit["score"].as_f64().unwrap()) >= score);
        }
        let Some(next) = page["next"].as_str() else { break };
        page = farm.search(&farm.key, &format!("pony&limit=7&after={next}")).await;
    }
    assert_eq!(found[..100].join(" "), first);
    assert_eq!(found.iter().collect::<BTreeSet<_>>().len(), found.len());
    assert!((0..150).filter(|n| n % 3 != 1).all(|n| found.contains(&format!("n{n}"))));
    assert!(found.len() > 120, "{}", found.len());
}

#[tokio::test]
async fn a_failing_model_delays_no_write_and_leaves_the_search_by_words() {
    let farm = Farm::start(1).await;
    let key = &farm.key;
    farm.write(key, &[("a", HORSES)]).await;
    farm.settled("pony").await;
    for (fault, says) in [(Fault::Status(401), "key_file"), (Fault::Silence, "not answered")] {
        farm.model.state().fault = fault;
        farm.write(key, &[("b", format!("{MACHINES} {says}"))]).await;
        let page = farm.wait(key, "tractor", has_error(says)).await;
        assert_eq!(paths(&page), ["b"]);
        assert_eq!(
            (&page["meaning"]["used"], &page["meaning"]["pending"]),
            (&json!(false), &json!(1))
        );
        if fault != Fault::Silence {
            let is_reported = |cluster: &Cluster| cluster.fails("embeddings");
            farm.ranch.wait_cluster("a warning", START_LIMIT, is_reported).await.unwrap();
            let output = cli(&farm.ranch, key, ["search", "--any", "tractor"]).await;
            assert!(text(&output.stderr).contains("searched only by words"));
        }
    }
    farm.model.state().fault = Fault::Overload;
    farm.wait(key, "tractor", |it| it["pending"] == 1 && has_error("503")(it)).await;
    farm.model.state().extra_dimensions = 1;
    farm.model.state().fault = Fault::None;
    assert_eq!(paths(&farm.wait(key, "tractor", has_error("65 dimensions")).await), ["b"]);

    farm.model.state().extra_dimensions = 0;
    let note = |n| (format!("n{n}"), if n == 3 { POISON.to_owned() } else { format!("cash {n}") });
    farm.write(key, &(0..10).map(note).collect::<Vec<_>>()).await;
    farm.write(key, &[("long", format!("The bank is closed on Sundays, {POISON}."))]).await;
    let page = farm.wait(key, "money&limit=10", |it| it["pending"] == 0).await;
    assert!(
        paths(&page).iter().all(|path| path.starts_with(['n', 'l']) && *path != "n3"),
        "{page}"
    );
    assert_eq!(paths(&farm.search(key, POISON).await), ["n3", "long"]);
    assert_eq!(page["meaning"]["rejected"], 2);
    assert!(has_error("rejects a passage of")(&page["meaning"]), "{page}");
    farm.wait(key, "money&in=n3", |it| it["rejected"] == 1 && has_error("of n3;")(it)).await;
    farm.settled("money&in=n4").await;
    let is_counted =
        async || (farm.metric("ranch_embedding_rejected_passages").await == 2).then_some(());
    until("the metric", START_LIMIT, is_counted).await.unwrap();
    assert!(text(&cli(&farm.ranch, key, ["status"]).await.stdout).contains("rejected passages: 2"));
    farm.model.state().accepts_poison = true;
    assert_eq!(paths(&farm.settled("vehicle").await)[0], "b");

    farm.model.state().fault = Fault::Limits;
    // Finding an accepted size takes more requests than the rate limit allows in a row.
    farm.write(key, &(10..27).map(note).collect::<Vec<_>>()).await;
    assert!(paths(&farm.settled("money&limit=30").await).contains(&"n26"));
    for (name, log) in farm.ranch.logs() {
        assert!(!log.contains(SECRET) && !log.contains("harvest"), "{name}");
    }
}

#[tokio::test]
async fn vectors_follow_their_scrolls_while_a_request_to_the_model_hangs() {
    let farm = Farm::with_timeout(1, 600_000).await;
    farm.write(&farm.key, &[("notes/a", HORSES)]).await;
    farm.settled("pony").await;
    farm.model.state().fault = Fault::SilenceForPassages;
    farm.write(&farm.key, &[("other", MACHINES)]).await;
    let hangs = async || (farm.model.state().ignored > 0).then_some(());
    until("a request for passages", START_LIMIT, hangs).await.unwrap();
    // One step deletes the vector at the old path and stores it at the new one.
    farm.run("mv notes/ moved/").await;
    let has_moved =
        async || (paths(&farm.search(&farm.key, "pony").await) == ["moved/a"]).then_some(());
    until("the vector at the new path", START_LIMIT, has_moved).await.unwrap();
    assert_eq!(farm.model.state().ignored, 1);
}

#[tokio::test]
async fn passages_are_embedded_once_for_each_model() {
    let mut farm = Farm::start(3).await;
    let key = farm.key.clone();
    farm.write(&key, &[("notes/a", format!("{HORSES}\n\n{MACHINES}"))]).await;
    farm.settled("pony").await;
    assert_eq!(farm.model.take("passage: ").len(), 2);
    let added = "## Office\n\nThe invoice of the vet is in the drawer.";
    farm.write(&key, &[("notes/a", format!("{added}\n\n{HORSES}\n\n{MACHINES}"))]).await;
    farm.settled("pony").await;
    assert_eq!(farm.model.take("passage: "), [added]);

    farm.run("mv notes/ moved/").await;
    assert_eq!(paths(&farm.settled("pony").await), ["moved/a"]);
    let cluster = farm.ranch.cluster().await.unwrap();
    let other = 3 - cluster.shard_of("will").unwrap().id;
    farm.run(&format!("tenant move will --shard {other} --wait")).await;
    assert_eq!(paths(&farm.settled("pony").await), ["moved/a"]);
    let has_leader = |cluster: &Cluster| cluster.leader_of("will").is_some();
    let cluster = farm.ranch.wait_cluster("a leader", START_LIMIT, has_leader).await.unwrap();
    let leader = cluster.leader_of("will").unwrap();
    farm.ranch.node(leader).unwrap().kill().unwrap();
    farm.write(&key, &[("copy", HORSES)]).await;
    assert_eq!(paths(&farm.settled("pony").await).len(), 2);
    farm.ranch.node(leader).unwrap().start().unwrap();
    farm.restart().await;
    assert_eq!(paths(&farm.settled("pony").await).len(), 2);
    assert_eq!(farm.model.take("passage: "), [""; 0]);

    for node in farm.ranch.node_ids() {
        farm.ranch.node(node).unwrap().set_env("RANCH_EMBEDDINGS_MODEL", Some("second"));
    }
    farm.model.state().extra_dimensions = 3;
    farm.restart().await;
    assert_eq!(paths(&farm.settled("vehicle").await)[0], "moved/a");
    let again: BTreeSet<_> = farm.model.take("passage: ").into_iter().collect();
    assert_eq!(again, [MACHINES, added, HORSES].map(str::to_owned).into());
    farm.run("verify-state").await;
}
