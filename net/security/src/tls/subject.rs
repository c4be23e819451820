//! Formats a certificate's subject as Java does (RFC 2253), since principal mapping rules match that form.
//!
//! Distinct subjects yield distinct strings.

use super::principal::Unnamed;
use std::fmt::Write;
use x509_parser::asn1_rs::ToDer;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::AttributeTypeAndValue;

/// The attributes that Java names; it writes all others as numbers.
const NAMED: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.6", "C"),
    ("2.5.4.9", "STREET"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The subject, the last attribute first.
pub(super) fn name(certificate: &[u8]) -> Result<String, Unnamed> {
    let (_, certificate) =
        X509Certificate::from_der(certificate).map_err(|_| Unnamed::Unreadable)?;
    let parts: Vec<String> = certificate
        .subject()
        .iter_rdn()
        .map(|part| {
            let attributes: Result<Vec<_>, _> = part.iter().map(attribute).collect();
            attributes.map(|all| all.join("+"))
        })
        .collect::<Result<_, _>>()?;
    Ok(parts.into_iter().rev().collect::<Vec<_>>().join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Result<String, Unnamed> {
    let oid = attribute.attr_type().to_id_string();
    let named = NAMED.iter().find(|(id, _)| *id == oid);
    Ok(match (named, attribute.as_str()) {
        (Some((_, name)), Ok(text)) => format!("{name}={}", escaped(text)),
        _ => {
            let value = attribute.attr_value().to_der_vec_raw();
            let value = value.map_err(|_| Unnamed::Unreadable)?;
            let mut hex = String::new();
            for byte in value {
                write!(hex, "{byte:02x}").expect("a text takes it");
            }
            format!("{oid}=#{hex}")
        }
    })
}

fn escaped(text: &str) -> String {
    let last = text.chars().count().saturating_sub(1);
    let mut out = String::new();
    for (at, c) in text.chars().enumerate() {
        let is_edge = (at == 0 || at == last) && c == ' ';
        if is_edge || matches!(c, ',' | '=' | '+' | '"' | '\\' | '<' | '>' | '#' | ';') {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    #[test]
    fn subjects_are_written_as_in_java() {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let mut add = |kind, value: &str| params.distinguished_name.push(kind, value);
        add(DnType::CountryName, "NO");
        add(DnType::LocalityName, "Oslo");
        add(DnType::OrganizationName, "Example, Inc.");
        add(
            DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]),
            "a@b",
        );
        add(DnType::CommonName, " app=a#1");
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        assert_eq!(
            name(certificate.der()).unwrap(),
            "CN=\\ app\\=a\\#1,1.2.840.113549.1.9.1=#0c03614062,O=Example\\, Inc.,L=Oslo,C=NO"
        );
        assert_eq!(name(b"nothing"), Err(Unnamed::Unreadable));
    }
}
