//! Reads and writes `ci/injected-bugs.txt`. The file is read at run time, so a new seed rebuilds nothing.

use crate::sim::workers::RunKind;
use millrace_base::injected_bug::InjectedBug;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

pub const PATH: &str = "ci/injected-bugs.txt";

pub fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    /// The comment that opens the file.
    header: String,
    pub rows: Vec<Row>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub bug: InjectedBug,
    pub seed: Seed,
    pub detector: Detector,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seed {
    Known(u64),
    /// `?`: not searched for yet.
    Unknown,
    /// `-`: the test has fixed seeds of its own.
    Scripted,
}

/// What fails when a bug is injected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Detector {
    Simulation(RunKind),
    /// A test that injects the bug itself.
    Test {
        path: String,
        name: String,
    },
}

impl Table {
    pub fn load() -> io::Result<Table> {
        let text = fs::read_to_string(repository_root().join(PATH));
        let table = text
            .map_err(|error| error.to_string())
            .and_then(|text| Table::parse(&text));
        table.map_err(|why| io::Error::other(format!("{PATH}: {why}")))
    }

    pub fn save(&self) -> io::Result<()> {
        fs::write(repository_root().join(PATH), self.to_string())
    }

    pub fn parse(text: &str) -> Result<Table, String> {
        let (header, rows): (Vec<&str>, Vec<&str>) =
            text.lines().partition(|line| line.starts_with('#'));
        Ok(Table {
            header: header.join("\n"),
            rows: rows.into_iter().map(Row::parse).collect::<Result<_, _>>()?,
        })
    }
}

impl Row {
    fn parse(line: &str) -> Result<Row, String> {
        let invalid = || format!("expected a bug, a seed and a detector: `{line}`");
        let words: Vec<&str> = line.split_whitespace().collect();
        let [bug, seed, ref detector @ ..] = words[..] else {
            return Err(invalid());
        };
        let detector = Detector::parse(detector).ok_or_else(invalid)?;
        let seed = match seed {
            "?" => Seed::Unknown,
            "-" if matches!(detector, Detector::Test { .. }) => Seed::Scripted,
            number => Seed::Known(number.parse().map_err(|_| invalid())?),
        };
        Ok(Row {
            bug: super::find(bug)?,
            seed,
            detector,
        })
    }
}

impl Seed {
    pub fn known(self) -> Option<u64> {
        match self {
            Seed::Known(seed) => Some(seed),
            Seed::Unknown | Seed::Scripted => None,
        }
    }
}

impl Detector {
    fn parse(words: &[&str]) -> Option<Detector> {
        match words {
            ["ci/sim", words @ ..] => {
                let mut kind = RunKind::default();
                for word in words {
                    let (_, is_set) = flags(&mut kind)
                        .into_iter()
                        .find(|(flag, _)| flag == word)?;
                    *is_set = true;
                }
                Some(Detector::Simulation(kind))
            }
            [path, name] => Some(Detector::Test {
                path: path.to_string(),
                name: name.to_string(),
            }),
            _ => None,
        }
    }
}

/// The options of `ci/sim` that select a kind of run.
fn flags(kind: &mut RunKind) -> [(&'static str, &mut bool); 6] {
    [
        ("--cluster", &mut kind.cluster),
        ("--disks", &mut kind.disks),
        ("--operations", &mut kind.operations),
        ("--availability", &mut kind.availability),
        ("--durability", &mut kind.durability),
        ("--tiered", &mut kind.tiered),
    ]
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.header)?;
        self.rows.iter().try_for_each(|row| writeln!(f, "{row}"))
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seed = match self.seed {
            Seed::Known(seed) => seed.to_string(),
            Seed::Unknown => "?".to_string(),
            Seed::Scripted => "-".to_string(),
        };
        let bug = format!("{:?}", self.bug);
        write!(f, "{bug:<30} {seed:>4}  {}", self.detector)
    }
}

impl fmt::Display for Detector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Detector::Simulation(kind) => {
                let mut kind = *kind;
                f.write_str("ci/sim")?;
                for (flag, is_set) in flags(&mut kind) {
                    if *is_set {
                        write!(f, " {flag}")?;
                    }
                }
                Ok(())
            }
            Detector::Test { path, name } => write!(f, "{path} {name}"),
        }
    }
}
