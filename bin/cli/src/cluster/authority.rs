//! `millrace cluster authority`: creates the CA and the certificates for inter-node authentication.
//!
//! The engine validates each new file. Existing files are never overwritten, and files with a key are readable only by their owner.

use millrace_common::command::output::{Output, print_as};
use millrace_common::failure::Failure;
use millrace_common::units::peer_address;
use millrace_common::user_input::visible_path;
use millrace_engine::api::{NODE_NAME, PeerIdentity};
use millrace_plumbing::host_port::HostPort;
use millrace_plumbing::text::{decode, visible};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use serde_json::json;
use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const CERTIFICATE: &str = "authority.pem";
const KEY: &str = "authority.key";
/// The longest common name that every reader of certificates takes.
const COMMON_NAME_CHARS_MAX: usize = 64;

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
                  millrace cluster authority certs --nodes one.example,two.example,three.example\n  \
                  millrace cluster authority certs --nodes four.example\n\n\
                  The second command adds a node. Existing files are kept: to reissue a node's certificate, remove \
                  its file.")]
pub struct Args {
    /// Directory of the cluster's CA, which is created if it does not exist
    #[arg(value_name = "DIR")]
    dir: PathBuf,

    /// Hosts to issue a certificate for, spelled as in --cluster-seeds
    #[arg(long, value_name = "HOST", value_delimiter = ',', required = true, value_parser = peer_address)]
    nodes: Vec<HostPort>,
    #[command(flatten)]
    output: Output,
}

/// Whether a file was created or already existed.
enum FileStatus {
    New,
    Kept,
}

pub fn run(args: &Args) -> Result<(), Failure> {
    let nodes = hosts(&args.nodes)?;
    create_dir(&args.dir)?;
    let (authority, made) = authority(&args.dir)?;
    let mut files = vec![(args.dir.join(CERTIFICATE), made)];
    for node in &nodes {
        let path = args.dir.join(format!("{node}.pem"));
        let made = if path.exists() {
            check_is_of(&path, &authority)?;
            FileStatus::Kept
        } else {
            let text = authority.node(node)?;
            check(&text, &args.dir)?;
            write_new(&path, &text)?;
            FileStatus::New
        };
        files.push((path, made));
    }
    let objects = files.iter().map(|(path, status)| {
        let result = match status {
            FileStatus::New => "created",
            FileStatus::Kept => "unchanged",
        };
        json!({"file": path.to_string_lossy(), "result": result})
    });
    print_as(args.output.json, objects, |out| {
        print(&args.dir, &nodes, &files, out)
    })
}

/// A file that is kept may be of an earlier authority, whose nodes these do not talk to.
fn check_is_of(path: &Path, authority: &Authority) -> Result<(), Failure> {
    let text = fs::read_to_string(path)
        .map_err(|error| Failure::new(format!("cannot read {}: {error}", visible_path(path))))?;
    if text.contains(authority.certificate.trim()) {
        Ok(())
    } else {
        Err(Failure::new(format!(
            "{} was issued by a different CA than {CERTIFICATE}",
            visible_path(path)
        ))
        .with_advice(
            "Move the file away to issue a new certificate, or restore the CA that issued it.",
        ))
    }
}

fn print(
    dir: &Path,
    nodes: &BTreeSet<String>,
    files: &[(PathBuf, FileStatus)],
    out: &mut impl Write,
) -> io::Result<()> {
    for (path, status) in files {
        let status = match status {
            FileStatus::New => "made",
            FileStatus::Kept => "already exists, kept",
        };
        writeln!(out, "{}: {status}", visible(&path.to_string_lossy()))?;
    }
    let first = nodes.first().map_or("", String::as_str);
    let file = dir.join(format!("{first}.pem"));
    let file = visible(&file.to_string_lossy());
    writeln!(
        out,
        "\nCopy each node's file to that node, and start the node with it:"
    )?;
    writeln!(out, "  scp {file} {first}:node.pem")?;
    writeln!(out, "  millrace serve --peer-identity node.pem ...")?;
    writeln!(
        out,
        "\nTo migrate a running cluster, also set --peer-identity-optional, which ends once every node has a certificate."
    )?;
    let key = visible(&dir.join(KEY).to_string_lossy());
    writeln!(
        out,
        "Keep {key} private: anyone who has it can add nodes to the cluster."
    )
}

