//! Validates the length-prefixed records of an uncompressed batch in place, without allocating. Every length is bounds-checked.

pub const CUT: &str = "the batch has fewer records than its record count, or a record is truncated";
pub const FIELDS: &str = "record length does not match its contents";
pub const OFFSETS: &str = "record offset deltas are not consecutive from 0";
pub const MORE: &str = "the batch has more records than its record count";

/// The fields of a record that a topic's rules depend on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outline {
    /// Relative to the batch's base timestamp.
    pub timestamp_delta: i64,
    pub has_key: bool,
}

/// The content of a record; `None` stands for null.
#[derive(Clone, Copy)]
pub struct Content<'a> {
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// Still encoded, starting with their count.
    pub headers: &'a [u8],
}

impl<'a> Content<'a> {
    /// Consumes the key and the value. The headers remain, unchecked.
    #[inline(always)]
    pub(super) fn split(fields: &mut &'a [u8]) -> Option<Content<'a>> {
        Some(Content {
            key: nullable(fields)?,
            value: nullable(fields)?,
            headers: fields,
        })
    }
}

/// What a topic's rules need to know about the records of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Summary {
    /// Smallest and largest timestamp delta.
    pub oldest: i64,
    pub newest: i64,
    pub all_keyed: bool,
}

impl Summary {
    /// The summary of no records.
    pub const EMPTY: Summary = Summary {
        oldest: i64::MAX,
        newest: i64::MIN,
        all_keyed: true,
    };

    #[inline]
    pub fn add(&mut self, record: Outline) {
        self.oldest = self.oldest.min(record.timestamp_delta);
        self.newest = self.newest.max(record.timestamp_delta);
        self.all_keyed &= record.has_key;
    }
}

/// Checks that `records` holds exactly `count` records with consecutive offsets from 0.
///
/// # Errors
/// What is wrong with them, in a few words.
pub fn check(records: &[u8], count: i32) -> Result<Summary, &'static str> {
    check_with(records, count, |_| ())
}

/// Like [`check`], and passes the content of each record to `visit`.
#[inline]
pub(super) fn check_with(
    records: &[u8],
    count: i32,
    mut visit: impl FnMut(Content<'_>),
) -> Result<Summary, &'static str> {
    let mut summary = Summary::EMPTY;
    walk(records, count, |_, outline, content| {
        summary.add(outline);
        visit(content);
    })?;
    Ok(summary)
}

/// Checks the records and passes each one with its number to `show`.
///
/// # Errors
/// What is wrong with them, in a few words.
#[inline]
pub fn each(
    records: &[u8],
    count: i32,
    mut show: impl FnMut(i32, Outline),
) -> Result<(), &'static str> {
    walk(records, count, |number, outline, _| show(number, outline))
}

#[inline]
fn walk(
    records: &[u8],
    count: i32,
    mut visit: impl FnMut(i32, Outline, Content<'_>),
) -> Result<(), &'static str> {
    let mut rest = records;
    for n in 0..count {
        let length = int(&mut rest).and_then(|length| usize::try_from(length).ok());
        let length = length.ok_or(CUT)?;
        let (record, behind) = rest.split_at_checked(length).ok_or(CUT)?;
        rest = behind;
        let (outline, content) = parse(record, n)?;
        visit(n, outline, content);
    }
    match rest {
        [] => Ok(()),
        _ => Err(MORE),
    }
}

/// Checks one record, given without its length. `number` is its place in the batch.
///
/// # Errors
/// What is wrong with it, in a few words.
#[inline]
pub fn one(record: &[u8], number: i32) -> Result<Outline, &'static str> {
    parse(record, number).map(|(outline, _)| outline)
}

/// Always inlined, so that a caller that ignores the content does not pay for it.
#[inline(always)]
fn parse(mut record: &[u8], number: i32) -> Result<(Outline, Content<'_>), &'static str> {
    let seen = fields(&mut record).filter(|_| record.is_empty());
    let (offset_delta, outline, content) = seen.ok_or(FIELDS)?;
    if offset_delta == number {
        Ok((outline, content))
    } else {
        Err(OFFSETS)
    }
}

/// Reads all fields of a record. The first result is its offset delta.
#[inline(always)]
fn fields<'a>(record: &mut &'a [u8]) -> Option<(i32, Outline, Content<'a>)> {
    let _attributes = record.split_off_first()?;
    let timestamp_delta = long(record)?;
    let offset_delta = int(record)?;
    let content = Content::split(record)?;
    for _ in 0..u32::try_from(int(record)?).ok()? {
        let (_name, _value) = (nullable(record)??, nullable(record)?);
    }
    let outline = Outline {
        timestamp_delta,
        has_key: content.key.is_some(),
    };
    Some((offset_delta, outline, content))
}

/// Splits off a field that has its length in front, which is -1 for null. `None` if the field is malformed or truncated.
#[inline(always)]
pub(super) fn nullable<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let zigzag;
    (zigzag, *bytes) = match *bytes {
        [low @ ..0x80, rest @ ..] => (u32::from(*low), rest),
        [low, high @ ..0x80, rest @ ..] => (u32::from(low & 0x7f) | u32::from(*high) << 7, rest),
        mut rest => (
            int(&mut rest).map(|length| ((length << 1) ^ (length >> 31)) as u32)?,
            rest,
        ),
    };
    match zigzag & 1 {
        0 => bytes.split_off(..zigzag as usize >> 1).map(Some),
        _ => (zigzag == 1).then_some(None),
    }
}

