//! Stored keys and synced folders survive further logins, and changes to the list of routers.

use std::fs;

use serde_json::Value;

use super::User;
use crate::support::{as_admin, refusal, save, small_ranch, stdout, text};

#[tokio::test]
async fn a_login_overwrites_only_a_key_that_is_rejected() {
    let ((ranch, first), user) = (small_ranch("will").await, User::new());
    let second = stdout(&as_admin(&ranch, ["tenant", "key", "add", "will"]).await);
    let (url, name) = (ranch.url(), format!("will@{}", ranch.addr()));
    let log_in =
        |key: &str| user.json(&format!("login {url} --key {}", key.trim()))["context"].take();
    let key_of = |name: &str| user.json(&format!("whoami --context {name}"))["key_id"].take();
    assert_eq!(log_in(&first), name);
    let first_id = key_of(&name);
    for _ in 0..2 {
        assert_eq!(log_in(&second), format!("{name}-2"), "a working key was discarded");
    }
    assert_eq!(key_of(&name), first_id);
    user.log_in(&ranch, &first, "home");
    user.log_in(&ranch, &second, "home");
    assert_eq!(key_of("home-old"), first_id);

    stdout(
        &as_admin(&ranch, ["tenant", "key", "revoke", "will", first_id.as_str().unwrap()]).await,
    );
    assert_eq!(log_in(&second), name);

    stdout(&user.run("logout"));
    assert!(refusal(&user.run("logout")).contains("no current context"));
    stdout(&user.run("logout --context home-old"));
    assert!(!fs::read_to_string(user.contexts_file()).unwrap().contains(&first));
}

#[tokio::test]
async fn routers_are_added_and_reordered() {
    let ((ranch, key), user) = (small_ranch("will").await, User::new());
    let (url, down) = (ranch.url(), format!("http://{}", user.default_addr));
    user.log_in(&ranch, &key, "home");
    let sync = |note: &str, options: &str| {
        save(&user.home().join("vault"), note, note);
        let synced = user.run(&format!("sync vault notes/{options}"));
        assert!(stdout(&synced).contains(note));
        text(&synced.stderr)
    };
    sync("a.md", "");
    // The other ranch would reject the key if it got it.
    let (other, _) = small_ranch("bob").await;
    assert!(sync("b.md", &format!(" --url {},{url}", other.url())).contains("not using"));
    assert!(refusal(&user.run(&format!("login {url},{}", other.url()))).contains("another ranch"));

    let login = text(&user.run(&format!("login {down},{url}")).stderr);
    assert!(login.contains("not answering") && login.contains("the context home"), "{login}");
    sync("c.md", " --patience-s 0");
    assert!(!sync("d.md", &format!(" --url {url},{down}")).contains("not using"));
    // Clients of 0.5.0 need a single address here.
    let stored: Value = serde_json::from_slice(&fs::read(user.contexts_file()).unwrap()).unwrap();
    assert_eq!(stored["contexts"]["home"]["url"], down);
}
