//! Compares the commands with a plain map of strings, for paths that resemble coordinates and
//! patterns. `PROPTEST_RNG_SEED` chooses other cases.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Output;

use fastrand::Rng;
use ranch_chaos::Ranch;
use ranch_proto::Coordinate;

use crate::support::{assert_contains, cli, files_below, small_ranch, stdout, text};

/// One for each group of words after the first, which all cases use.
const CASES: u64 = WORDS.len() as u64 - 1;
const STEPS: usize = 24;
/// Groups of words that an ambiguous parser would confuse.
const WORDS: &[&[&str]] = &[
    &["1.2", "1.2.3", "1.2.03", "v1.2.3", "1.1.1", "1.1"],
    &["2026", "12", "01", "1", "2026.01.05", "2026-12-17"],
    &["example.com", "example.com.au", "www.example.com", "10.0.0.1", "10.0.0"],
    &["app.log", "app.log.1", "app", "app.1", "app.1.1", "app.log.01"],
    &["a b", "a*", "ab", "*", "**", "%2A", "a;b", "1.2;", "50%", "a:b", "a\\b", "-a", "a+b"],
    &["tödo", "日記", "🐎", "Docs", "docs"],
];

type Texts = BTreeMap<String, String>;

struct Case<'a> {
    ranch: &'a Ranch,
    key: &'a str,
    phext: String,
    random: Rng,
    words: Vec<&'static str>,
    texts: Texts,
    /// The commands so far, for the message of a failure.
    log: Vec<String>,
}

/// The scrolls at and below a name, or only below it if it ends with a slash.
fn selected(texts: &Texts, name: &str) -> Texts {
    let folder = format!("{}/", name.strip_suffix('/').unwrap_or(name));
    let selected = texts.iter().filter(|(path, _)| *path == name || path.starts_with(&folder));
    selected.map(|(path, text)| (path.clone(), text.clone())).collect()
}

/// The texts of all files, by their paths in `folder`, except those that begin with a dot.
fn files(folder: &Path) -> Texts {
    let name = |file: &Path| file.strip_prefix(folder).unwrap().to_str().unwrap().to_owned();
    let all = files_below(folder).into_iter().map(|(file, bytes)| (name(&file), text(&bytes)));
    all.filter(|(name, _)| !name.starts_with('.')).collect()
}

