//! Tests that the read latency of fetches excludes the time that they wait for records.

use crate::support::*;
use millrace_net::NetConfig;
use millrace_rt as rt;
use millrace_wire::fetch::FetchRequest;

#[test]
fn read_latency_excludes_the_wait_for_records() {
    with_server(1, NetConfig::default(), |server, mut client| async move {
        client.create_topic("t", 1).await;
        client.call(&fetch("t", &[(0, 0)]), 4).await;
        let waiting = FetchRequest {
            max_wait_ms: 60_000,
            ..fetch("t", &[(0, 0)])
        };
        let sent = client.send(&waiting, 4).await;
        rt::sleep(millis(5_000)).await;
        let record = produce("t", 0, -1, Some(batch(&[b"x"])));
        Client::connect().await.call(&record, 7).await;
        client.receive::<FetchRequest>(sent, 4).await;

        let snapshot = server.shared.snapshot().remove(0);
        let (total, read) = (snapshot.fetch_latency_us, snapshot.fetch_read_us);
        assert_eq!((total.len(), read.len()), (2, 1), "one returned records");
        assert!(total.max() > 4_000_000, "{}", total.max());
        assert!(read.max() < 100_000, "{}", read.max());
    });
}
