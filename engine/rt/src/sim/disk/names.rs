//! The directory entries of a simulated disk, and their unsynced changes. A rename is atomic, whichever of its directories is synced.

use super::Ino;
use std::collections::BTreeMap;
use std::ffi::OsString;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Entry {
    Dir(Ino),
    File(Ino),
}

pub(super) type Name = (Ino, OsString);

#[derive(Clone, Debug)]
/// A change of names that becomes durable when its directory is synced.
pub(super) enum NameOp {
    Set(Name, Entry),
    Unset(Name),
    Move(Name, Name, Entry),
}

impl NameOp {
    pub(super) fn apply(&self, names: &mut BTreeMap<Name, Entry>) {
        match self {
            NameOp::Set(n, e) => {
                names.insert(n.clone(), *e);
            }
            NameOp::Unset(n) => {
                names.remove(n);
            }
            NameOp::Move(from, to, e) => {
                if names.get(from) == Some(e) {
                    names.remove(from);
                }
                names.insert(to.clone(), *e);
            }
        }
    }

    pub(super) fn entry(&self) -> Option<Entry> {
        match self {
            NameOp::Set(_, e) | NameOp::Move(_, _, e) => Some(*e),
            NameOp::Unset(_) => None,
        }
    }

    /// A directory that the change affects. Both directories of a rename are on one device.
    pub(super) fn directory(&self) -> Ino {
        match self {
            NameOp::Set(n, _) | NameOp::Unset(n) | NameOp::Move(n, _, _) => n.0,
        }
    }

    /// Whether the change gives `name` an entry.
    pub(super) fn sets(&self, name: &Name) -> bool {
        matches!(self, NameOp::Set(n, _) | NameOp::Move(_, n, _) if n == name)
    }

    /// Whether syncing `dir` makes the change durable.
    pub(super) fn is_in(&self, dir: Ino) -> bool {
        match self {
            NameOp::Set(n, _) | NameOp::Unset(n) => n.0 == dir,
            NameOp::Move(from, to, _) => from.0 == dir || to.0 == dir,
        }
    }

    /// Whether the change may remove the last name of a file. A move also removes the file that had the new name
    /// before.
    pub(super) fn removes(&self) -> bool {
        !matches!(self, NameOp::Set(..))
    }
}