/// The names of the files. Nodes on the same host share one: what counts is that it is a node's.
fn hosts(nodes: &[HostPort]) -> Result<BTreeSet<String>, Failure> {
    let host = |node: &HostPort| {
        let host = node.host.to_lowercase();
        let is_usual = |c: char| c.is_ascii_alphanumeric() || "-_.:".contains(c);
        if host.chars().all(is_usual) && !host.starts_with('.') && host != "authority" {
            Ok(host)
        } else {
            Err(Failure::new(format!(
                "nodes: {} is not a valid node name",
                visible(&node.host)
            ))
            .with_advice("Use the node's host name or IP address."))
        }
    };
    nodes.iter().map(host).collect()
}

fn create_dir(dir: &Path) -> Result<(), Failure> {
    let created = fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir);
    created.map_err(|error| {
        Failure::new(format!("cannot create {}: {error}", visible_path(dir)))
            .with_advice("Choose a directory that this user can write to.")
    })
}

struct Authority {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

/// The authority of this directory.
fn authority(dir: &Path) -> Result<(Authority, FileStatus), Failure> {
    let (certificate, key) = (dir.join(CERTIFICATE), dir.join(KEY));
    match (certificate.exists(), key.exists()) {
        (false, false) => {
            let (authority, key_text) = Authority::new()?;
            write_new(&key, &key_text)?;
            write_new(&certificate, &authority.certificate)?;
            Ok((authority, FileStatus::New))
        }
        (true, true) => Ok((Authority::read(&certificate, &key)?, FileStatus::Kept)),
        (has_certificate, _) => {
            let (there, missing) = if has_certificate {
                (&certificate, &key)
            } else {
                (&key, &certificate)
            };
            Err(Failure::new(format!(
                "{} exists, but {} is missing",
                visible_path(there),
                visible_path(missing)
            ))
            .with_advice("Both files are needed to add nodes. Restore the missing one, or use another directory for a new CA."))
        }
    }
}

impl Authority {
    /// A new one, with its key.
    fn new() -> Result<(Authority, String), Failure> {
        let key = new_key()?;
        let text = key.serialize_pem();
        let mut params = CertificateParams::default();
        // Nobody takes one authority for another.
        let id = uuid::Uuid::new_v4().simple().to_string();
        params.distinguished_name = named(&format!("Millrace cluster authority {}", &id[..8]));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).map_err(|error| failed(&error))?;
        let authority = Authority {
            certificate: certificate.pem(),
            issuer: Issuer::new(params, key),
        };
        Ok((authority, text))
    }

    fn read(certificate: &Path, key: &Path) -> Result<Authority, Failure> {
        let unusable = |path: &Path, error: &rcgen::Error| {
            Failure::new(format!("{} cannot be used: {error}", visible_path(path)))
                .with_advice("The file must be PEM, and the key must not be encrypted.")
        };
        let text = read(key)?;
        let pair = KeyPair::from_pem(&text).map_err(|error| unusable(key, &error))?;
        let text = read(certificate)?;
        let issuer = Issuer::from_ca_cert_pem(&text, pair);
        Ok(Authority {
            issuer: issuer.map_err(|error| unusable(certificate, &error))?,
            certificate: text,
        })
    }

    /// The file of a node.
    fn node(&self, host: &str) -> Result<String, Failure> {
        let key = new_key()?;
        // With the name of its host it also serves towards clients.
        let names = vec![host.to_string(), NODE_NAME.to_string()];
        let params = CertificateParams::new(names);
        let mut params = params.map_err(|error| failed(&error))?;
        let name: String = host.chars().take(COMMON_NAME_CHARS_MAX).collect();
        params.distinguished_name = named(&name);
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let own = params.signed_by(&key, &self.issuer);
        let own = own.map_err(|error| failed(&error))?;
        let parts = [&key.serialize_pem(), &own.pem(), &self.certificate];
        let parts = parts.map(|part| format!("{}\n", part.trim().replace("\r\n", "\n")));
        Ok(parts.concat())
    }
}

/// An authority may have been put there that is none, or that has another key.
fn check(text: &str, dir: &Path) -> Result<(), Failure> {
    let checked = PeerIdentity::new(text.as_bytes(), false);
    checked.map(drop).map_err(|error| {
        let dir = visible_path(dir);
        Failure::new(format!(
            "the CA in {dir} issues certificates that nodes would reject: {error}"
        ))
        .with_advice(format!("Check that {KEY} is the key of {CERTIFICATE}."))
    })
}

/// Of the kind that takes the least time in a handshake.
fn new_key() -> Result<KeyPair, Failure> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| failed(&error))
}

fn named(name: &str) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

fn failed(error: &rcgen::Error) -> Failure {
    Failure::new(format!("cannot create a certificate: {error}"))
}

