//! `ranch sync` with a real cluster. The crate `ranch-sync` has the seeded tests of its engine.

mod copies;
mod everyday;
mod large;
mod moves;
mod processes;
mod secrets;
mod status;
mod stops;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use ranch_chaos::Ranch;
use ranch_sync::walk::walk;

use crate::support::{cli, save, small_ranch, stdout};

type Files = BTreeMap<String, Vec<u8>>;

/// A cluster of one node with the tenant `will`, and the empty folders `a` and `b`.
struct Setup {
    ranch: Ranch,
    key: String,
    a: PathBuf,
    b: PathBuf,
}

impl Setup {
    async fn new() -> Self {
        let (ranch, key) = small_ranch("will").await;
        let [a, b] = ["a", "b"].map(|name| ranch.dir().join("folders").join(name));
        fs::create_dir_all(&a).and_then(|()| fs::create_dir(&b)).unwrap();
        Self { ranch, key, a, b }
    }

    /// Runs a command whose arguments have no spaces, and returns its output.
    async fn run(&self, line: &str) -> String {
        stdout(&cli(&self.ranch, &self.key, line.split(' ')).await)
    }

    async fn try_sync(&self, key: &str, folder: &Path, options: &str) -> Output {
        let words = ["sync", folder.to_str().unwrap()].into_iter();
        cli(&self.ranch, key, words.chain(options.split_whitespace())).await
    }

    /// Syncs a folder with `notes/`. Returns the lines of the changes, with single spaces.
    async fn sync(&self, folder: &Path) -> Vec<String> {
        self.sync_with(folder, "notes/").await
    }

    async fn sync_with(&self, folder: &Path, options: &str) -> Vec<String> {
        let output = stdout(&self.try_sync(&self.key, folder, options).await);
        output.lines().map(|it| it.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    }

    async fn add_key(&self, options: &str) -> String {
        self.run(&format!("tenant key add will {options}")).await.trim().to_owned()
    }
}

fn read(folder: &Path, path: &str) -> String {
    fs::read_to_string(folder.join(path)).unwrap_or_default()
}

/// All regular files but the state of the sync.
fn files(folder: &Path) -> Files {
    let mut files = Files::new();
    let walked = walk(folder, |found| {
        if found.entry.file_type().unwrap().is_file() {
            files.insert(found.path.to_owned(), fs::read(found.entry.path()).unwrap());
        }
        found.path != ".ranch-sync"
    });
    assert!(walked.unwrap().is_empty());
    files
}
