//! A node in a container, which cannot listen on the address at which others reach it.

use ranch_chaos::layout::free_ports;
use ranch_chaos::wait::until;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

use crate::support::{LIMIT, binary};

#[tokio::test]
async fn a_node_listens_on_bind_instead_of_addr() {
    let dir = tempfile::tempdir().unwrap();
    let outside = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (addr, bind) = (outside.local_addr().unwrap(), free_ports(1).unwrap()[0]);
    let config = format!(
        "[cluster]\nshards = 1\n[[node]]\nid = 1\nname = 'one'\naddr = '{addr}'\nbind = '{bind}'\n\
         data_dir = 'data/one'\n"
    );
    std::fs::write(dir.path().join("ranch.toml"), config).unwrap();
    let mut command = Command::from(binary());
    command.args(["node", "--name", "one"]).current_dir(dir.path()).kill_on_drop(true);
    let mut node = command.spawn().unwrap();
    let connect = async || TcpStream::connect(bind).await.ok();
    until("the node", LIMIT, connect).await.unwrap();
    node.kill().await.unwrap();
}
