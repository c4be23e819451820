//! Recognizes other protocols by the bytes in place of the size prefix. No frame size within the default limit is mistaken for one.
use std::fmt;

/// The smallest size that the first bytes of another protocol look like: `\r\n\r\n` of a PROXY header.
pub(super) const FOREIGN_SIZE_MIN: usize = 0x0d0a_0d0a;

/// A protocol that a client speaks instead of Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Foreign {
    Tls,
    Http,
    /// The header in which a load balancer names its client.
    Proxy,
    Ssh,
    /// Other printable characters.
    Text,
}

impl Foreign {
    /// The protocol that begins with these bytes; `None` if they may be a size.
    pub fn recognise(prefix: [u8; 4]) -> Option<Foreign> {
        let is_text = |byte: &u8| matches!(byte, b' '..=b'~' | b'\t' | b'\r' | b'\n');
        match &prefix {
            // A handshake or an alert, and the major version, which has been 3 since SSL 3.0.
            [0x16 | 0x15, 3, ..] => Some(Foreign::Tls),
            b"GET " | b"POST" | b"HEAD" | b"PUT " | b"DELE" | b"OPTI" | b"PATC" | b"CONN"
            | b"TRAC" | b"PRI " | b"HTTP" => Some(Foreign::Http),
            b"PROX" | b"\r\n\r\n" => Some(Foreign::Proxy),
            b"SSH-" => Some(Foreign::Ssh),
            other if other.iter().all(is_text) => Some(Foreign::Text),
            _ => None,
        }
    }
}

impl fmt::Display for Foreign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Foreign::Tls => "TLS",
            Foreign::Http => "HTTP",
            Foreign::Proxy => "a PROXY protocol header",
            Foreign::Ssh => "SSH",
            Foreign::Text => "text",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protocols_are_told_by_their_first_bytes() {
        for (bytes, expected) in [
            (&b"\x16\x03\x01\x02\x00"[..], Some(Foreign::Tls)),
            (b"\x15\x03\x03\x00\x02", Some(Foreign::Tls)),
            (b"GET / HTTP/1.1", Some(Foreign::Http)),
            (b"PRI * HTTP/2.0", Some(Foreign::Http)),
            (b"HTTP/1.1 400 Bad Request", Some(Foreign::Http)),
            (b"PROXY TCP4 10.0.0.1", Some(Foreign::Proxy)),
            (b"\r\n\r\n\0\r\nQUIT\n", Some(Foreign::Proxy)),
            (b"SSH-2.0-OpenSSH", Some(Foreign::Ssh)),
            (b"ruok", Some(Foreign::Text)),
            (b"*1\r\n$4\r\nPING", Some(Foreign::Text)),
            (b"\x7f\xff\xff\xff", None),
            (b"\xff\xff\xff\xff", None),
        ] {
            let prefix = *bytes.first_chunk().unwrap();
            assert_eq!(Foreign::recognise(prefix), expected, "{bytes:?}");
        }
    }

    #[test]
    fn no_usual_size_is_taken_for_another_protocol() {
        let usual = 100 << 20;
        for size in (0..usual).step_by(997).chain([usual]) {
            let prefix = i32::to_be_bytes(size);
            assert_eq!(Foreign::recognise(prefix), None, "{size}");
        }
        assert!((usual as usize) < FOREIGN_SIZE_MIN);
    }
}
