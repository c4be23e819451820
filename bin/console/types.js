// The objects of /api/v1, for the type checker. This file is not served.

/**
 * @typedef {number | null} Figure Null if unknown.
 * @typedef {{user: string | null, csrf_token: string, read_only: boolean, node: number, cluster_id: string, version: string, commit: string,
 *   cluster_operations: string[]}} Session
 * @typedef {{bytes_in_per_second: number, bytes_out_per_second: number, records_in_per_second: number,
 *   records_out_per_second: number}} Rates
 * @typedef {{p50_ms: number, p99_ms: number, p999_ms: number} | null} Latency
 * @typedef {Rates & {cpu: number, stalls: number, produce: Latency, fetch: Latency, flush: Latency, connections: number,
 *   errors_per_second: {produce: number, fetch: number, other: number}}} Load
 * @typedef {Load & {shard: number, stalled: boolean, hottest: (Rates & {topic: string, partition: number})[]}} Shard
 * @typedef {{problems: number, stopped_topics: number, copying_topics: number, lag_records: number, lag_seconds: number}} Mirroring
 * @typedef {Load & {version: string, commit: string, started_ms: number, controller: boolean, isolated: boolean, tier_problems: Figure, mirroring: Mirroring | null, memory_bytes: Figure, memory_limit_bytes: number,
 *   cache_bytes: number, cache_limit_bytes: number, disk_free_bytes: Figure, disk_full: boolean, disk_full_in_seconds: Figure,
 *   replica_bytes: Figure, failed_data_dirs: Record<string, string>, faults: object[], shards: Shard[]}} NodeStatus
 * @typedef {{node: number, address: string, rack: string | null, online: boolean, offline_since_ms: Figure, departure: string | null, replicas: number,
 *   leaders: number, shard_count: Figure, status: NodeStatus | null}} ClusterNode
 * @typedef {Rates & {time_ms: number, nodes: ClusterNode[], warnings: string[],
 *   partitions: {total: number, offline: number, under_replicated: number, below_minimum: number, reassigning: number}}} Cluster
 * @typedef {{topic: string, partition: number, from: number[], to: number[], bytes_left: number, bytes_total: Figure, waiting: string | null}} Reassignment
 * @typedef {{node: number, state: string, replicas_left: number, bytes_left: number, stalled_count: number, waiting: string | null}} Departure
 * @typedef {{total: number, bytes_left: number, throttle_bytes_per_second: Figure, departures: Departure[], rebalancing: boolean,
 *   rebalance_awaits: number[]}} Reassignments
 * @typedef {{end_ms: number, step_seconds: number, series: Record<string, Figure[]>, partial: boolean[], offline_since_ms: Record<string, number>,
 *   warnings: string[]}} TimeSeries
 * @typedef {{severity: "critical" | "warning", summary: string, advice: string, node: Figure, group: string | null, since_ms: Figure, partition_count: number,
 *   partitions: {topic: string, partition: number}[]}} Risk
 * @typedef {Rates & {topic: string, internal: boolean, partitions: number, replication_factor: number, records: Figure,
 *   size_bytes: Figure, disk_bytes: Figure, offline_partitions: number, under_replicated_partitions: number, retention_ms: Figure,
 *   retention_bytes: Figure, compacted: boolean | null, lag?: Figure, lag_at_least?: Figure}} Topic
 * @typedef {Rates & {partition: number, leader: Figure, replicas: number[], isr: number[], log_start_offset: Figure,
 *   log_end_offset: Figure, last_stable_offset: Figure, size_bytes: Figure}} Partition
 * @typedef {Topic & {partition_details: Partition[], operations: string[], warnings: string[],
 *   tier: {remote_bytes: Figure, pending_bytes: Figure} | null}} TopicDetail
 * @typedef {{name: string, value: string | null, source: string, documentation: string, inherited_value?: string | null,
 *   configured_value?: string | null, sensitive?: boolean}} Config
 * @typedef {{config: string, value: string, summary: string, records: Figure, estimated: boolean}} ConfigDeletion
 * @typedef {{partition: number, clients: string[], has_key: boolean | null}} KeyPartition
 * @typedef {{producer_id: number, epoch: number, partition: number, last_sequence: number, last_timestamp_ms: Figure,
 *   transaction_start_offset: Figure, transactional_id: string | null}} Producer
 * @typedef {{key?: string | null, key_base64?: string, value?: string | null, value_base64?: string,
 *   key_decoded?: Decoded, value_decoded?: Decoded, key_deserialized?: Deserialized, value_deserialized?: Deserialized}} KeyValue
 * @typedef {{format: string, text: string | null}} Deserialized
 * @typedef {{subject: string, version: number, id: number, type: string, compatibility: string}} Subject
 * @typedef {Subject & {versions: number[], schema: string, diff: string[] | null, operations: string[], warnings: string[],
 *   references: {name: string, subject: string, version: number}[]}} SubjectDetail
 * @typedef {{id: number, type: string, json: string | null, error: string | null}} Decoded
 * @typedef {KeyValue & {topic: string, partition: number, offset: number, timestamp: number, headers: KeyValue[], size_bytes: number,
 *   truncated: boolean, key_editable?: boolean, value_editable?: boolean, transaction: string | null}} LogRecord
 * @typedef {{records: LogRecord[], scanned_bytes: number, total_offsets: number, remaining_offsets: number,
 *   unreadable_batches: number, undecodable_records: number, stopped: string | null, cursor: string | null, offline_partitions: number[]}} RecordPage
 * @typedef {{records: LogRecord[], skipped_offsets: number, offline_partitions: number[]}} TailPage
 * @typedef {{lag: Figure, lag_at_least?: Figure, deleted_unread?: Figure, lag_seconds: Figure}} Lag
 * @typedef {Lag & {group: string, state: string, type: string, members: number, coordinator: number, lag_per_second: Figure,
 *   last_commit_ms: Figure, topics: (Lag & {topic: string})[]}} Group
 * @typedef {{topic: string, partition: number, committed_offset: Figure, log_start_offset: Figure, log_end_offset: Figure}} Position
 * @typedef {Position & Lag & {last_commit_ms: Figure, client_id: string | null}} GroupOffset
 * @typedef {{member_id: string, instance_id: string | null, client_id: string, host: string,
 *   assignment: Record<string, number[]> | null, tasks?: {active: string[], standby: string[]}}} Member
 * @typedef {Group & {offsets: GroupOffset[], member_details: Member[], dead_letter_topic: string | null, operations: string[],
 *   warnings: string[]}} GroupDetail
 * @typedef {Position & {new_offset: Figure, topic_id?: string}} OffsetChange
 * @typedef {{offsets: OffsetChange[], active_members?: string[], warnings?: string[]}} Plan
 * @typedef {{user: string, mechanisms: string[], superuser: boolean}} User
 * @typedef {{principal: string, host: string, permission: string, operation: string, resource_type: string, pattern_type: string,
 *   resource_name: string}} Acl
 * @typedef {{entity: Record<string, string | null>, quotas: Record<string, number>}} Quota
 * @typedef {{node: number, shard: number, address: string, listener: string, principal: string, client_id: string | null,
 *   software: string | null, software_version: string | null, connected_ms: number, bytes_in_per_second: number,
 *   bytes_out_per_second: number, requests: number, errors: number, last_error: string | null, throttled: number}} Connection
 * @typedef {{client_id: string, address: string, request: string, version: number, version_min: number, version_max: number, last_seen_ms: number,
 *   advice: string}} UnsupportedClient
 *
 * @typedef {object} View What a screen is rendered from.
 * @property {string[]} path
 * @property {Record<string, string>} params
 * @property {AbortSignal} signal Aborted when the user leaves the screen.
 * @property {Session} session
 */
export {};
