//! R29: a command keeps both of two edits, and refuses input that has several meanings.

use crate::cli::shell::Shell;

#[tokio::test]
async fn an_ambiguous_merge_or_argument_loses_nothing() {
    let shell = Shell::start().await;
    let [base, mine, theirs] = ["[5, 3, 0, 0]", "[5, 3, 3, 0]", "[5, 0, 0, 0]"];
    shell.save("barn/stock.json", base);
    shell.out("ranch sync barn barn/").await;
    shell.out(&format!("ranch write barn/stock.json '{theirs}'")).await;
    shell.save("barn/stock.json", mine);
    shell.run("ranch sync barn").await;
    assert_eq!(shell.file("barn/stock.json"), theirs);
    assert_eq!(shell.out("cat barn/*conflict*").await, mine);

    for (line, cause) in [
        ("ranch revert barn/stock.json --at 1799999999", "does not exist yet"),
        ("ranch delete barn/stock.json --key ''", "empty"),
        ("ranch delete barn/stock.json --phext ''", "empty"),
    ] {
        shell.fails(line, cause).await;
    }
    assert_eq!(shell.out("ranch read barn/stock.json").await, theirs);
}
