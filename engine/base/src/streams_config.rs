//! The effective configs of a streams group, which the metadata resolves for its coordinator.

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamsConfig {
    /// `streams.session.timeout.ms`
    pub session_timeout_ms: i32,
    /// `streams.heartbeat.interval.ms`
    pub heartbeat_interval_ms: i32,
    /// `streams.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: i32,
    /// `streams.assignment.interval.ms`
    pub assignment_interval_ms: i32,
    /// `streams.num.standby.replicas`
    pub standby_replicas: i32,
    /// `streams.rack.aware.assignment.tags`
    pub rack_aware_tags: Vec<String>,
    /// `group.streams.max.size`
    pub members_max: i32,
    /// `group.streams.task.offset.interval.ms`
    pub task_offset_interval_ms: i32,
    /// `group.streams.acceptable.recovery.lag`
    pub acceptable_recovery_lag: i64,
}
