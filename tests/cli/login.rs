//! `ranch login`, `ranch whoami`, contexts, and which ranch a command uses.

mod invalid;
mod kept_keys;
mod precedence;
mod synced_folders;

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use ranch_chaos::Ranch;
use ranch_chaos::layout::{free_ports, scratch_dir};
use ranch_chaos::ranch::ADMIN_KEY;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{BINARY, refusal, small_ranch, stdout, text};

/// A user with an empty home, and none of the variables of the tests.
pub struct User {
    home: TempDir,
    /// Takes the place of the default address, at which a real ranch may run.
    default_addr: String,
}

impl User {
    pub fn new() -> Self {
        Self { home: scratch_dir().unwrap(), default_addr: free_ports(1).unwrap()[0].to_string() }
    }

    pub fn home(&self) -> &Path {
        self.home.path()
    }

    fn contexts_file(&self) -> PathBuf {
        self.home().join(".config/ranch/contexts.json")
    }

    /// A command line whose words have no spaces. It may begin with variables, as in a shell.
    pub fn command(&self, line: &str) -> Command {
        let mut command = self.program(BINARY);
        let is_variable = |word: &&str| word.contains('=');
        let variables = line.split(' ').take_while(is_variable).filter_map(|it| it.split_once('='));
        command.envs(variables).args(line.split(' ').skip_while(is_variable));
        command
    }

    fn program(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.home()).env_clear().env("HOME", self.home());
        command.env("RANCH_ROUTER_LISTEN", &self.default_addr).stdin(Stdio::null());
        command
    }

    pub fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    fn run_with_input(&self, line: &str, input: impl AsRef<[u8]>) -> Output {
        let mut command = self.command(line);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // A command that fails early does not read its input.
        let _ = child.stdin.take().unwrap().write_all(input.as_ref());
        child.wait_with_output().unwrap()
    }

    pub fn log_in(&self, ranch: &Ranch, key: &str, name: &str) {
        stdout(&self.run_with_input(&format!("login {} --name {name}", ranch.url()), key));
    }

    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&stdout(&self.run(&format!("{line} --json")))).unwrap()
    }
}

#[tokio::test]
async fn after_a_login_commands_need_no_variable() {
    let ((ranch, key), user) = (small_ranch("will").await, User::new());
    let login = user.run_with_input(&format!("login {}", ranch.addr()), format!("{key}\r\n"));
    assert_eq!(stdout(&login), "");
    let name = format!("will@{}", ranch.addr());
    assert!(text(&login.stderr).contains(&name), "{}", text(&login.stderr));
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    let file = user.contexts_file();
    assert_eq!((mode(&file), mode(file.parent().unwrap())), (0o600, 0o700));

    stdout(&user.run("write a.md hay"));
    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call",
        "params": {"name": "read_scroll", "arguments": {"coordinate": "a.md"}}});
    assert!(stdout(&user.run_with_input("mcp", format!("{call}\n"))).contains("hay"));
    let me = user.json("whoami");
    assert_eq!((&me["tenant_id"], &me["context"]), (&json!("will"), &json!(name)));
    for line in ["whoami", "whoami --json", "context list", "context list --json"] {
        let printed = stdout(&user.run(line));
        assert!(printed.contains(&name) && !printed.contains(&key), "{printed}");
    }
}

#[tokio::test]
async fn contexts_are_switched_and_removed() {
    let ((ranch, key), user) = (small_ranch("will").await, User::new());
    user.log_in(&ranch, &key, "home");
    user.log_in(&ranch, &ranch.add_tenant("ann").await.unwrap(), "work");
    assert_eq!(user.json("whoami")["tenant_id"], "ann");
    stdout(&user.run("context use home"));
    assert_eq!(user.json("whoami")["tenant_id"], "will");
    assert!(refusal(&user.run("context use hoem")).contains("choose one of home, work"));
    stdout(&user.run("context remove home"));
    assert!(!fs::read_to_string(user.contexts_file()).unwrap().contains(&key));
    let left = json!({
        "name": "work", "url": ranch.url(), "tenant_id": "ann", "admin": false, "current": false
    });
    assert_eq!(user.json("context list")["results"], json!([left]));
    assert!(refusal(&user.run("read a.md --patience-s 0")).contains(&user.default_addr));
}

#[tokio::test]
async fn an_administrator_logs_in_and_gets_the_line_for_a_new_key() {
    let ((ranch, _), admin, ann) = (small_ranch("will").await, User::new(), User::new());
    admin.log_in(&ranch, ADMIN_KEY, "admin");
    assert_eq!(admin.json("whoami")["admin"], true);
    for line in ["tenant add ann", "tenant key add ann --role ro", "admin-key add"] {
        let added = admin.run(line);
        let (key, notices) = (stdout(&added), text(&added.stderr));
        assert!(key.lines().count() == 1 && !notices.contains(key.trim()), "{key}{notices}");
        let login = notices.lines().find_map(|it| it.trim().strip_prefix("ranch ")).unwrap();
        stdout(&ann.run_with_input(login, key));
    }
    stdout(&ann.run(&format!("logout --context ann@{}", ranch.addr())));
    // The current context has the admin key, and the other one the only key of a tenant.
    stdout(&ann.run("tenant list"));
    assert!(refusal(&ann.run("write a.md hay")).contains("403"));
    assert!(refusal(&admin.run("list --context admin")).contains("needs the key of a tenant"));
}

#[tokio::test]
async fn concurrent_logins_are_all_stored() {
    let ((ranch, key), user) = (small_ranch("will").await, User::new());
    let line = |number| format!("RANCH_KEY={key} login {} --name c{number}", ranch.url());
    let start = |number| user.command(&line(number)).stderr(Stdio::piped()).spawn().unwrap();
    for child in (0..12).map(start).collect::<Vec<_>>() {
        stdout(&child.wait_with_output().unwrap());
    }
    assert_eq!(user.json("context list")["results"].as_array().unwrap().len(), 12);
}

#[tokio::test]
async fn a_terminal_does_not_show_the_key() {
    let Some(script) = crate::support::programs::find_or_skip("script") else { return };
    let ((ranch, key), user) = (small_ranch("will").await, User::new());
    let typing = format!(
        "(until grep -qs 'Key for' screen; do sleep 0.05; done; echo {key}) | \
         {} -qefc '{BINARY} login {}' screen",
        script.display(),
        ranch.url()
    );
    let mut shell = user.program("/usr/bin/timeout");
    let screen = stdout(&shell.args(["60", "/bin/sh", "-c", &typing]).output().unwrap());
    assert!(screen.contains("as tenant will") && !screen.contains(&key), "{screen}");
}
