//! A new machine whose `ranch.toml` has addresses of other machines than it names.

use std::fs;

use ranch_chaos::Layout;

use crate::lifecycle::status::wait_until_settled;
use crate::lifecycle::{LIMIT, TENANT};
use crate::support::launch;

#[tokio::test]
async fn a_machine_with_wrong_addresses_exits_and_names_them() {
    // With TLS, the machine would already fail because its certificate does not match.
    let layout = Layout { spare: 1, plain: true, ..Layout::default() };
    let (mut ranch, _key) = launch(&layout, TENANT).await;
    ranch.list_node(4).unwrap();
    let right = fs::read_to_string(ranch.config()).unwrap();
    let addr = |id: u32| ranch.node_config(id).unwrap().addr.to_string();
    let [first, second, third] = [1, 2, 3].map(addr);
    let exchanged = right
        .replace(&first, "first")
        .replace(&second, &first)
        .replace(&third, &second)
        .replace("first", &third);
    for (wrong, reason, remedy) in [
        (
            right.replace("name = \"test\"", "name = \"farm\""),
            "is a machine of the ranch `test`, and this ranch.toml is for `farm`",
            "correct [cluster] name, or the address of node",
        ),
        (exchanged, "the address of node", "correct the addresses in ranch.toml"),
    ] {
        fs::write(ranch.config(), wrong).unwrap();
        let node = ranch.node(4).unwrap();
        node.start().unwrap();
        let exit = node.wait_exit(LIMIT).await.expect("it exits");
        let log = node.log();
        assert!(!exit.success() && log.contains(reason) && log.contains(remedy), "{log}");
        let status = ranch.cluster().await.unwrap();
        assert_eq!(status.nodes.len(), 3, "{status:#?}");
    }
    // One correct address is sufficient, since another machine may have got an old address.
    let moved = right.replace(&second, "second").replace(&third, &second).replace("second", &third);
    fs::write(ranch.config(), moved).unwrap();
    ranch.node(4).unwrap().start().unwrap();
    wait_until_settled(&ranch, &[1, 2, 3, 4], 3).await;
    let warning = format!("at {third}, the address of node 2, is node 3");
    let log = ranch.node(4).unwrap().log();
    assert!(log.contains(&warning), "{log}");
}
