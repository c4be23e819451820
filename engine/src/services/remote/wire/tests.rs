//! Golden bytes of both versions, and malformed frames. Version 0 is what the releases b41cfe7 and b729c33 send and accept.

use super::*;
use crate::services::forwarding::{ConditionalAppend, ReadRecords};
use crate::services::remote::Rpc;
use bytes::Bytes;

const APPEND_V0: &str = r#"{"number":3,"metadata":9,"name":"conditional-append","question":{"batch":"AP9h","log_end":5,"partition":{"index":0,"topic":[1,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1]},"sender":2,"unclean_epoch":-1}}"#;
const APPEND_V1: &str = r#"{"number":3,"metadata":9,"name":"conditional-append","question":{"batch":"","log_end":5,"partition":{"index":0,"topic":[1,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1]},"sender":2,"unclean_epoch":-1},"payload_crc":85289311}"#;
const APPEND_PAYLOAD: &[u8] = b"\x03\0\0\0\0\xffa";

const PAGE_V0: &str = r#"{"number":3,"answer":{"Ok":{"high_watermark":1,"last_stable":1,"log_start":0,"next":1,"records":[{"headers":[["aA==",null],["aQ==",""]],"key":"aw==","offset":0,"timestamp_ms":7,"value":"dnY="}],"unclean_epoch":-1}}}"#;
const PAGE_V1: &str = r#"{"number":3,"answer":{"Ok":{"high_watermark":1,"last_stable":1,"log_start":0,"next":1,"records":[{"headers":[["",null],["",""]],"key":"","offset":0,"timestamp_ms":7,"value":""}],"unclean_epoch":-1}},"payload_crc":3480779679}"#;
const PAGE_PAYLOAD: &[u8] = b"\x01\0\0\0k\x02\0\0\0vv\x01\0\0\0h\x01\0\0\0i\0\0\0\0";

const NULL_RESPONSE: &str = r#"{"number":3,"answer":null}"#;

fn frame(kind: FrameKind, meta: &str, payload: &[u8]) -> Frame {
    Frame {
        kind,
        meta: meta.into(),
        payload: payload.into(),
    }
}

fn parts(frame: &Frame) -> (&str, &[u8]) {
    (std::str::from_utf8(&frame.meta).unwrap(), &frame.payload)
}

fn decode_request(meta: &str, payload: &[u8], version: Version) -> io::Result<Request> {
    Request::decode(frame(FrameKind::RpcRequest, meta, payload), version)
}

fn decode_response(meta: &str, payload: &[u8], version: Version) -> io::Result<Response> {
    Response::decode(frame(FrameKind::RpcResponse, meta, payload), version)
}

fn failure(error: &RpcError) -> Response {
    Response {
        number: 3,
        outcome: Err(error.clone()),
    }
}

#[test]
fn version_is_that_of_the_older_release() {
    let latest = FeatureLevel::LATEST;
    for released in [FeatureLevel::V0, FeatureLevel::V4] {
        assert_eq!(Version::between(latest, released), Version::V0);
        assert_eq!(Version::between(released, latest), Version::V0);
    }
    assert_eq!(Version::between(latest, FeatureLevel::V5), Version::V1);
}

#[test]
fn request_matches_golden_bytes_in_both_encodings() {
    let encodings = [
        (Version::V0, APPEND_V0, &[][..]),
        (Version::V1, APPEND_V1, APPEND_PAYLOAD),
    ];
    for (from, meta, payload) in encodings {
        for (to, expected_meta, expected_payload) in encodings {
            let request = decode_request(meta, payload, from).unwrap();
            let append = request.body.decode(ConditionalAppend::blobs).unwrap();
            assert_eq!(append.batch.0, Bytes::from_static(b"\0\xffa"));

            let body = Body::encode(append, ConditionalAppend::blobs, to);
            let encoded = Request { body, ..request }.encode();
            assert_eq!(parts(&encoded), (expected_meta, expected_payload));
        }
    }
}

