//! Golden bytes, and malformed frames.

use super::*;
use crate::services::forwarding::{ConditionalAppend, ReadRecords};
use crate::services::remote::Rpc;
use bytes::Bytes;

const APPEND: &str = r#"{"number":3,"metadata":9,"name":"conditional-append","question":{"batch":"","log_end":5,"partition":{"index":0,"topic":[1,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1]},"sender":2,"unclean_epoch":-1},"payload_crc":85289311}"#;
const APPEND_PAYLOAD: &[u8] = b"\x03\0\0\0\0\xffa";

const PAGE: &str = r#"{"number":3,"answer":{"Ok":{"high_watermark":1,"last_stable":1,"log_start":0,"next":1,"records":[{"headers":[["",null],["",""]],"key":"","offset":0,"timestamp_ms":7,"value":""}],"unclean_epoch":-1}},"payload_crc":3480779679}"#;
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

fn decode_request(meta: &str, payload: &[u8]) -> io::Result<Request> {
    Request::decode(frame(FrameKind::RpcRequest, meta, payload))
}

fn decode_response(meta: &str, payload: &[u8]) -> io::Result<Response> {
    Response::decode(frame(FrameKind::RpcResponse, meta, payload))
}

fn failure(error: &RpcError) -> Response {
    Response {
        number: 3,
        outcome: Err(error.clone()),
    }
}

#[test]
fn request_matches_golden_bytes() {
    let request = decode_request(APPEND, APPEND_PAYLOAD).unwrap();
    let append = request.body.decode(ConditionalAppend::blobs).unwrap();
    assert_eq!(append.batch.0, Bytes::from_static(b"\0\xffa"));

    let body = Body::encode(append, ConditionalAppend::blobs);
    let encoded = Request { body, ..request }.encode();
    assert_eq!(parts(&encoded), (APPEND, APPEND_PAYLOAD));
}

#[test]
fn response_matches_golden_bytes() {
    let Response { number, outcome } = decode_response(PAGE, PAGE_PAYLOAD).unwrap();
    let page = outcome.unwrap().decode(ReadRecords::response_blobs);

    let outcome = Ok(Body::encode(page.unwrap(), ReadRecords::response_blobs));
    let encoded = Response { number, outcome }.encode();
    assert_eq!(parts(&encoded), (PAGE, PAGE_PAYLOAD));
}

#[test]
fn server_errors_are_named() {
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
        assert_eq!(parts(&failure(&error).encode()).0, named);
        let decoded = decode_response(&named, &[]).unwrap();
        assert_eq!(decoded, failure(&error));
    }
}

#[test]
fn null_is_a_valid_response() {
    let body = decode_response(NULL_RESPONSE, &[])
        .unwrap()
        .outcome
        .unwrap();
    assert_eq!(body.decode::<Option<String>>(|_| Vec::new()), Ok(None));
}

#[test]
fn corrupt_payload_is_rejected() {
    let mut flipped = APPEND_PAYLOAD.to_vec();
    flipped[5] ^= 1;
    let errors = [
        decode_request(APPEND, &flipped).unwrap_err(),
        decode_request(APPEND, &[]).unwrap_err(),
        decode_response(NULL_RESPONSE, APPEND_PAYLOAD).unwrap_err(),
        decode_response(PAGE, &PAGE_PAYLOAD[1..]).unwrap_err(),
    ];
    for error in errors {
        assert!(error.to_string().contains("corrupted"), "{error}");
    }
}

#[test]
fn frame_of_another_kind_is_rejected() {
    let request = frame(FrameKind::RpcResponse, APPEND, APPEND_PAYLOAD);
    assert!(Request::decode(request).is_err());
    let response = frame(FrameKind::RpcRequest, PAGE, PAGE_PAYLOAD);
    assert!(Response::decode(response).is_err());
}

#[test]
fn payload_that_does_not_match_the_blobs_is_rejected() {
    let cases: [(&[u8], &str); 5] = [
        (b"", "too few blobs"),
        (b"\x01\0\0", "too few blobs"),
        (b"\x02\0\0\0a", "past the end"),
        (b"\xff\xff\xff\xffa", "past the end"),
        (b"\x01\0\0\0a\0\0\0\0", "after the last blob"),
    ];
    for (payload, expected) in cases {
        let body = Body {
            json: "".into(),
            payload: payload.into(),
        };
        let error = body.decode::<Blob>(|blob| vec![blob]).unwrap_err();
        assert!(error.contains(expected), "{payload:?}: {error}");
    }
}

#[test]
fn decoding_error_does_not_quote_a_large_request() {
    let body = Body::encode("x".repeat(100_000), |_| Vec::new());
    let error = body.decode::<u64>(|_| Vec::new()).unwrap_err();
    assert!(error.starts_with("invalid type") && error.len() <= 200);
}
