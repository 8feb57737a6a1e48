//! The rows of the table. Add each new command here.
//!
//! `{t}` stands for the tenant of a cell, and `{backups}` for a place of backups, followed by a
//! folder. `state.rs` describes the scrolls and files with which a cell begins.

pub struct Row {
    /// The arguments, separated by blanks.
    pub line: &'static str,
    /// Texts that the output and the state afterwards have exactly once; after `!`, not at all.
    pub expected: &'static [&'static str],
    pub tenant: Tenant,
    pub input: &'static str,
    /// A command that runs first, without faults. `{id}` stands for `key_id` in its output.
    pub before: Option<&'static str>,
    /// A command that runs last, without faults. Its output counts as state.
    pub after: Option<&'static str>,
    /// An error with which the command has done its job, too: it reports slow nodes, as a busy
    /// machine has them.
    pub verdict: Option<&'static str>,
    /// Whether it is a health check, which retries only on request.
    pub is_check: bool,
}

/// The tenant with which a cell begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tenant {
    None,
    Small,
    /// With the large scroll.
    Large,
}

pub const fn row(line: &'static str, expected: &'static [&'static str]) -> Row {
    let (before, after, verdict) = (None, None, None);
    Row {
        line,
        expected,
        tenant: Tenant::Small,
        input: "",
        before,
        after,
        verdict,
        is_check: false,
    }
}

impl Row {
    const fn tenant(self, tenant: Tenant) -> Self {
        Self { tenant, ..self }
    }

    const fn input(self, input: &'static str) -> Self {
        Self { input, ..self }
    }

    pub const fn before(self, line: &'static str) -> Self {
        Self { before: Some(line), ..self }
    }

    const fn after(self, line: &'static str) -> Self {
        Self { after: Some(line), ..self }
    }

    const fn check(self) -> Self {
        Self { is_check: true, ..self }
    }

    pub const fn or_verdict(self, error: &'static str) -> Self {
        Self { verdict: Some(error), ..self }
    }
}

/// A row for a command that needs no tenant.
pub const fn global(line: &'static str, expected: &'static [&'static str]) -> Row {
    row(line, expected).tenant(Tenant::None)
}

macro_rules! tool_call {
    ($name:literal, $arguments:literal) => {
        concat!(
            r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":""#,
            $name,
            r#"","arguments":{"coordinate":"notes/a.md","#,
            $arguments,
            "}}}"
        )
    };
}

pub const SCROLLS: &[Row] = &[
    row("login --json", &["\"tenant_id\": \"{t}\""]),
    row("whoami --json", &["\"tenant_id\": \"{t}\""]),
    row("usage", &["in 2 scrolls", "from the beginning"]),
    row("read large.md --output saved.md", &["file saved.md = LARGE"]).tenant(Tenant::Large),
    row("read large.md", &["stdout = LARGE"]).tenant(Tenant::Large),
    row("write new.md", &["scroll new.md = LARGE @4"]).input("LARGE"),
    row("write new.md straw --if-absent", &["scroll new.md = straw @4"]),
    row("edit notes/a.md", &["scroll notes/a.md = grass @4"]),
    row("append notes/a.md ,straw", &["scroll notes/a.md = hay,straw @4"]),
    row("touch notes/a.md --ttl 1h", &["scroll notes/a.md = hay @2 expires"]),
    row("delete notes/a.md", &["Removed 3 bytes", "!scroll notes/a.md"]),
    row("delete -r notes/", &["deleted 2 scroll", "!scroll notes/"]),
    row("delete -r notes/ --erase", &["deleted 2 scroll", "erased the history", "!scroll notes/"]),
    row("mv notes/ old/", &["moved 2 scroll", "scroll old/a.md = hay", "!scroll notes/"]),
    row("cp notes/ old/", &["copied 2 scroll", "scroll old/b.md = oats", "scroll notes/b.md"]),
    row("operations --json", &["\"operations\": []"]),
    row("list", &["stdout = notes/a.md\nnotes/b.md\n"]),
    row("phexts", &["stdout = index\n"]),
    row("search oats --json", &["\"notes/b.md\""]),
    row("history notes/a.md", &["stdout = 2\t", "\n1\t"]),
    row("history notes/a.md --erase", &["erased 1 ", "versions of the first note: 1"]),
    row("revert notes/a.md --at 1", &["scroll notes/a.md = weeds @4"]),
    row("revert -r notes/ --at 1", &["reverted 2 scroll", "scroll notes/a.md = weeds"]),
    row("diff --at 1 --patch", &["-weeds", "+hay", "+oats"]),
    row("watch --from 1 --limit 2", &["2\twrite", "3\twrite"]),
    row("lock job -- mkdir ran", &["folder ran", "!scroll job"]),
    row("sync in notes/", &["scroll notes/large.md = LARGE", "file in/a.md = hay", "!conflict"]),
    row("sync in --status", &["stdout = in step with notes/"]).before("sync in notes/"),
    row("import in/", &["scroll large.md = LARGE", "scroll c.md = bran"]),
    row("export out/", &["file out/large.md = LARGE", "file out/notes/b.md"]).tenant(Tenant::Large),
    row("mcp", &["scroll notes/a.md = hay,straw @4", "\"isError\":false"])
        .input(tool_call!("append_scroll", r#""text":",straw""#)),
    row("mcp", &["scroll notes/a.md = grass @4", "\"isError\":false"])
        .input(tool_call!("edit_scroll", r#""old_text":"hay","new_text":"grass""#)),
    row("mcp", &["scroll notes/a.md = hayloft @4", "\"isError\":false"])
        .input(tool_call!("edit_scroll", r#""old_text":"hay","new_text":"hayloft""#)),
];

pub const TENANTS: &[Row] = &[
    global("tenant add {t}", &["tenant active", "1 keys", "the printed key works"]),
    global("tenant add {t} --tenant-key {t}-0123456789abcdef", &["the printed key works"]),
    row("tenant list", &["\n{t} "]),
    row("tenant show {t} --json", &["\"{t}\""]),
    row("tenant stats {t} --json", &["\"{t}\""]),
    row("tenant set {t} --quota-mb 7", &["quota 7"]),
    row("tenant quota {t} 7", &["quota 7"]),
    row("tenant disable {t}", &["tenant disabled"]),
    row("tenant enable {t}", &["tenant active"]).before("tenant disable {t}"),
    row("tenant purge {t} --yes", &["!tenant active"]),
    row("tenant erase {t} notes/ --yes", &["deleted 2 scroll", "!scroll notes/"]),
    row("tenant accept-loss {t}", &["has no marked loss"]),
    row("tenant key add {t} --json", &["2 keys", "\"key_id\"", "the printed key works"]),
    row("tenant key list {t}", &[" rw "]),
    row("tenant key revoke {t} {id}", &["1 keys", "revoked"]).before("tenant key add {t} --json"),
    row("key add claude --json", &["2 keys", "\"key_id\"", "the printed key works"]),
    row("key list", &["claude"]).before("key add claude --json"),
    row("key revoke claude", &["1 keys", "revoked"]).before("key add claude --json"),
    row("tenant move {t} --shard 2 --wait", &["is on shard 2"]),
    global("tenant top --seconds 1", &["TENANT"]),
    row("tenant archive {t} t.tar", &["\"text\":\"LARGE\"", "\"text\":\"oats\""])
        .tenant(Tenant::Large),
    global("admin-key list", &["\nfirst "]),
    global(
        "admin-key add --label {t} --json",
        &["1 admin keys", "\"key_id\"", "printed key works"],
    ),
    global("admin-key revoke {id}", &["0 admin keys"]).before("admin-key add --label {t} --json"),
];

/// All cells share the state that these commands change, so only their output is checked.
pub const CLUSTER: &[Row] = &[
    global("verify-state --json", &["\"meta\""]).check(),
    global("status", &["cluster version"]).or_verdict("PROBLEM: ").check(),
    global("cluster set --balance-tenants on", &["balance tenants: on"]),
    global("cluster plan", &["PLANNED"]),
    global("notify --off", &["notifications are off"]),
    global("node drain node3", &["node3 leads nothing"]),
    global("node undrain node1", &["node1 may lead again"]),
    global("node token", &["stdout = ranch-join-"]),
    global("certs revoke 0123456789abcdef0123456789abcdef", &["is revoked"]),
    global("upgrade --finish", &["cluster version"]).or_verdict("so its version is unknown"),
    global("recover", &["Nothing to recover"]),
];

pub const BACKUPS: &[Row] =
    &[global("backup {backups}{t}", &["is intact: 3 scrolls"]).after("verify {backups}{t}")];

/// These commands talk only to the storage.
pub const REPOSITORIES: &[Row] = &[
    global("verify {backups}will", &["is intact: 3 scrolls"]),
    global("backup {backups}will --list --json", &["\"scrolls\": 3"]),
];

pub const RESTORES: &[Row] = &[
    global(
        "restore {backups}will --tenant will --as {t}",
        &["tenant active", "scroll large.md = LARGE", "the printed key works"],
    ),
    row(
        "restore {backups}will --tenant will --as {t} --in-place --allow-other-origin",
        &["1 created", "scroll large.md = LARGE @4"],
    ),
];

/// The commands that are not in the table, with the reason.
pub const OMITTED: &[(&[&str], &str)] = &[
    (&["completions", "debug log", "debug rows", "debug export"], "they use no network"),
    (&["context list", "context use", "context remove", "logout"], "they use no network"),
    (&["certs init", "certs issue", "certs rotate", "certs show"], "they use no network"),
    (&["certs ca", "node forget-cluster"], "they use no network"),
    (&["deploy"], "it uses SSH, and `tests/deploy` interrupts each of its steps"),
    (&["node secret", "node readmit"], "they are for listed machines, as in `join_secret.rs`"),
    (&["up", "init", "router", "node join"], "they are servers, whose links the scenarios test"),
    (&["reset", "node reconnect"], "they use no router"),
    (&["certs replace-ca"], "it needs a machine from `ranch init`, as in `tests/deploy`"),
    (&["doctor", "bench"], "they report failures as their result, so they must not hide them"),
    (&["node restart"], "each cell would need a cluster; it sends the requests of `node drain`"),
    (&["node remove"], "each cell would need a cluster; `special.rs` drops its responses"),
];

pub const TABLES: [&[Row]; 6] = [SCROLLS, TENANTS, CLUSTER, BACKUPS, REPOSITORIES, RESTORES];

pub fn all() -> impl Iterator<Item = &'static Row> {
    TABLES.into_iter().flatten()
}
