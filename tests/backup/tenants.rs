//! Restores one tenant of a backup into a ranch with others.

use ranch_chaos::Layout;

use crate::backup::{at, back_up, backups, fill, out, path, run, tenant_data};
use crate::support::{self, admin_get, judge_without_failures, launch, refusal};

/// R1, R7: writers of another tenant are not affected.
#[tokio::test]
async fn a_tenant_is_restored_under_a_new_id_or_its_own() {
    let (ranch, key) = launch(&Layout::default(), "will").await;
    let other = ranch.add_tenant("other").await.unwrap();
    fill(&ranch, &key, 0..300, 1_000).await;
    fill(&ranch, &other, 0..50, 1_000).await;
    out(&ranch, &["tenant", "set", "will", "--weight", "5"]).await;
    let dir = backups(&ranch);
    back_up(&ranch, &dir).await;
    let before = tenant_data(&ranch, "will", &["barn"]).await;
    let mut client = ranch.client(Some(&key));
    client.write("barn", &at(1), "changed later").await.unwrap();
    let busy = ranch.add_tenant("busy").await.unwrap();
    let running = support::load(&ranch, "busy", &busy, 74).await;

    // Under a new id, it gets a new key, which is shown once.
    let new = out(&ranch, &["restore", path(&dir), "--tenant", "will", "--as", "old"]).await;
    assert!(new.starts_with("pmb-v1-"), "{new}");
    assert_eq!(tenant_data(&ranch, "old", &["barn"]).await, before);
    assert_eq!(admin_get(&ranch, "tenants/old").await["weight"], 5);
    let read = ranch.client(Some(&new)).read("barn", &at(1)).await.unwrap();
    assert!(read.status == 200 && read.text().starts_with("1 hay"), "{}", read.text());
    let read = ranch.client(Some(&key)).read("barn", &at(1)).await.unwrap();
    assert_eq!(read.text(), "changed later", "the existing tenant is unchanged");
    let again = run(&ranch, &["restore", path(&dir), "--tenant", "will", "--as", "old"]).await;
    assert!(refusal(&again).contains("tenant old already exists"));
    assert!(refusal(&again).contains("an earlier restore of tenant old has finished"));

    // Under its own id, its old keys are available again.
    out(&ranch, &["tenant", "purge", "will", "--yes"]).await;
    assert_eq!(ranch.client(Some(&key)).read("barn", &at(1)).await.unwrap().status, 401);
    let message = out(&ranch, &["restore", path(&dir), "--tenant", "will"]).await;
    assert_eq!(message, "", "no key is created");
    assert_eq!(tenant_data(&ranch, "will", &["barn"]).await, before);
    let read = ranch.client(Some(&key)).read("barn", &at(1)).await.unwrap();
    assert!(read.text().starts_with("1 hay"), "{}", read.text());
    // At revision 301, the scroll had a text that the backup lacks.
    for target in ["select?p=barn&c=1.1.1/1.1.1/1.1.2&at=301", "list?p=barn&at=301"] {
        assert_eq!(client.get(&format!("/api/v2/{target}")).await.unwrap().status, 410, "{target}");
    }
    // A watcher has seen revision 301, which the backup lacks.
    fill(&ranch, &key, 0..5, 10).await;
    let mut watch =
        async |from: u64| client.get(&format!("/api/v2/watch?wait=0&from={from}")).await.unwrap();
    assert_eq!(watch(301).await.status, 410);
    let all = watch(0).await.json();
    assert_eq!(all["changes"].as_array().unwrap().len(), 300);
    assert_eq!(watch(all["revision"].as_u64().unwrap()).await.status, 200);
    let others = admin_get(&ranch, "tenants/other/stats").await;
    assert_eq!(others["scrolls"], 50);
    judge_without_failures(&ranch, running).await;
}