/// A zigzag varint of up to 32 bits.
#[inline]
pub fn int(bytes: &mut &[u8]) -> Option<i32> {
    let mut value = 0u64;
    for shift in (0..35).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            let value = u32::try_from(value).ok()?;
            return Some((value >> 1) as i32 ^ -((value & 1) as i32));
        }
    }
    None
}

/// A zigzag varint of up to 64 bits.
#[inline]
pub fn long(bytes: &mut &[u8]) -> Option<i64> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some((value >> 1) as i64 ^ -((value & 1) as i64));
        }
    }
    None
}

/// Reads a varint of up to 64 bits from a stream: `next` returns one byte at a time. `None` if the varint is too long.
/// [`long`] does not use this, because every produced record passes through it.
///
/// # Errors
/// Those of `next`.
pub fn long_from<E>(mut next: impl FnMut() -> Result<u8, E>) -> Result<Option<i64>, E> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = next()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(Some((value >> 1) as i64 ^ -((value & 1) as i64)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build;

    fn zigzag(value: i64) -> Vec<u8> {
        let mut out = Vec::new();
        build::zigzag(value, &mut out);
        out
    }

    fn framed(fields: &[u8]) -> Vec<u8> {
        [zigzag(fields.len() as i64), fields.to_vec()].concat()
    }

    /// The fields of a record; a length of -1 stands for null.
    fn record(delta: i64, key: i64, value: i64, headers: &[(i64, i64)]) -> Vec<u8> {
        let some = |length: i64| [zigzag(length), vec![b'x'; length.max(0) as usize]].concat();
        let mut fields = vec![0];
        fields.extend(zigzag(-1_000_000));
        fields.extend(zigzag(delta));
        fields.extend([some(key), some(value), zigzag(headers.len() as i64)].concat());
        for (name, value) in headers {
            fields.extend([some(*name), some(*value)].concat());
        }
        fields
    }

    #[test]
    fn sound_records_pass_and_tell_whether_they_have_keys() {
        let check_all = |records: &[Vec<u8>]| {
            let framed: Vec<u8> = records.iter().flat_map(|r| framed(r)).collect();
            check(&framed, records.len() as i32).map(|summary| summary.all_keyed)
        };
        let one = record(0, 3, 200, &[(0, -1), (5, 0)]);
        assert_eq!(check_all(std::slice::from_ref(&one)), Ok(true));
        assert_eq!(check_all(&[one.clone(), record(1, 0, -1, &[])]), Ok(true));
        assert_eq!(check_all(&[one.clone(), record(1, -1, 9, &[])]), Ok(false));
        assert_eq!(check_all(&[one.clone(), one.clone()]), Err(OFFSETS));
        assert_eq!(check_all(&[record(1, 3, 3, &[]), one]), Err(OFFSETS));
    }

    #[test]
    fn the_oldest_and_the_newest_are_found_wherever_they_are() {
        let at = |delta: i64, number: i64| {
            let fields = [vec![0], zigzag(delta), zigzag(number), vec![1, 1, 0]].concat();
            framed(&fields)
        };
        for deltas in [[5, -70_000, i64::MAX], [i64::MAX, 5, -70_000], [0, 0, 0]] {
            let records: Vec<u8> = (0..).zip(deltas).flat_map(|(n, d)| at(d, n)).collect();
            let summary = check(&records, 3).unwrap();
            let (oldest, newest) = (deltas.iter().min(), deltas.iter().max());
            assert_eq!(
                (Some(&summary.oldest), Some(&summary.newest)),
                (oldest, newest)
            );
        }
    }

    #[test]
    fn varints_are_the_same_from_a_stream() {
        for value in [0, -1, 63, 64, -70_000, i64::MAX, i64::MIN] {
            let bytes = zigzag(value);
            assert_eq!(long(&mut &bytes[..]), Some(value));
            let mut rest = &bytes[..];
            let found = long_from(|| rest.split_off_first().copied().ok_or(CUT));
            assert_eq!((found, rest), (Ok(Some(value)), &[][..]));
            let mut cut = &bytes[..bytes.len() - 1];
            assert_eq!(
                long_from(|| cut.split_off_first().copied().ok_or(CUT)),
                Err(CUT)
            );
        }
        assert_eq!(long_from(|| Ok::<u8, ()>(0x80)), Ok(None));
    }

    #[test]
    fn what_does_not_fit_is_told() {
        let good = framed(&record(0, 3, 5, &[(1, 1)]));
        for cut in 0..good.len() {
            assert_eq!(check(&good[..cut], 1), Err(CUT), "cut at {cut}");
        }
        assert_eq!(check(&good, 2), Err(CUT));
        assert_eq!(check(&[&good[..], &[0]].concat(), 1), Err(MORE));
        let mut longer = record(0, 3, 5, &[]);
        longer.push(0);
        for bad in [
            longer,
            record(0, -2, 5, &[]),
            record(0, 3, -7, &[]),
            record(0, 3, 5, &[(-1, 1)]),
            record(0, 3, 5, &[(1, -2)]),
            [&record(0, 3, 5, &[])[..10], &zigzag(i64::from(i32::MAX))].concat(),
        ] {
            assert_eq!(check(&framed(&bad), 1), Err(FIELDS), "{bad:?}");
        }
        assert_eq!(check(&[0xff, 0xff, 0xff, 0xff, 0xff, 0], 1), Err(CUT));
        assert_eq!(check(&zigzag(-1), 1), Err(CUT));
    }
}
