//! Seeded random field values, and helpers to encode and decode a message.
use bytes::Bytes;
pub use millrace_wire::generate::Generate;
use millrace_wire::generate::Generator;
use millrace_wire::{Double, Hidden, Message, Reader, Records, Str, WireError, Writer};
use uuid::Uuid;

/// Splitmix64.
pub struct Rng(u64);

impl Rng {
    /// Seeded from `WIRE_SEED` or a fixed seed, which is printed (and shown if the test fails).
    pub fn seeded(test: &str) -> Self {
        let seed = std::env::var("WIRE_SEED")
            .map_or(0x5eed, |seed| seed.parse().expect("WIRE_SEED is a number"));
        println!("{test}: WIRE_SEED={seed}");
        Self(test.bytes().fold(seed, |seed, byte| {
            seed.wrapping_mul(31).wrapping_add(byte.into())
        }))
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Less than `bound`.
    pub fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound as u64) as usize
    }

    pub fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }
}

impl Generator for Rng {
    fn keeps_default(&mut self) -> bool {
        self.one_in(5)
    }
}

macro_rules! generate_ints {
    ($($ty:ty),*) => {$(
        impl Generate<Rng> for $ty {
            fn generate(rng: &mut Rng, _: i16) -> Self {
                match rng.below(6) {
                    0 => 0,
                    1 => -1,
                    2 => <$ty>::MAX,
                    3 => <$ty>::MIN,
                    4 => (rng.next() % 100) as $ty,
                    _ => rng.next() as $ty,
                }
            }
        }
    )*};
}
generate_ints!(i8, i16, i32, i64);

impl Generate<Rng> for u16 {
    fn generate(rng: &mut Rng, _: i16) -> Self {
        rng.next() as u16
    }
}

impl Generate<Rng> for bool {
    fn generate(rng: &mut Rng, _: i16) -> Self {
        rng.one_in(2)
    }
}

impl Generate<Rng> for Uuid {
    fn generate(rng: &mut Rng, _: i16) -> Self {
        if rng.one_in(3) {
            return Uuid::nil();
        }
        Uuid::from_u64_pair(rng.next(), rng.next())
    }
}

impl Generate<Rng> for Str {
    fn generate(rng: &mut Rng, _: i16) -> Self {
        let text = match rng.below(8) {
            0 => String::new(),
            1 => "žluťoučký kůň 🐎".to_owned(),
            // Two bytes of compact length.
            2 if rng.one_in(4) => "x".repeat(126 + rng.below(4)),
            3 if rng.one_in(20) => "long".repeat(4000),
            _ => format!("name-{}", rng.below(1000)),
        };
        Str::from(text)
    }
}

impl Generate<Rng> for Bytes {
    fn generate(rng: &mut Rng, _: i16) -> Self {
        let length = match rng.below(6) {
            0 => 0,
            1 => 1 + rng.below(3),
            2 => 16_000 + rng.below(1000),
            _ => rng.below(200),
        };
        (0..length)
            .map(|_| rng.next() as u8)
            .collect::<Vec<_>>()
            .into()
    }
}

impl Generate<Rng> for Hidden {
    fn generate(rng: &mut Rng, version: i16) -> Self {
        Hidden(Bytes::generate(rng, version))
    }
}

impl Generate<Rng> for Double {
    fn generate(rng: &mut Rng, version: i16) -> Self {
        Double(i32::generate(rng, version).into())
    }
}

impl Generate<Rng> for Records {
    fn generate(rng: &mut Rng, version: i16) -> Self {
        match rng.below(4) {
            0 => Records::Null,
            1 => Bytes::generate(rng, version).into(),
            _ => (0..rng.below(4))
                .map(|_| Bytes::generate(rng, version))
                .collect::<Vec<_>>()
                .into(),
        }
    }
}

impl<T: Generate<Rng>> Generate<Rng> for Vec<T> {
    fn generate(rng: &mut Rng, version: i16) -> Self {
        let most = if size_of::<T>() <= 8 && rng.one_in(10) {
            300
        } else {
            4
        };
        (0..rng.below(most))
            .map(|_| T::generate(rng, version))
            .collect()
    }
}

impl<T: Generate<Rng>> Generate<Rng> for Option<T> {
    fn generate(rng: &mut Rng, version: i16) -> Self {
        if rng.one_in(4) {
            return None;
        }
        Some(T::generate(rng, version))
    }
}

pub fn encode<M: Message>(message: &M, version: i16) -> Result<Bytes, WireError> {
    let mut writer = Writer::new();
    message.encode(&mut writer, version)?;
    Ok(writer.into_bytes())
}

pub fn decode<M: Message>(bytes: Bytes, version: i16) -> Result<M, WireError> {
    let mut reader = Reader::new(bytes);
    let message = M::decode(&mut reader, version)?;
    reader.finish()?;
    Ok(message)
}
