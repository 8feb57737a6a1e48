//! etcd 3 as a target, over gRPC. Only the two calls that are measured are defined: put, and a
//! linearizable range of one key. The field numbers are those of etcd's `rpc.proto` and `kv.proto`.

use std::collections::VecDeque;

use bytes::Bytes;
use http::uri::PathAndQuery;
use ranch_http_client::root_cause;
use ranch_platform::plural::counted;
use tonic::Request;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use super::load::Target;
use super::seats::{Seat, seats};
use super::{BenchArgs, BenchError};
use crate::error::CliError;

const PUT: PathAndQuery = PathAndQuery::from_static("/etcdserverpb.KV/Put");
const RANGE: PathAndQuery = PathAndQuery::from_static("/etcdserverpb.KV/Range");

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

/// The header of the response is ignored.
#[derive(Clone, PartialEq, prost::Message)]
struct PutResponse {}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

/// One client. It shares its connection with others.
pub struct EtcdClient {
    grpc: Grpc<Channel>,
    url: String,
    /// Each tenant has its own keys, as in a ranch.
    tenant: usize,
    size: usize,
}

/// Creates all clients. Distributes them over the addresses, and those of an address over its
/// connections.
pub async fn clients(args: &BenchArgs) -> Result<Vec<EtcdClient>, CliError> {
    let urls = &args.etcd_url;
    let mut connections = vec![VecDeque::new(); urls.len()];
    let count = urls.len().max(args.etcd_connections as usize);
    for (address, url) in urls.iter().enumerate().cycle().take(count) {
        let channel = connect(url).await.map_err(|error| BenchError::Unusable {
            target: url.clone(),
            reason: root_cause(&error),
        })?;
        connections[address].push_back(channel);
    }
    let client = |Seat { tenant, address }| {
        connections[address].rotate_left(1);
        let grpc = Grpc::new(connections[address][0].clone());
        EtcdClient { grpc, url: urls[address].clone(), tenant, size: args.size as usize }
    };
    Ok(seats(args, urls.len()).map(client).collect())
}

async fn connect(url: &str) -> Result<Channel, tonic::transport::Error> {
    Endpoint::from_shared(url.to_owned())?.tcp_nodelay(true).connect().await
}

impl EtcdClient {
    async fn call<Q, A>(&mut self, path: PathAndQuery, request: Q) -> Result<A, String>
    where
        Q: prost::Message + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        self.grpc.ready().await.map_err(|error| error.to_string())?;
        let codec = ProstCodec::<Q, A>::default();
        let answer = self.grpc.unary(Request::new(request), path, codec).await;
        let failure = |status: tonic::Status| format!("{:?}: {}", status.code(), status.message());
        answer.map(tonic::Response::into_inner).map_err(failure)
    }
}

fn key_bytes(tenant: usize, key: u32) -> Bytes {
    format!("ranch-bench/{tenant}/{key:08}").into()
}

impl Target for EtcdClient {
    fn name(&self) -> String {
        self.url.clone()
    }

    fn set_tenant(&mut self, tenant: usize) {
        self.tenant = tenant;
    }

    async fn read(&mut self, key: u32) -> Result<(), String> {
        let request = RangeRequest { key: key_bytes(self.tenant, key) };
        let answer: RangeResponse = self.call(RANGE, request).await?;
        match answer.kvs.first() {
            Some(found) if found.value.len() == self.size => Ok(()),
            Some(found) => {
                Err(format!("{}, not {}", counted(found.value.len(), "byte"), self.size))
            }
            None => Err("the key is missing".to_owned()),
        }
    }

    async fn write(&mut self, key: u32, text: Bytes) -> Result<(), String> {
        let request = PutRequest { key: key_bytes(self.tenant, key), value: text };
        self.call::<_, PutResponse>(PUT, request).await.map(drop)
    }
}
