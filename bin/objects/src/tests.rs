//! Tests without a server. `ci/e2e/test_tier_startup.py` covers S3, and `test_tier_gcs.py` Google Cloud Storage.

use crate::backend::{Backend, Error};
use crate::directory::Directory;
use crate::{Reachability, Store, bucket, gcs_error, s3, s3_credentials_file, s3_error};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use millrace_rt as rt;
use millrace_tier::ObjectStore;
use millrace_tier::store::{
    ETag, KEYS_PER_REQUEST_MAX, OBJECT_BYTES_MAX, Precondition, Progress, StoreError, StoreFuture,
};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

fn start(root: &Path) -> (Store, Reachability) {
    let backend: Arc<dyn Backend> = Arc::new(Directory::new(root));
    Store::start(backend, "test", 1, false).unwrap()
}

fn in_directory(test: impl FnOnce(&Path)) {
    let dir = std::env::temp_dir().join(format!("millrace-objects-{}", uuid::Uuid::new_v4()));
    fs::create_dir_all(dir.join("bucket")).unwrap();
    test(&dir.join("bucket"));
    fs::remove_dir_all(dir).unwrap();
}

fn on_shard(test: impl AsyncFnOnce(&Store, &Path)) {
    in_directory(|root| rt::run_one(test(&start(root).0, root)).unwrap());
}

fn put(store: &Store, key: &str, text: &str, condition: Precondition) -> StoreFuture<ETag> {
    store.put(
        key,
        Bytes::from(text.to_owned()),
        condition,
        Progress::default(),
    )
}

#[test]
fn requests_beyond_the_limit_wait() {
    on_shard(async |store, _| {
        let (limit, in_flight) = (Store::requests_max(1), Arc::new(AtomicUsize::new(0)));
        let requests = (0..3 * limit).map(|_| {
            let in_flight = in_flight.clone();
            store.run(async move {
                let others = in_flight.fetch_add(1, Relaxed);
                tokio::time::sleep(Duration::from_millis(50)).await;
                in_flight.fetch_sub(1, Relaxed);
                Ok(others)
            })
        });
        for others in join_all(requests).await {
            assert!(others.unwrap() < limit);
        }
    });
}

#[test]
fn racing_swaps_have_one_winner() {
    on_shard(async |store, root| {
        let mut condition = Precondition::Absent;
        for round in 0..10 {
            let writers = (0..8).map(|writer| {
                put(
                    store,
                    "a/b/manifest",
                    &format!("{round} {writer}"),
                    condition.clone(),
                )
            });
            let mut results = join_all(writers).await;
            results.retain(|result| *result != Err(StoreError::PreconditionFailed));
            let (_, etag) = store
                .get("a/b/manifest", None, Progress::default())
                .await
                .unwrap();
            assert_eq!(results, [Ok(etag.clone())]);
            condition = Precondition::Matches(etag);
        }
        store
            .delete(vec!["a/b/manifest".into(), "never/written".into()])
            .await
            .unwrap();
        assert_eq!(fs::read_dir(root).unwrap().count(), 0);
        assert_eq!(
            put(store, "a/b/manifest", "late", condition).await,
            Err(StoreError::PreconditionFailed)
        );
    });
}

#[test]
fn listings_are_sorted_pages_without_temporary_files() {
    on_shard(async |store, root| {
        let mut keys = Vec::from_iter((0..1100).map(|n| format!("t/{}/{n}", n % 12)));
        for key in keys
            .iter()
            .map(String::as_str)
            .chain(["t/.upload-new", "tt/other"])
        {
            fs::create_dir_all(root.join(key).parent().unwrap()).unwrap();
            fs::write(root.join(key), "").unwrap();
        }
        fs::File::create(root.join("t/.upload-old"))
            .unwrap()
            .set_modified(std::time::UNIX_EPOCH)
            .unwrap();
        keys.sort();
        let (first, second) = keys.split_at(KEYS_PER_REQUEST_MAX);
        assert_eq!(store.list("t", "").await.unwrap(), first);
        assert_eq!(
            store.list("t", first.last().unwrap()).await.unwrap(),
            second
        );
        assert_eq!(
            ["t/.upload-new", "t/.upload-old"].map(|name| root.join(name).exists()),
            [true, false]
        );
    });
}

#[test]
fn only_a_missing_object_is_not_found() {
    on_shard(async |store, root| {
        let _cancelled = store.get("a", None, Progress::default()).now_or_never();
        assert_eq!(
            store.get("a", None, Progress::default()).await,
            Err(StoreError::NotFound)
        );
        fs::File::create(root.join("huge"))
            .unwrap()
            .set_len(OBJECT_BYTES_MAX as u64 + 1)
            .unwrap();
        for key in ["huge", "../bucket/a"] {
            assert!(
                matches!(
                    store.get(key, None, Progress::default()).await,
                    Err(StoreError::Failed(_))
                ),
                "{key}"
            );
        }
        fs::remove_dir_all(root).unwrap();
        assert!(matches!(
            store.get("a", None, Progress::default()).await,
            Err(StoreError::Failed(_))
        ));
        store.list("a", "").await.unwrap_err();
        put(store, "a/b", "", Precondition::None).await.unwrap_err();
    });
}

#[test]
fn conditional_writes_wait_for_the_probe() {
    in_directory(|root| {
        fs::write(root.join("probe"), "in the way").unwrap();
        let (store, reachability) = start(root);
        assert!(!matches!(reachability, Reachability::Verified));
        let test = async {
            assert!(matches!(
                put(&store, "a", "", Precondition::Absent).await,
                Err(StoreError::Failed(_))
            ));
            fs::remove_file(root.join("probe")).unwrap();
            while put(&store, "a", "", Precondition::Absent).await.is_err() {
                rt::sleep(Duration::from_millis(20)).await;
            }
        };
        rt::run_one(async { rt::timeout(Duration::from_secs(60), test).await })
            .unwrap()
            .unwrap();
    });
}

