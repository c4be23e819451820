//! Normalizes PEM text as users save it.

use millrace_plumbing::text::strip_bom;

/// Restores the line break that `cat` leaves out after a file without a final one. The parser would skip the next block.
pub fn separate_blocks(text: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(strip_bom(text));
    text.replace("----------BEGIN", "-----\n-----BEGIN").into()
}

/// Puts PEM markers and bodies on separate lines. In a properties file they are often on one.
#[must_use]
pub fn on_lines(text: &str) -> String {
    let mut lines = String::new();
    for (n, part) in text.split("-----").enumerate() {
        match n % 4 {
            1 | 3 => lines.extend(["-----", part.trim(), "-----\n"]),
            2 => lines.extend(part.split_whitespace().chain(["\n"])),
            _ => {}
        }
    }
    lines
}

/// Whether the text has an encrypted private key, in PKCS #8 or OpenSSL's legacy format.
pub fn is_encrypted(text: &[u8]) -> bool {
    let contains = |label: &[u8]| text.windows(label.len()).any(|part| part == label);
    contains(b"BEGIN ENCRYPTED PRIVATE KEY") || contains(b"4,ENCRYPTED")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_on_one_line_becomes_plain_pem() {
        let plain = "-----BEGIN CERTIFICATE-----\nAAAABBBB\n-----END CERTIFICATE-----\n";
        let joined = "-----BEGIN CERTIFICATE----- AAAA BBBB -----END CERTIFICATE-----";
        assert_eq!(on_lines(joined), plain);
        assert_eq!(on_lines(&joined.repeat(2)), plain.repeat(2));
        assert_eq!(on_lines(plain), plain);
    }

    #[test]
    fn files_without_a_final_line_break_can_be_concatenated() {
        let one = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
        let both = separate_blocks(one.repeat(2).as_bytes());
        assert_eq!(both, format!("{one}\n{one}").as_bytes());
    }

    #[test]
    fn encrypted_keys_are_detected_in_both_formats() {
        let old = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n";
        assert!(is_encrypted(old.as_bytes()));
        assert!(is_encrypted(b"-----BEGIN ENCRYPTED PRIVATE KEY-----"));
        assert!(!is_encrypted(b"-----BEGIN PRIVATE KEY-----"));
    }
}
