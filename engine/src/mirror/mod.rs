//! The types that mirroring exchanges with its source and its operator. `engine/docs/mirroring.md` has the rules.

pub(crate) mod problem;
pub mod source;
pub mod status;

pub use crate::meta::mirrors::settings::{
    SettingOrigin, SourceSetting, is_local as is_local_setting,
};
pub use crate::meta::mirrors::{MirrorSpec, MirrorState, StopReason};
