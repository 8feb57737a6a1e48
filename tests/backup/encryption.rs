//! Encrypted backups hide their contents, and every change of an object is detected.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::backup::{back_up, backups, chunk_files, fill, out, path, run, tenant_data};
use crate::support::{assert_refused, files_below, parse_json, refusal, small_ranch, stdout, text};

/// Whether a file below `dir` has `word` in its name or contents.
fn reveals(dir: &Path, word: &str) -> bool {
    files_below(dir)
        .iter()
        .any(|(file, bytes)| path(file).contains(word) || text(bytes).contains(word))
}

#[tokio::test]
async fn an_encrypted_backup_needs_its_key_and_detects_changes() {
    let (ranch, key) = small_ranch("william").await;
    // This chunk is too short to be compressed, which would also hide its text.
    fill(&ranch, &key, 0..1, 40).await;
    let (dir, plain) = (backups(&ranch), ranch.dir().join("plain"));
    let [key_file, other_key] = ["backup.key", "other.key"].map(|name| ranch.dir().join(name));
    for file in [&key_file, &other_key] {
        assert_eq!(out(&ranch, &["backup", "--new-key", path(file)]).await, "");
    }
    assert_eq!(fs::metadata(&key_file).unwrap().permissions().mode() & 0o777, 0o600);
    let with_key = async |key: &Path, args: &[&str]| {
        run(&ranch, &[args, &["--encryption-key-file", path(key)]].concat()).await
    };
    for new_chunks in [2, 0] {
        let taken = with_key(&key_file, &["backup", path(&dir), "--json"]).await;
        let taken = parse_json(&stdout(&taken));
        assert_eq!(taken["new_chunks"], new_chunks, "{taken}");
    }
    back_up(&ranch, &plain).await;
    let chunk = chunk_files(&plain).remove(0);
    for word in ["william", "hay hay", chunk.file_name().unwrap().to_str().unwrap()] {
        assert!(reveals(&plain, word) && !reveals(&dir, word), "{word}");
    }

    for command in ["backup", "verify", "restore"] {
        let message = refusal(&with_key(&other_key, &[command, path(&dir)]).await);
        assert!(message.contains("wrong encryption key"), "{message}");
        assert_refused(&run(&ranch, &[command, path(&dir)]).await, &["is encrypted: pass its key"]);
        assert_refused(&with_key(&key_file, &[command, path(&plain)]).await, &["is not encrypted"]);
    }
    let verify = ["verify", path(&dir)];
    // The id has no data, and only the next backup compares it.
    for file in files_below(&dir).into_keys().filter(|file| !file.ends_with("id")) {
        let whole = fs::read(&file).unwrap();
        let mut changed = whole.clone();
        // Lock files are empty.
        let Some(byte) = changed.get_mut(whole.len() / 2) else { continue };
        *byte ^= 1;
        fs::write(&file, changed).unwrap();
        assert!(!with_key(&key_file, &verify).await.status.success(), "{}", file.display());
        fs::write(&file, whole).unwrap();
    }
    stdout(&with_key(&key_file, &verify).await);
    stdout(&with_key(&key_file, &["restore", path(&dir), "--tenant=william", "--as=copy"]).await);
    let expected = tenant_data(&ranch, "william", &["barn"]).await;
    assert_eq!(tenant_data(&ranch, "copy", &["barn"]).await, expected);
}