#[test]
fn response_matches_golden_bytes_in_both_encodings() {
    let encodings = [
        (Version::V0, PAGE_V0, &[][..]),
        (Version::V1, PAGE_V1, PAGE_PAYLOAD),
    ];
    for (from, meta, payload) in encodings {
        for (to, expected_meta, expected_payload) in encodings {
            let Response { number, outcome } = decode_response(meta, payload, from).unwrap();
            let page = outcome.unwrap().decode(ReadRecords::response_blobs);

            let outcome = Ok(Body::encode(page.unwrap(), ReadRecords::response_blobs, to));
            let encoded = Response { number, outcome }.encode(to);
            assert_eq!(parts(&encoded), (expected_meta, expected_payload));
        }
    }
}

#[test]
fn server_errors_are_named_in_version_1_and_null_in_version_0() {
    let names = [
        (RpcError::UnknownRequest, r#""unknown_request""#),
        (
            RpcError::UndecodableRequest("why".into()),
            r#"{"undecodable_request":"why"}"#,
        ),
        (RpcError::MetadataTimeout, r#""metadata_timeout""#),
        (RpcError::ShardStopping, r#""shard_stopping""#),
    ];
    for (error, name) in names {
        let named = format!(r#"{{"number":3,"answer":null,"error":{name}}}"#);
        assert_eq!(parts(&failure(&error).encode(Version::V1)).0, named);
        let decoded = decode_response(&named, &[], Version::V1).unwrap();
        assert_eq!(decoded, failure(&error));

        assert_eq!(parts(&failure(&error).encode(Version::V0)).0, NULL_RESPONSE);
    }
}

#[test]
fn null_is_an_error_only_in_version_0() {
    let decode = |version| decode_response(NULL_RESPONSE, &[], version).unwrap();
    assert_eq!(decode(Version::V0), failure(&RpcError::OlderRelease));
    let body = decode(Version::V1).outcome.unwrap();
    assert_eq!(body.decode::<Option<String>>(|_| Vec::new()), Ok(None));
}

#[test]
fn corrupt_payload_is_rejected() {
    let mut flipped = APPEND_PAYLOAD.to_vec();
    flipped[5] ^= 1;
    let errors = [
        decode_request(APPEND_V1, &flipped, Version::V1).unwrap_err(),
        decode_request(APPEND_V1, &[], Version::V1).unwrap_err(),
        decode_request(APPEND_V0, APPEND_PAYLOAD, Version::V1).unwrap_err(),
        decode_response(PAGE_V1, &PAGE_PAYLOAD[1..], Version::V1).unwrap_err(),
    ];
    for error in errors {
        assert!(error.to_string().contains("corrupted"), "{error}");
    }
}

#[test]
fn frame_of_another_kind_is_rejected() {
    let request = frame(FrameKind::RpcResponse, APPEND_V0, &[]);
    assert!(Request::decode(request, Version::V0).is_err());
    let response = frame(FrameKind::RpcRequest, PAGE_V0, &[]);
    assert!(Response::decode(response, Version::V0).is_err());
}

#[test]
fn payload_that_does_not_match_the_blobs_is_rejected() {
    let cases: [(Version, &[u8], &str); 6] = [
        (Version::V1, b"", "too few blobs"),
        (Version::V1, b"\x01\0\0", "too few blobs"),
        (Version::V1, b"\x02\0\0\0a", "past the end"),
        (Version::V1, b"\xff\xff\xff\xffa", "past the end"),
        (Version::V1, b"\x01\0\0\0a\0\0\0\0", "after the last blob"),
        (Version::V0, b"\x01\0\0\0a", "after the last blob"),
    ];
    for (version, payload, expected) in cases {
        let body = Body {
            version,
            json: "".into(),
            payload: payload.into(),
        };
        let error = body.decode::<Blob>(|blob| vec![blob]).unwrap_err();
        assert!(error.contains(expected), "{payload:?}: {error}");
    }
}

#[test]
fn decoding_error_does_not_quote_a_large_request() {
    let body = Body::encode("x".repeat(100_000), |_| Vec::new(), Version::V1);
    let error = body.decode::<u64>(|_| Vec::new()).unwrap_err();
    assert!(error.starts_with("invalid type") && error.len() <= 200);
}
