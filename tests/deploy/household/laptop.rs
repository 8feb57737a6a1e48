//! The laptop, which enters its key only on the first day. It appends 1, 2, 3 and so on to a
//! scroll, and keeps a folder in sync.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use crate::deploy::{Machines, output_of, paste};

/// The operator has other contexts on the same machine, so that they cannot help this one.
const AS_OWNER: &str = "mkdir -p /laptop/vault; cd /laptop; export HOME=/laptop";

const START: &str = r"
(for ((n = 1; ; n++)); do
  while [ -e closed ]; do touch asleep; sleep 0.2; done
  echo $n | ranch append numbers.txt --patience-s 180 >/dev/null || touch failed
  echo $n >> sent; sleep 1
done) > writes.log 2>&1 &
touch sent
ranch sync vault notes/ --watch > sync.log 2>&1 &";

/// Waits for a write that starts after this moment.
const NEXT_WRITE: &str =
    "n=$(($(wc -l < sent) + 2)); until [ -e failed ] || grep -qx $n sent; do sleep 0.3; done";

const CHECK_WRITES: &str = r"
[ ! -e failed ] || { tail writes.log; false; }
ranch read numbers.txt > stored
[ $(wc -l < stored) -ge $n ]
seq $(wc -l < stored) | diff - stored";

const CHECK_SYNC: &str = r"
for _ in $(seq 180); do ranch read notes/diary.md | cmp - vault/diary.md && exit; sleep 1; done 2>&-
tail sync.log; false";

pub struct Laptop<'a>(pub &'a Machines);

impl Laptop<'_> {
    fn run(&self, script: &str) -> String {
        output_of(self.0, "desk", &format!("{AS_OWNER}\n{script}"))
    }

    /// Pastes the last login line in `printed`, and answers its prompt with `key`.
    pub fn log_in(&self, printed: &str, key: &str) {
        self.run(&paste(&format!("echo {key} | ranch login …"), printed));
    }

    pub fn start(&self) {
        self.run(START);
    }

    /// Stops appending. The sync keeps running.
    pub fn pause(&self) {
        self.run("rm -f asleep; touch closed; until [ -e asleep ]; do sleep 0.2; done");
    }

    pub fn resume(&self) {
        self.run("rm closed");
    }

    /// No write has failed, each is stored once, and the sync still uploads.
    pub fn has_lost_nothing(&self) {
        self.run(&format!("date >> vault/diary.md; {NEXT_WRITE}{CHECK_WRITES}{CHECK_SYNC}"));
    }

    /// Creates a key, and returns it once it has expired.
    pub fn expired_key(&self, label: &str) -> String {
        let add = format!("ranch key add {label} --expires-at 10s --patience-s 180");
        let wait = "while ranch read numbers.txt --key $key >/dev/null; do sleep 1; done";
        self.run(&format!("key=$({add}); {wait}; printf $key"))
    }

    /// Whether its contexts contain this text.
    pub fn has_stored(&self, text: &str) -> bool {
        self.run("cat .config/ranch/contexts.*").contains(text)
    }

    pub fn knows_exactly(&self, routers: impl Iterator<Item = Ipv4Addr>) {
        let listed = self.run("ranch context list");
        let known: BTreeSet<Ipv4Addr> = (listed.split("https://").skip(1))
            .map(|url| url.split(':').next().unwrap().parse().unwrap())
            .collect();
        assert_eq!(known, routers.collect(), "{listed}");
    }
}