#[test]
fn credentials_are_read_as_people_save_them() {
    let profiles = "[default]\naws_access_key_id=x\naws_session_token=x\n[profile b]\naws_access_key_id=ID\naws_secret_access_key=s/+=";
    for (text, profile) in [
        (
            "[a]\naws_access_key_id=x\n[default]\naws_access_key_id = ID\naws_secret_access_key = s/+= # prod\n",
            None,
        ),
        (
            "\u{feff}[only]\r\n; note\r\naccess_key = ID\r\nsecret_key = s/+=\r\n",
            None,
        ),
        (
            "export AWS_ACCESS_KEY_ID=\"ID\"\nexport AWS_SECRET_ACCESS_KEY='s/+=' # prod\nAWS_SESSION_TOKEN=",
            Some("unrelated"),
        ),
        (
            "\u{feff}Access key ID,Secret access key\r\nID,s/+=\r\n",
            None,
        ),
        (
            r#"{"AccessKey": {"AccessKeyId": "ID", "SecretAccessKey": "s/+="}}"#,
            None,
        ),
        (
            r#"{"accessKey":"ID","secretKey":"s/+=","api":"s3v4"}"#,
            None,
        ),
        (profiles, Some("b")),
    ] {
        let found = s3_credentials_file::parse(text.as_bytes(), profile).expect(text);
        assert_eq!(
            (&*found.key_id, &*found.secret_key, found.token),
            ("ID", "s/+=", None),
            "{text}"
        );
    }
}

#[test]
fn errors_repeat_no_secret() {
    for (text, expected) in [
        ("ID:hunter2", "ID is missing"),
        ("aws_access_key_id=hunter2", "secret access key is missing"),
        ("aws_access_key_id=ID hunter2", "contains a space"),
        (
            "[a]\nsecret_key=hunter2\n[b]\nsecret_key=hunter2",
            "AWS_PROFILE",
        ),
        ("{\"secretKey\": hunter2", "invalid JSON"),
    ] {
        let error = s3_credentials_file::parse(text.as_bytes(), None).unwrap_err();
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
    for endpoint in [
        "http://id:hunter2@127.0.0.1",
        "http://127.0.0.1?key=hunter2",
        "hunter2:9000",
    ] {
        assert!(
            !bucket::parse_endpoint(endpoint)
                .unwrap_err()
                .to_string()
                .contains("hunter2")
        );
    }
    let error = s3_error::of_response(
        403,
        "<Code>SignatureDoesNotMatch</Code><Message>hunter2</Message>",
    );
    assert!(!format!("{error:?}").contains("hunter2"));
}

#[test]
fn only_lasting_errors_are_rejections() {
    for (status, body, expected) in [
        (404, "<Code>NoSuchKey</Code>", "missing"),
        (404, "<Code>NoSuchBucket</Code>", "no bucket"),
        (404, "404 page not found", "unavailable"),
        (
            409,
            "<Code>ConditionalRequestConflict</Code>",
            "unavailable",
        ),
        (409, "", "conflict"),
        (403, "<Code>QuotaExceeded</Code>", "full"),
        (400, "<Code>XMinioAdminBucketQuotaExceeded</Code>", "full"),
        (507, "<Code>XMinioStorageFull</Code>", "full"),
        (429, "", "throttled"),
        (400, "<Code>KMS.DisabledException</Code>", "rejected"),
        (400, "<Code>AuthorizationHeaderMalformed</Code>", "rejected"),
        (400, "<Code>RequestTimeout</Code>", "unavailable"),
        (503, "<Code>SlowDown</Code>", "throttled"),
    ] {
        assert_eq!(
            kind(s3_error::of_response(status, body)),
            expected,
            "{status} {body}"
        );
    }
}

fn kind(error: Error) -> &'static str {
    match error {
        Error::NotFound => "missing",
        Error::PreconditionFailed => "conflict",
        Error::Rejected { .. } => "rejected",
        Error::Unavailable(_) => "unavailable",
        Error::Throttled(_) => "throttled",
        Error::NoBucket => "no bucket",
        Error::Full(_) => "full",
    }
}

#[test]
fn only_412_is_a_failed_condition_in_gcs() {
    for (status, body, expected) in [
        (412, "<Code>PreconditionFailed</Code>", "conflict"),
        (409, "<Code>Conflict</Code>", "unavailable"),
        (429, "<Code>SlowDown</Code>", "throttled"),
        (400, "<Code>CrcMismatch</Code>", "unavailable"),
        (404, "<Code>NoSuchKey</Code>", "missing"),
    ] {
        assert_eq!(
            kind(gcs_error::of_response(status, body)),
            expected,
            "{status} {body}"
        );
    }
}

#[test]
fn s3_url_with_a_google_endpoint_is_rejected() {
    for (endpoint, is_google) in [
        ("https://storage.googleapis.com", true),
        ("https://Storage.GoogleAPIs.com./", true),
        ("https://storage.europe-west3.rep.googleapis.com", true),
        ("https://storage.googleapis.com.example", false),
    ] {
        let result = s3::reject_google(&bucket::parse_endpoint(endpoint).unwrap());
        assert_eq!(
            format!("{result:?}").contains("gs://"),
            is_google,
            "{endpoint}"
        );
    }
}