fn read(path: &Path) -> Result<String, Failure> {
    let bytes = fs::read(path).map_err(|error| {
        Failure::new(format!("cannot read {}: {error}", visible_path(path)))
            .with_advice("Check that this user can read the file.")
    })?;
    decode(&bytes).map_err(|why| Failure::new(format!("cannot read {}: {why}", visible_path(path))))
}

fn write_new(path: &Path, text: &str) -> Result<(), Failure> {
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(0o600).open(path);
    let written = file.and_then(|mut file| {
        let written = file
            .write_all(text.as_bytes())
            .and_then(|()| file.sync_all());
        written.inspect_err(|_| {
            // Half a file would be kept by the next run.
            if let Err(error) = fs::remove_file(path) {
                eprintln!(
                    "millrace: {} is corrupt, remove it: {error}",
                    visible_path(path)
                );
            }
        })
    });
    written.map_err(|error| {
        let advice = match error.kind() {
            ErrorKind::AlreadyExists => {
                "A concurrent run of this command has just created the file."
            }
            _ => "Check that this user can write to the directory, and that the disk is not full.",
        };
        Failure::new(format!("cannot write {}: {error}", visible_path(path))).with_advice(advice)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    struct Dir(PathBuf);

    impl Dir {
        fn new(name: &str) -> Dir {
            let name = format!("millrace-authority-{}-{name}", std::process::id());
            Dir(std::env::temp_dir().join(name))
        }

        fn run(&self, nodes: &str) -> Result<(), String> {
            let nodes = nodes.split(',').map(|node| peer_address(node).unwrap());
            let args = Args {
                dir: self.0.clone(),
                nodes: nodes.collect(),
                output: Output::default(),
            };
            run(&args).map_err(|failure| failure.to_string())
        }

        fn read(&self, name: &str) -> String {
            fs::read_to_string(self.0.join(name)).unwrap()
        }

        fn check(&self, name: &str) {
            PeerIdentity::new(self.read(name).as_bytes(), false).unwrap();
        }
    }

    impl Drop for Dir {
        fn drop(&mut self) {
            fs::remove_dir_all(&self.0).unwrap();
        }
    }

    #[test]
    fn nodes_are_added_and_nothing_is_overwritten() {
        let dir = Dir::new("added");
        dir.run("One.example:9191,10.0.0.7,[::1]:9191").unwrap();
        let names = ["authority.pem", "authority.key", "one.example.pem"];
        let before = names.map(|name| dir.read(name));
        dir.run("one.example,two.example").unwrap();
        let other = Dir::new("foreign");
        other.run("one.example").unwrap();
        fs::copy(
            other.0.join("one.example.pem"),
            dir.0.join("old.example.pem"),
        )
        .unwrap();
        let refused = dir.run("old.example").unwrap_err().to_string();
        assert!(refused.contains("a different CA"), "{refused}");
        fs::remove_file(dir.0.join("old.example.pem")).unwrap();
        assert_eq!(names.map(|name| dir.read(name)), before);
        for name in ["one.example", "two.example", "10.0.0.7", "::1"] {
            dir.check(&format!("{name}.pem"));
        }
        for file in fs::read_dir(&dir.0).unwrap() {
            let mode = file.unwrap().metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
        fs::remove_file(dir.0.join("one.example.pem")).unwrap();
        dir.run("one.example").unwrap();
        assert_ne!(dir.read("one.example.pem"), before[2]);
    }

    #[test]
    fn an_authority_that_does_not_fit_is_refused() {
        let (dir, other) = (Dir::new("unfit"), Dir::new("other"));
        dir.run("a").unwrap();
        other.run("a").unwrap();
        let key = dir.0.join(KEY);
        fs::remove_file(&key).unwrap();
        let refused = dir.run("b").unwrap_err();
        assert!(refused.contains("authority.key"), "{refused}");
        fs::copy(other.0.join(KEY), &key).unwrap();
        let refused = dir.run("b").unwrap_err();
        assert!(refused.contains("authority.key is the key of"), "{refused}");
        assert!(!dir.0.join("b.pem").exists());
        fs::write(&key, "nonsense").unwrap();
        assert!(dir.run("b").unwrap_err().contains("cannot be used"));
    }

    #[test]
    fn names_stay_in_the_directory() {
        let dir = Dir::new("names");
        fs::create_dir_all(&dir.0).unwrap();
        for name in ["authority", "..", "*.example", "a b"] {
            let nodes = [HostPort::new(name, 9191)];
            assert!(hosts(&nodes).is_err(), "{name}");
        }
    }
}
