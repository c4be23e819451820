//! Tests `topic copy`, within a cluster and to one that needs other credentials.

use crate::records::RECORDS;
use crate::words::{contents, fails, objects, run, words};
use crate::{Broker, Dir, millrace, numbers};
use millrace_client::dial::LoginFlags;
use millrace_client::{ClientError, Cluster, requests};
use millrace_wire::Str;
use millrace_wire::batch::BatchBuilder;
use millrace_wire::init_producer_id::InitProducerIdRequest;
use millrace_wire::record::Record;

#[test]
fn copy_keeps_records_and_configs() {
    let dir = Dir::new("copy");
    let broker = Broker::start(&dir, 2);
    run(&broker, "topic create a -p 3 -c retention.ms=-1");
    broker.client_ok(&words("produce a --format json"), RECORDS);
    broker.client_ok(&words("produce a -p 1"), &numbers(300));
    run(
        &broker,
        "topic alter a -c message.timestamp.type=LogAppendTime -c max.message.bytes=2000",
    );
    assert_eq!(
        objects(&broker, "topic copy a b -z none")[0]["records"],
        303
    );
    assert_eq!(contents(&broker, "a"), contents(&broker, "b"));
    let described = objects(&broker, "topic describe a b");
    assert_eq!(described[0]["configs"], described[1]["configs"]);
    fails(&broker, "topic copy a b", "--append");
    fails(&broker, "topic copy a a --append", "the source itself");
    fails(
        &broker,
        &format!("topic copy a --append --dest-bootstrap {}", broker.kafka),
        "the source itself",
    );
    run(&broker, "topic create narrow -p 1");
    fails(&broker, "topic copy a narrow", "has 1 partition");
}

fn open_transaction(broker: &Broker) {
    let mut cluster = Cluster::new(
        &[broker.kafka.parse().unwrap()],
        LoginFlags::default().access().unwrap(),
    );
    let id = Some(Str::from_static("x"));
    let init = InitProducerIdRequest {
        transactional_id: id.clone(),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let opened = cluster.retry(|cluster| {
        cluster.call_any(&requests::find_coordinator(
            requests::CoordinatorType::Transaction,
            "x",
            4,
        ))?;
        let producer = cluster.call_any(&init)?;
        ClientError::check(String::new, producer.error_code, None)?;
        let mut batch = BatchBuilder::default();
        (batch.producer_id, batch.producer_epoch) = (producer.producer_id, producer.producer_epoch);
        (batch.base_sequence, batch.transactional) = (0, true);
        batch.push(&Record::default()).unwrap();
        let mut request = requests::produce("t", [(0, batch.build().unwrap())], -1, 20_000);
        request.transactional_id.clone_from(&id);
        let response = cluster.call_any(&request)?;
        ClientError::check(
            String::new,
            response.responses[0].partition_responses[0].error_code,
            None,
        )
    });
    opened.unwrap();
}

#[test]
fn only_committed_records_are_copied() {
    let dir = Dir::new("copy-aborted");
    let broker = Broker::start(&dir, 1);
    broker.client_ok(&words("produce t -p 0"), "before\n");
    open_transaction(&broker);
    broker.client_ok(&words("produce t -p 0"), "after\n");
    run(&broker, "topic copy t early --to 1");
    assert_eq!(run(&broker, "consume early -e"), "before\n");
    objects(&broker, "txn abort x");
    run(&broker, "topic copy t late");
    assert_eq!(run(&broker, "consume late -e"), "before\nafter\n");
}

#[test]
fn each_cluster_gets_only_its_own_credentials() {
    let dirs = [Dir::new("copy-open"), Dir::new("copy-secured")];
    let file = dirs[1].0.join("password");
    std::fs::write(&file, "secret").unwrap();
    let file = file.to_str().unwrap();
    let open = Broker::start(&dirs[0], 1);
    let first = ["--first-user", "admin", "--first-password-file", file];
    let secured = Broker::start_on(&dirs[1], 1, "SASL_PLAINTEXT://127.0.0.1:0", &first).unwrap();
    open.client_ok(&words("produce t"), &numbers(3));
    let copy = format!("topic copy t --dest-bootstrap {}", secured.kafka);
    fails(&open, &copy, "--dest-user");
    open.client_ok(
        &[
            &words(&copy)[..],
            &["--dest-user", "admin", "--dest-password-file", file],
        ]
        .concat(),
        "",
    );
    let back = format!(
        "topic copy t back --ignore-acls -b {} --dest-bootstrap {}",
        secured.kafka, open.kafka
    );
    let output = millrace()
        .args(words(&back))
        .env("MILLRACE_USER", "admin")
        .env("MILLRACE_PASSWORD", "secret")
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(contents(&open, "t"), contents(&open, "back"));
}