impl Case<'_> {
    fn path(&mut self, words: usize) -> String {
        let words = (0..words).map(|_| self.words[self.random.usize(..self.words.len())]);
        words.collect::<Vec<_>>().join("/")
    }

    /// The first words of a path that exists, or any path.
    fn name(&mut self) -> String {
        let words = self.random.usize(1..=3);
        match self.random.choice(self.texts.keys()).filter(|_| self.random.u8(..4) > 0) {
            Some(path) => path.split('/').take(words).collect::<Vec<_>>().join("/"),
            None => self.path(words),
        }
    }

    /// A name with `./`, or at random without it if it is not a wildcard or a coordinate.
    fn spelled(&mut self, name: &str) -> String {
        let is_path = |text: &str| {
            Coordinate::parse(text).is_ok_and(|at| at.to_string() == text && at.path().is_some())
        };
        let is_plain = !name.contains(['*', ';'])
            && !name.starts_with('-')
            && is_path(name.trim_end_matches('/'));
        if is_plain && self.random.bool() { name.to_owned() } else { format!("./{name}") }
    }

    async fn run_with(&mut self, key: &str, args: &[&str]) -> Output {
        self.log.push(args.join("  "));
        cli(self.ranch, key, [args, &["--phext", &self.phext]].concat()).await
    }

    async fn run(&mut self, args: &[&str]) -> Output {
        self.run_with(self.key, args).await
    }

    async fn check_list(&mut self, key: &str, pattern: &str, expected: &Texts) {
        let output = self.run_with(key, &["list", pattern]).await;
        // A phext without visible scrolls does not exist.
        let is_absent = text(&output.stderr).contains("no phext");
        let lines = if is_absent { String::new() } else { stdout(&output) };
        let mut names: Vec<_> =
            lines.lines().map(|it| it.strip_prefix("./").unwrap_or(it)).collect();
        names.sort_unstable();
        assert_eq!(names, expected.keys().collect::<Vec<_>>(), "{:#?}", self.log);
    }

    async fn import(&mut self) {
        let folder = self.ranch.dir().join(format!("in-{}", self.phext));
        for number in 0..20 {
            let words = self.random.usize(2..=4).max(self.random.usize(..4));
            let (path, text) = (self.path(words), format!("file {number}"));
            let file = folder.join(&path);
            if fs::create_dir_all(file.parent().unwrap()).is_ok() && fs::write(file, &text).is_ok()
            {
                self.texts.insert(path, text);
            }
        }
        stdout(&self.run(&["import", folder.to_str().unwrap(), "--texts"]).await);
    }

    /// An export has every scroll, except those beside a folder of the same name.
    async fn export(&mut self, step: usize) {
        let folder = self.ranch.dir().join(format!("out-{}-{step}", self.phext));
        fs::create_dir(&folder).unwrap();
        let output = self.run(&["export", folder.to_str().unwrap()]).await;
        let (found, mut expected) = (files(&folder), self.texts.clone());
        expected.retain(|path, _| selected(&self.texts, path).len() == 1);
        assert_eq!(found, expected, "{:#?}", self.log);
        assert!(
            expected.is_empty() || output.status.success() == (expected == self.texts),
            "{output:?}"
        );
    }

    async fn transfer(&mut self, command: &str) {
        let (from, to) = (self.name(), self.name());
        let slash = if self.random.bool() { "/" } else { "" };
        let sources = selected(&self.texts, &format!("{from}{slash}"));
        let is_single = sources.len() == 1 && sources.contains_key(&from);
        let is_folder = !self.texts.contains_key(&to) && !selected(&self.texts, &to).is_empty();
        let last_word = from.rsplit('/').next().unwrap();
        let prefix = if is_single && is_folder { format!("{to}/{last_word}") } else { to.clone() };
        let target = |(path, text): (&String, &String)| {
            (format!("{prefix}{}", &path[from.len()..]), text.clone())
        };
        let targets: Texts = sources.iter().map(target).collect();
        let is_valid = !sources.is_empty()
            && !format!("{to}/").starts_with(&format!("{from}/"))
            && selected(&targets, &format!("{from}{slash}")).is_empty()
            && !targets.keys().any(|path| self.texts.contains_key(path));
        let args = [self.spelled(&format!("{from}{slash}")), self.spelled(&format!("{to}{slash}"))];
        let output = self.run(&[command, &args[0], &args[1]]).await;
        assert_eq!(output.status.success(), is_valid, "{} {:#?}", text(&output.stderr), self.log);
        if is_valid {
            self.texts.retain(|path, _| command == "cp" || !sources.contains_key(path));
            self.texts.extend(targets);
        }
    }

    async fn step(&mut self, step: usize) {
        let name = self.name() + if self.random.bool() { "/" } else { "" };
        let (pattern, scrolls) = (self.spelled(&name), selected(&self.texts, &name));
        match self.random.u8(..8) {
            0 | 1 => {
                let (path, text) = (self.path(3), format!("step {step}"));
                let address = self.spelled(&path);
                stdout(&self.run(&["write", &address, &text]).await);
                self.texts.insert(path, text);
            }
            2 | 3 => self.transfer("mv").await,
            4 => self.transfer("cp").await,
            5 => {
                self.check_list(self.key, &pattern, &scrolls).await;
                stdout(&self.run(&["delete", "-r", &pattern]).await);
                self.texts.retain(|path, _| !scrolls.contains_key(path));
            }
            _ => {
                let rule = serde_json::json!({"in": pattern}).to_string();
                let add = ["tenant", "key", "add", "will", "--scope", &rule];
                let key = stdout(&cli(self.ranch, self.key, add).await);
                self.check_list(key.trim(), "*", &scrolls).await;
            }
        }
        self.check_list(self.key, "*", &self.texts.clone()).await;
    }
}

#[tokio::test]
async fn commands_agree_with_a_map_of_strings() {
    let (ranch, key) = small_ranch("will").await;
    let seed: u64 = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    for seed in (0..CASES).map(|case| seed.wrapping_mul(CASES).wrapping_add(case)) {
        let mut random = Rng::with_seed(seed);
        // Few words make paths collide.
        let groups = [WORDS[0], WORDS[1 + seed as usize % (WORDS.len() - 1)]];
        let words = groups
            .iter()
            .flat_map(|group| random.choose_multiple(group.iter().copied(), 4))
            .collect();
        let (phext, texts, log) = (format!("seed{seed}"), Texts::new(), Vec::new());
        let mut case = Case { ranch: &ranch, key: &key, phext, random, words, texts, log };
        case.import().await;
        for step in 0..=STEPS {
            if step % (STEPS / 2) == 0 {
                case.export(step).await;
            }
            case.step(step).await;
        }
    }
}

#[tokio::test]
async fn an_exported_coordinate_is_imported_as_a_coordinate() {
    let (ranch, key) = small_ranch("will").await;
    let run = async |args: &[&str]| stdout(&cli(&ranch, &key, args).await);
    for address in ["1.2.3/1.1.1/1.1.1", "./4.5.6/1.1.1/1.1.1", "agent.1.1/notes/1.1.1"] {
        run(&["write", address, "text"]).await;
    }
    let folder = format!("{}/out/", ranch.dir().display());
    run(&["export", &folder]).await;
    run(&["import", &folder, "--texts", "--phext", "copy"]).await;
    assert_eq!(run(&["list", "--phext", "copy"]).await, run(&["list"]).await);
    let add = ["tenant", "key", "add", "will", "--scope", "cpoy:notes/"];
    assert_contains(&text(&cli(&ranch, &key, add).await.stderr), &["selects nothing yet", "copy"]);
}
