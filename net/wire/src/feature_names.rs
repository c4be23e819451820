//! The names of Millrace's own features in ApiVersions and UpdateFeatures.

/// The name under which clients see and raise the cluster's feature level.
pub const MILLRACE_VERSION: &str = "millrace.version";

/// Followed by a node ID, names a member that may be offline while [`MILLRACE_VERSION`] is raised. UpdateFeatures has no
/// field for that, so the request carries it as one more feature, at level 0.
pub const WITHOUT_NODE_PREFIX: &str = "millrace.version.without.";
