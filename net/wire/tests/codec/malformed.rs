//! Tests decoding of malformed input: truncated, mutated, or with huge counts. The allocator measures the memory that
//! decoding uses.
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use bytes::{Bytes, BytesMut};
use millrace_wire::primitives::{DECODE_MEMORY_FACTOR, DECODE_MEMORY_SLACK};
use millrace_wire::{self as wire, Message, Reader, WireError};

use crate::support::{self, Generate, Rng};

thread_local! {
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
}

/// Counts the bytes that each thread allocates; frees are not subtracted.
struct Counting;

// SAFETY: all calls go to the system's allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: the caller's guarantees are passed on.
        unsafe { System.alloc(layout) }
    }
    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe { System.dealloc(ptr, layout) }
    }
    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size);
        // SAFETY: as above.
        unsafe { System.realloc(ptr, layout, size) }
    }
}

fn count(size: usize) {
    // Fails only while a thread ends, when the count no longer matters.
    let _ = ALLOCATED.try_with(|allocated| allocated.set(allocated.get().saturating_add(size)));
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Memory that `Bytes` allocates to share a buffer.
const SHARING_BYTES: usize = 256;

/// Decodes a message, and checks how much memory that took.
fn decode(case: &Case, bytes: Bytes) -> Result<(), WireError> {
    let allowed = bytes.len() * DECODE_MEMORY_FACTOR + DECODE_MEMORY_SLACK + SHARING_BYTES;
    let before = ALLOCATED.get();
    let result = (case.decode)(bytes, case.version);
    let taken = ALLOCATED.get() - before;
    assert!(
        taken <= allowed,
        "{} v{} took {taken} bytes, {allowed} are allowed",
        case.name,
        case.version
    );
    result
}

/// A valid message and its decoder.
struct Case {
    name: &'static str,
    version: i16,
    bytes: Bytes,
    decode: fn(Bytes, i16) -> Result<(), WireError>,
}

/// Adds one value of each version, or as many as `WIRE_VALUES` says.
fn add_cases<M: Message + Generate<Rng>>(rng: &mut Rng, cases: &mut Vec<Case>) {
    let values: usize = std::env::var("WIRE_VALUES")
        .map_or(1, |count| count.parse().expect("WIRE_VALUES is a number"));
    for version in M::VERSIONS.0..=M::VERSIONS.1 {
        let mut added = 0;
        while added < values {
            let bytes = support::encode(&M::generate(rng, version), version).expect("valid");
            // Large values tell nothing more about the structure, and cost time at every byte.
            if bytes.len() > 2000 {
                continue;
            }
            added += 1;
            cases.push(Case {
                name: M::NAME,
                version,
                bytes,
                decode: |bytes, version| support::decode::<M>(bytes, version).map(drop),
            });
        }
    }
}

fn cases(rng: &mut Rng) -> Vec<Case> {
    let mut cases = Vec::new();
    macro_rules! add_all {
        ($($key:ident = $code:literal, $module:ident::{$request:ident, $response:ident}, $versions:expr;)*) => {$(
            add_cases::<wire::$module::$request>(rng, &mut cases);
            add_cases::<wire::$module::$response>(rng, &mut cases);
        )*};
    }
    wire::for_each_api!(add_all);
    assert!(cases.len() > 300);
    cases
}

#[test]
fn every_truncation_is_an_error() {
    for case in cases(&mut Rng::seeded("truncation")) {
        assert_eq!(
            decode(&case, case.bytes.clone()),
            Ok(()),
            "{} v{}",
            case.name,
            case.version
        );
        for length in 0..case.bytes.len() {
            let cut = Bytes::copy_from_slice(&case.bytes[..length]);
            assert!(
                decode(&case, cut).is_err(),
                "{} v{} cut at {length}",
                case.name,
                case.version
            );
        }
    }
}

#[test]
fn trailing_bytes_are_an_error() {
    for case in cases(&mut Rng::seeded("trailing")) {
        let mut longer = BytesMut::from(&case.bytes[..]);
        longer.extend_from_slice(&[0]);
        assert_eq!(
            decode(&case, longer.freeze()),
            Err(WireError::TrailingBytes { unread: 1 })
        );
    }
}

#[test]
fn mutations_neither_panic_nor_take_memory() {
    let mut rng = Rng::seeded("mutation");
    for case in cases(&mut rng) {
        if case.bytes.is_empty() {
            continue;
        }
        for _ in 0..200 {
            let mut bytes = case.bytes.to_vec();
            for _ in 0..=rng.below(3) {
                let at = rng.below(bytes.len());
                match rng.below(4) {
                    0 => bytes[at] = rng.next() as u8,
                    1 => bytes[at] ^= 1 << rng.below(8),
                    2 => bytes.insert(at, rng.next() as u8),
                    _ if bytes.len() > 1 => drop(bytes.remove(at)),
                    _ => bytes[at] = 0xff,
                }
            }
            // Either outcome is right, as long as there is one within the memory limit.
            let _ = decode(&case, bytes.into());
        }
    }
}

#[test]
fn huge_counts_take_no_memory() {
    // Huge lengths of four bytes, of two bytes, and compact ones.
    let huge: [&[u8]; 6] = [
        &[0x7f, 0xff, 0xff, 0xff],
        &[0x00, 0xff, 0xff, 0xff],
        &[0x80, 0x00, 0x00, 0x00],
        &[0x7f, 0xff],
        &[0xff, 0xff, 0xff, 0xff, 0x0f],
        &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
    ];
    for case in cases(&mut Rng::seeded("counts")) {
        for at in 0..case.bytes.len() {
            for count in huge {
                let mut bytes = case.bytes.to_vec();
                let end = (at + count.len()).min(bytes.len());
                bytes.splice(at..end, count.iter().copied());
                let _ = decode(&case, bytes.into());
            }
        }
    }
}

#[test]
fn random_bytes_neither_panic_nor_take_memory() {
    let mut rng = Rng::seeded("noise");
    for case in cases(&mut rng) {
        for _ in 0..50 {
            let length = rng.below(200);
            // Small bytes are plausible lengths.
            let top = if rng.one_in(2) { 4 } else { 256 };
            let bytes: Vec<u8> = (0..length).map(|_| rng.below(top) as u8).collect();
            let _ = decode(&case, bytes.into());
        }
    }
}

#[test]
fn many_tiny_elements_meet_the_memory_limit() {
    // A metadata request of version 9: an array of structs of an empty string, two bytes each.
    let count = 1_000_000u32;
    let mut bytes = BytesMut::new();
    let mut left = count + 1;
    while left >= 0x80 {
        bytes.extend_from_slice(&[left as u8 | 0x80]);
        left >>= 7;
    }
    bytes.extend_from_slice(&[left as u8]);
    for _ in 0..count {
        bytes.extend_from_slice(&[1, 0]);
    }
    bytes.extend_from_slice(&[0, 0, 0, 0]);
    let bytes = bytes.freeze();
    let before = ALLOCATED.get();
    let result = support::decode::<wire::metadata::MetadataRequest>(bytes, 9);
    assert!(
        matches!(result, Err(WireError::MemoryLimit { .. })),
        "{result:?}"
    );
    assert!(ALLOCATED.get() - before <= SHARING_BYTES);
}

#[test]
fn varints_are_read_to_their_last_bit_and_no_further() {
    let read = |bytes: &[u8]| Reader::new(Bytes::copy_from_slice(bytes)).uvarint();
    assert_eq!(read(&[0xff, 0xff, 0xff, 0xff, 0x0f]), Ok(u32::MAX));
    assert_eq!(
        read(&[0xff, 0xff, 0xff, 0xff, 0x1f]),
        Err(WireError::VarintOverflow { bits: 32 })
    );
    assert_eq!(
        read(&[0x80, 0x80, 0x80, 0x80, 0x80, 0x00]),
        Err(WireError::VarintOverflow { bits: 32 })
    );
    assert_eq!(
        read(&[0x80]),
        Err(WireError::Truncated {
            needed: 1,
            remaining: 0
        })
    );
    let read = |bytes: &[u8]| Reader::new(Bytes::copy_from_slice(bytes)).varlong();
    assert_eq!(
        read(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01]),
        Ok(i64::MIN)
    );
    assert_eq!(
        read(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02]),
        Err(WireError::VarintOverflow { bits: 64 })
    );
}

#[test]
fn text_must_be_utf8() {
    let mut reader = Reader::new(Bytes::from_static(&[0, 2, 0xc3, 0x28]));
    assert_eq!(reader.string(false), Err(WireError::InvalidUtf8));
}
