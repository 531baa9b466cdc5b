//! Runs a pool against fake brokers that serve only ApiVersions and Metadata.

use std::sync::atomic::{AtomicUsize, Ordering};

use kafka::messages::metadata::MetadataResponseBroker;
use kafka::{ApiKey, Decoder, RequestHeader, encode_response};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::CALL_TIMEOUT;

/// Starts broker 1 of a cluster. Returns its address and the count of its connections.
async fn start_broker(cluster_id: &str) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (host, port) = ("127.0.0.1".into(), address.port().into());
    let metadata = MetadataResponse {
        cluster_id: Some(cluster_id.into()),
        brokers: vec![MetadataResponseBroker { node_id: 1, host, port, ..Default::default() }],
        ..Default::default()
    };
    let connections = Arc::new(AtomicUsize::new(0));
    let accepted = connections.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            accepted.fetch_add(1, Ordering::Relaxed);
            tokio::spawn(serve(stream, metadata.clone()));
        }
    });
    (address.to_string(), connections)
}

async fn serve(mut stream: TcpStream, metadata: MetadataResponse) -> Option<()> {
    loop {
        let mut frame = vec![0; stream.read_u32().await.ok()? as usize];
        stream.read_exact(&mut frame).await.ok()?;
        let header = RequestHeader::decode(&mut Decoder::new(frame.into())).unwrap();
        let (id, version) = (header.correlation_id, header.api_version);
        let response = match header.api_key {
            ApiKey::ApiVersions => encode_response(id, &kafka::api_versions_response(), version),
            _ => encode_response(id, &metadata, version),
        };
        stream.write_all(&response.unwrap().to_bytes()).await.ok()?;
    }
}

fn pool(bootstrap: &str) -> Pool {
    Pool::new(&Bootstrap::plaintext(bootstrap), PoolOptions::with_timeout(CALL_TIMEOUT))
}

#[tokio::test]
async fn a_connection_is_reused_until_its_broker_leaves() {
    let (address, connections) = start_broker("ours").await;
    let (pool, request) = (pool(&address), metadata_request::<&str>(None));
    let metadata = pool.call_at(&address, &request, CALL_TIMEOUT).await.unwrap();
    pool.learn_brokers(&MetadataSnapshot::of(&metadata));
    pool.call(1, &request).await.unwrap();
    assert_eq!(connections.load(Ordering::Relaxed), 1);

    pool.learn_brokers(&MetadataSnapshot::default());
    assert!(matches!(pool.call(1, &request).await, Err(PoolError::UnknownBroker(1))));
    pool.call_at(&address, &request, CALL_TIMEOUT).await.unwrap();
    assert_eq!(connections.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_hung_broker_does_not_block_the_next_one() {
    let hung = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (working, _) = start_broker("ours").await;
    let pool = pool(&format!("{},{working}", hung.local_addr().unwrap()));
    let (delay, request) = (Duration::from_millis(10), metadata_request::<&str>(None));
    let asked = pool.first_response(pool.addresses(0), delay, &request);
    let (address, _) = tokio::time::timeout(CALL_TIMEOUT / 2, asked).await.unwrap().unwrap();
    assert_eq!(address, working);
}

#[tokio::test]
async fn a_pinned_pool_rejects_a_broker_of_another_cluster() {
    let ((ours, _), (theirs, _)) = (start_broker("ours").await, start_broker("theirs").await);
    let pool = pool(&ours).pinned_to(None);
    pool.open(&ours).await.unwrap();
    assert!(matches!(pool.open(&theirs).await, Err(PoolError::OtherCluster { .. })));
    assert_eq!((pool.pinned_id(), pool.brokers()), (Some("ours".into()), [(1, ours)].into()));
}
