//! Incremental fetch sessions (KIP-227), which cache the partitions that a client fetches so that it need not repeat them.
//!
//! The numbers of sessions and of cached partitions are bounded. When the cache is full, clients are served without a session, which all of
//! them support.

use crate::topic_ref::{ID_VERSION_MIN, OwnedTopicRef, TopicRef};
use hashbrown::{Equivalent, HashMap};
use millrace_base::injected_bug::InjectedBug;
use millrace_meta::limits::TOPIC_NAME_LEN_MAX;
use millrace_rt::{self as rt, Mono};
use millrace_types::Offset;
use millrace_wire::ErrorCode;
use millrace_wire::fetch::{FetchPartition, FetchRequest};
use std::time::Duration;

/// A session that was unused for this long may be evicted for a new one.
const EVICT_AFTER: Duration = Duration::from_secs(120);

/// Approximate memory of one partition of a session.
pub(crate) const PARTITION_BYTES: usize = 256;

/// The epoch that opens a session, and the one that closes it or marks a sessionless fetch.
const EPOCH_INITIAL: i32 = 0;
const EPOCH_FINAL: i32 = -1;

/// One partition of a session.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CachedPartition {
    topic: OwnedTopicRef,
    /// What the client last requested.
    pub(crate) request: FetchPartition,
    /// The offsets last sent to the client; `Offset::NONE` initially and after an error.
    high_watermark: Offset,
    log_start: Offset,
}

impl CachedPartition {
    pub(crate) fn topic(&self) -> TopicRef<'_> {
        self.topic.as_topic_ref()
    }
}

/// One session. `Send`, so that it can move with its connection.
#[derive(Debug)]
pub(crate) struct FetchSession {
    id: i32,
    /// Whether topics are identified by ID. Fixed when the session opens.
    by_id: bool,
    /// The epoch that the next request must have.
    epoch: i32,
    last_used: Mono,
    /// Partitions in the order in which they are served; those that had data go to the end.
    order: Vec<u32>,
    slots: Vec<Option<CachedPartition>>,
    free: Vec<u32>,
    index: HashMap<Key, u32>,
}

#[derive(PartialEq, Eq, Hash, Debug)]
struct Key(OwnedTopicRef, i32);

#[derive(Hash)]
struct KeyRef<'a>(TopicRef<'a>, i32);

impl Equivalent<Key> for KeyRef<'_> {
    fn equivalent(&self, key: &Key) -> bool {
        self.0 == key.0.as_topic_ref() && self.1 == key.1
    }
}

/// The kind of response to a Fetch request, like Kafka's `FetchContext`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FetchContext {
    /// All partitions of the request; no session.
    Sessionless,
    /// All partitions of the newly opened session.
    Full(i32),
    /// Only the partitions of the session that changed.
    Incremental(i32),
    /// Only this top-level error.
    Error(ErrorCode),
}

/// The fetch session cache of one shard.
#[derive(Debug)]
pub(crate) struct FetchSessions {
    shard: usize,
    shards: usize,
    sessions_max: usize,
    partitions_max: usize,
    /// The slots of all sessions. A session keeps the memory of the partitions that it has forgotten.
    partitions: usize,
    sessions: HashMap<i32, FetchSession>,
    has_rejected: bool,
}

impl FetchSessions {
    pub(crate) fn new(
        shard: usize,
        shards: usize,
        sessions_max: usize,
        partitions_max: usize,
    ) -> FetchSessions {
        assert!(shard < shards);
        FetchSessions {
            shard,
            shards,
            sessions_max,
            partitions_max,
            partitions: 0,
            sessions: HashMap::new(),
            has_rejected: false,
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.partitions * PARTITION_BYTES
    }

    /// Applies a request (version 7 or later) to its session, and returns the kind of response to send.
    pub(crate) fn begin(
        &mut self,
        request: &FetchRequest,
        version: i16,
        now: Mono,
    ) -> FetchContext {
        match request.session_epoch {
            EPOCH_FINAL => {
                self.remove(request.session_id);
                FetchContext::Sessionless
            }
            EPOCH_INITIAL => {
                self.remove(request.session_id);
                self.open(request, version, now)
                    .map_or(FetchContext::Sessionless, FetchContext::Full)
            }
            epoch => self.continue_session(request, version, epoch, now),
        }
    }

    fn continue_session(
        &mut self,
        request: &FetchRequest,
        version: i16,
        epoch: i32,
        now: Mono,
    ) -> FetchContext {
        let Some(session) = self.sessions.get_mut(&request.session_id) else {
            return FetchContext::Error(ErrorCode::FetchSessionIdNotFound);
        };
        if session.epoch != epoch {
            return FetchContext::Error(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.by_id != (version >= ID_VERSION_MIN) {
            return FetchContext::Error(ErrorCode::FetchSessionTopicIdError);
        }
        if !has_valid_name_lengths(request) {
            self.remove(request.session_id);
            return FetchContext::Error(ErrorCode::FetchSessionIdNotFound);
        }
        let before = session.slots.len();
        session.update(request, version);
        session.epoch = next_epoch(epoch);
        session.last_used = now;
        let after = session.slots.len();
        self.partitions = self.partitions + after - before;
        if session.order.is_empty() {
            self.remove(request.session_id);
            return FetchContext::Sessionless;
        }
        if self.partitions > self.partitions_max && after > before {
            // No room for the added partitions: the client starts over, and then gets no session.
            self.remove(request.session_id);
            return FetchContext::Error(ErrorCode::FetchSessionIdNotFound);
        }
        FetchContext::Incremental(request.session_id)
    }

    fn open(&mut self, request: &FetchRequest, version: i16, now: Mono) -> Option<i32> {
        let partitions: usize = request
            .topics
            .iter()
            .map(|topic| topic.partitions.len())
            .sum();
        if !has_valid_name_lengths(request) || !self.make_room(partitions, now) {
            return None;
        }
        let id = self.free_id();
        let mut session = FetchSession {
            id,
            by_id: version >= ID_VERSION_MIN,
            epoch: next_epoch(EPOCH_INITIAL),
            last_used: now,
            order: Vec::with_capacity(partitions),
            slots: Vec::with_capacity(partitions),
            free: Vec::new(),
            index: HashMap::with_capacity(partitions),
        };
        session.update(request, version);
        self.partitions += session.slots.len();
        self.sessions.insert(id, session);
        Some(id)
    }

    fn make_room(&mut self, partitions: usize, now: Mono) -> bool {
        if partitions > self.partitions_max {
            self.has_rejected = true;
            return false;
        }
        while self.sessions.len() >= self.sessions_max
            || self.partitions + partitions > self.partitions_max
        {
            let oldest = self
                .sessions
                .values()
                .min_by_key(|session| (session.last_used, session.id));
            let Some(oldest) = oldest.filter(|session| session.is_abandoned(now)) else {
                self.has_rejected = true;
                return false;
            };
            let id = oldest.id;
            self.remove(id);
        }
        true
    }

    /// The sessions in use and their limit, or the same for their partitions if that limit is nearer. `None` if sessions are disabled.
    pub(crate) fn usage(&self, now: Mono) -> Option<(usize, usize)> {
        let in_use = self
            .sessions
            .values()
            .filter(|session| !session.is_abandoned(now));
        let (sessions, partitions) =
            in_use.fold((0, 0), |(n, p), one| (n + 1, p + one.slots.len()));
        let (by_count, by_size) = (
            (sessions, self.sessions_max),
            (partitions, self.partitions_max),
        );
        let share = |(used, max): (usize, usize)| used as f64 / max.max(1) as f64;
        let nearer = if share(by_size) > share(by_count) {
            by_size
        } else {
            by_count
        };
        (self.sessions_max > 0).then_some(nearer)
    }

    /// Whether a consumer was denied a session since the last call.
    pub(crate) fn take_rejected(&mut self) -> bool {
        std::mem::take(&mut self.has_rejected)
    }

    /// An unused session ID. IDs of different shards differ modulo the shard count. The rest is random, so that an ID from before a restart
    /// does not match another client's session.
    fn free_id(&self) -> i32 {
        let range = i32::MAX as u64 / self.shards as u64 - 1;
        loop {
            let id = (rt::random_u64() % range * self.shards as u64 + self.shard as u64 + 1) as i32;
            if !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }

    pub(crate) fn remove(&mut self, id: i32) -> Option<FetchSession> {
        let session = self.sessions.remove(&id)?;
        self.partitions -= session.slots.len();
        Some(session)
    }

    /// Adopts a session that moved here with its connection. Returns its ID, or `None` if the ID is taken or the cache is full.
    pub(crate) fn adopt(&mut self, session: FetchSession, now: Mono) -> Option<i32> {
        let id = session.id;
        if self.sessions.contains_key(&id) || !self.make_room(session.slots.len(), now) {
            return None;
        }
        self.partitions += session.slots.len();
        self.sessions.insert(id, session);
        Some(id)
    }

    /// The partitions of a session, each with its slot, in the order in which to serve them.
    pub(crate) fn partitions(&self, id: i32) -> impl Iterator<Item = (u32, &CachedPartition)> {
        let session = self.sessions.get(&id);
        session.into_iter().flat_map(|session| {
            session.order.iter().map(|slot| {
                (
                    *slot,
                    session.slots[*slot as usize]
                        .as_ref()
                        .expect("ordered slots are used"),
                )
            })
        })
    }

    /// Records the offsets about to be sent for the partition in `slot`, and returns whether they changed. `sent` is the high watermark and
    /// the log start offset, or `None` for an error, which always counts as a change.
    pub(crate) fn record_sent(
        &mut self,
        id: i32,
        slot: u32,
        sent: Option<(Offset, Offset)>,
    ) -> bool {
        let cached = self
            .sessions
            .get_mut(&id)
            .and_then(|s| s.slots.get_mut(slot as usize))
            .and_then(Option::as_mut);
        // The session was closed, or the partition removed, while the fetch was in flight.
        let Some(cached) = cached else {
            return true;
        };
        let (high_watermark, log_start) = sent.unwrap_or((Offset::NONE, Offset::NONE));
        let changed = sent.is_none()
            || cached.high_watermark != high_watermark
            || cached.log_start != log_start;
        cached.high_watermark = high_watermark;
        cached.log_start = log_start;
        changed
    }

    /// Moves the partitions that had data to the end, so that the others come first next time.
    pub(crate) fn rotate(&mut self, id: i32, had_data: impl Fn(u32) -> bool) {
        if let Some(session) = self.sessions.get_mut(&id) {
            let (with, without): (Vec<u32>, Vec<u32>) =
                session.order.iter().partition(|slot| had_data(**slot));
            let forgotten = usize::from(InjectedBug::SessionForgetsPartition.is_active());
            session.order = without;
            session.order.extend(with.into_iter().skip(forgotten));
        }
    }
}

impl FetchSession {
    fn is_abandoned(&self, now: Mono) -> bool {
        now.since(self.last_used) > EVICT_AFTER
    }

    fn update(&mut self, request: &FetchRequest, version: i16) {
        self.forget(request, version);
        for topic in &request.topics {
            let topic_ref = TopicRef::of(&topic.topic, &topic.topic_id, version);
            let mut owned: Option<OwnedTopicRef> = None;
            for partition in &topic.partitions {
                if let Some(slot) = self.index.get(&KeyRef(topic_ref, partition.partition)) {
                    let cached = self.slots[*slot as usize]
                        .as_mut()
                        .expect("indexed slots are used");
                    cached.request = partition.clone();
                    continue;
                }
                let owned = owned.get_or_insert_with(|| OwnedTopicRef::from(topic_ref));
                let owned = owned.clone();
                self.add(owned, partition.clone());
            }
        }
    }

    fn add(&mut self, topic: OwnedTopicRef, request: FetchPartition) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            (self.slots.len() - 1) as u32
        });
        self.index
            .insert(Key(topic.clone(), request.partition), slot);
        self.order.push(slot);
        self.slots[slot as usize] = Some(CachedPartition {
            topic,
            request,
            high_watermark: Offset::NONE,
            log_start: Offset::NONE,
        });
    }

    fn forget(&mut self, request: &FetchRequest, version: i16) {
        let mut freed = Vec::new();
        for topic in &request.forgotten_topics_data {
            let topic_ref = TopicRef::of(&topic.topic, &topic.topic_id, version);
            for partition in &topic.partitions {
                if let Some(slot) = self.index.remove(&KeyRef(topic_ref, *partition)) {
                    self.slots[slot as usize] = None;
                    freed.push(slot);
                }
            }
        }
        if !freed.is_empty() {
            // Once for all removed partitions, because this scans the whole session.
            self.order
                .retain(|slot| self.slots[*slot as usize].is_some());
            self.free.append(&mut freed);
        }
    }
}

/// Whether all topic names have a legal length. Session memory is bounded by partition count, so names must be bounded too.
fn has_valid_name_lengths(request: &FetchRequest) -> bool {
    let names = request.topics.iter().map(|topic| topic.topic.len());
    names.max().unwrap_or(0) <= TOPIC_NAME_LEN_MAX
}

fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_rt::sim::{Sim, SimConfig};
    use millrace_wire::Str;
    use millrace_wire::fetch::{FetchTopic, ForgottenTopic};
    use uuid::Uuid;

    fn request(id: i32, epoch: i32, partitions: &[(&'static str, i32, i64)]) -> FetchRequest {
        let mut request = FetchRequest {
            session_id: id,
            session_epoch: epoch,
            ..Default::default()
        };
        for (topic, partition, offset) in partitions {
            request.topics.push(FetchTopic {
                topic: (*topic).into(),
                partitions: vec![FetchPartition {
                    partition: *partition,
                    fetch_offset: *offset,
                    ..Default::default()
                }],
                ..Default::default()
            });
        }
        request
    }

    /// Any version that identifies topics by name.
    const BY_NAME: i16 = 12;

    fn requested(cache: &FetchSessions, id: i32) -> Vec<(String, i32, i64)> {
        cache
            .partitions(id)
            .map(|(_, p)| {
                let topic = match p.topic() {
                    TopicRef::Name(name) => name.to_string(),
                    TopicRef::Id(id) => id.0[15].to_string(),
                };
                (topic, p.request.partition, p.request.fetch_offset)
            })
            .collect()
    }

    fn in_sim(f: impl FnOnce() + 'static) {
        Sim::new(7, SimConfig::default()).block_on(async move { f() });
    }

    fn opened(
        cache: &mut FetchSessions,
        partitions: &[(&'static str, i32, i64)],
        now: Mono,
    ) -> i32 {
        match cache.begin(&request(0, 0, partitions), BY_NAME, now) {
            FetchContext::Full(id) => id,
            other => panic!("no session: {other:?}"),
        }
    }

    #[test]
    fn abandoned_sessions_make_room_for_partitions_and_do_not_count_as_used() {
        in_sim(|| {
            let mut cache = FetchSessions::new(0, 1, 100, 4);
            let wide = [("a", 0, 0), ("a", 1, 0), ("a", 2, 0)];
            opened(&mut cache, &wide[..2], Mono(0));
            opened(&mut cache, &wide[..2], Mono(0));
            assert_eq!(
                (cache.usage(Mono(1)), cache.take_rejected()),
                (Some((4, 4)), false)
            );
            assert_eq!(
                cache.begin(&request(0, 0, &wide), BY_NAME, Mono(1)),
                FetchContext::Sessionless
            );
            assert!(cache.take_rejected());
            let later = Mono(1) + EVICT_AFTER;
            assert_eq!(cache.usage(later), Some((0, 100)));
            opened(&mut cache, &wide, later);
            assert_eq!(cache.usage(later), Some((3, 4)));
        });
    }

    #[test]
    fn overlong_topic_names_get_no_session() {
        in_sim(|| {
            let mut cache = FetchSessions::new(0, 1, 10, 100);
            let long: &'static str = Box::leak("x".repeat(TOPIC_NAME_LEN_MAX + 1).into_boxed_str());
            let plan = cache.begin(&request(0, 0, &[(long, 0, 0)]), BY_NAME, Mono(0));
            assert_eq!(plan, FetchContext::Sessionless);
            let id = opened(&mut cache, &[("a", 0, 0)], Mono(0));
            let plan = cache.begin(&request(id, 1, &[(long, 0, 0)]), BY_NAME, Mono(0));
            assert_eq!(plan, FetchContext::Error(ErrorCode::FetchSessionIdNotFound));
            assert_eq!(requested(&cache, id), []);
        });
    }

    #[test]
    fn forgetting_partitions_frees_slots_and_keeps_order() {
        in_sim(|| {
            let mut cache = FetchSessions::new(0, 1, 10, 1_000);
            let many: Vec<_> = (0..100).map(|n| ("a", n, 0)).collect();
            let id = opened(&mut cache, &many, Mono(0));
            let mut next = request(id, 1, &[("b", 0, 1)]);
            next.forgotten_topics_data.push(ForgottenTopic {
                topic: "a".into(),
                partitions: (0..100).filter(|n| n % 10 != 0).collect(),
                ..Default::default()
            });
            cache.begin(&next, BY_NAME, Mono(0));
            let mut left: Vec<_> = (0..100)
                .step_by(10)
                .map(|n| ("a".to_string(), n, 0))
                .collect();
            left.push(("b".to_string(), 0, 1));
            assert_eq!(requested(&cache, id), left);
            assert_eq!(cache.sessions[&id].slots.len(), 100);
        });
    }

    #[test]
    fn incremental_fetch_adds_updates_and_forgets_partitions() {
        in_sim(|| {
            let mut cache = FetchSessions::new(0, 2, 10, 100);
            let id = opened(
                &mut cache,
                &[("a", 0, 5), ("a", 1, 6), ("b", 0, 7)],
                Mono(0),
            );
            assert!(id > 0);
            let mut second = request(id, 1, &[("a", 1, 60), ("c", 0, 8)]);
            second.forgotten_topics_data.push(ForgottenTopic {
                topic: "b".into(),
                partitions: vec![0, 9],
                ..Default::default()
            });
            assert_eq!(
                cache.begin(&second, BY_NAME, Mono(1)),
                FetchContext::Incremental(id)
            );
            assert_eq!(
                requested(&cache, id),
                [("a".into(), 0, 5), ("a".into(), 1, 60), ("c".into(), 0, 8)]
            );
            assert_eq!(cache.partitions, 3);
        });
    }

    #[test]
    fn forgotten_partitions_are_charged_until_the_session_closes() {
        in_sim(|| {
            let mut cache = FetchSessions::new(0, 2, 10, 100);
            let id = opened(
                &mut cache,
                &[("a", 0, 5), ("a", 1, 6), ("b", 0, 7)],
                Mono(0),
            );
            let mut second = request(id, 1, &[]);
            second.forgotten_topics_data.push(ForgottenTopic {
                topic: "a".into(),
                partitions: vec![0, 1],
                ..Default::default()
            });
            assert_eq!(
                cache.begin(&second, BY_NAME, Mono(1)),
                FetchContext::Incremental(id)
            );
            assert_eq!(cache.memory_bytes(), 3 * PARTITION_BYTES);
            cache.remove(id);
            assert_eq!(cache.memory_bytes(), 0);
        });
    }

    /// Replaces topic names with IDs: the last byte of an ID is the first byte of the name.
    fn by_id(mut request: FetchRequest) -> FetchRequest {
        let id = |name: &Str| Uuid::from_u128(name.as_bytes()[0].into());
        for topic in &mut request.topics {
            topic.topic_id = id(&topic.topic);
            topic.topic = Str::default();
        }
        for topic in &mut request.forgotten_topics_data {
            topic.topic_id = id(&topic.topic);
            topic.topic = Str::default();
        }
        request
    }

    #[test]
    fn session_distinguishes_topics_by_id() {
        in_sim(|| {
            let mut cache = FetchSessions::new(0, 2, 10, 100);
            let first = by_id(request(0, 0, &[("a", 0, 5), ("a", 1, 6), ("b", 0, 7)]));
            let FetchContext::Full(id) = cache.begin(&first, 13, Mono(0)) else {
                panic!("no session")
            };
            let mut second = request(id, 1, &[("b", 0, 70), ("c", 0, 8)]);
            second.forgotten_topics_data.push(ForgottenTopic {
                topic: "a".into(),
                partitions: vec![1],
                ..Default::default()
            });
            let second = by_id(second);
            assert_eq!(
                cache.begin(&second, 12, Mono(1)),
                FetchContext::Error(ErrorCode::FetchSessionTopicIdError)
            );
            assert_eq!(
                cache.begin(&second, 18, Mono(1)),
                FetchContext::Incremental(id)
            );
            let (a, b, c) = ("97".to_string(), "98".to_string(), "99".to_string());
            assert_eq!(requested(&cache, id), [(a, 0, 5), (b, 0, 70), (c, 0, 8)]);
            let named = opened(&mut cache, &[("a", 0, 5)], Mono(0));
            assert_eq!(
                cache.begin(&by_id(request(named, 1, &[])), 13, Mono(1)),
                FetchContext::Error(ErrorCode::FetchSessionTopicIdError)
            );
        });
    }

    #[test]
    fn unknown_session_and_wrong_epoch_are_rejected() {
        in_sim(|| {
            let mut cache = FetchSessions::new(1, 2, 10, 100);
            let id = opened(&mut cache, &[("a", 0, 5)], Mono(0));
            let refused = |error| FetchContext::Error(error);
            assert_eq!(
                cache.begin(&request(id + 2, 1, &[]), BY_NAME, Mono(0)),
                refused(ErrorCode::FetchSessionIdNotFound)
            );
            assert_eq!(
                cache.begin(&request(id, 2, &[]), BY_NAME, Mono(0)),
                refused(ErrorCode::InvalidFetchSessionEpoch)
            );
            assert_eq!(
                cache.begin(&request(id, 1, &[]), BY_NAME, Mono(0)),
                FetchContext::Incremental(id)
            );
            assert_eq!(
                cache.begin(&request(id, 1, &[]), BY_NAME, Mono(0)),
                refused(ErrorCode::InvalidFetchSessionEpoch)
            );
            assert_eq!(
                cache.begin(&request(id, -1, &[("a", 0, 5)]), BY_NAME, Mono(0)),
                FetchContext::Sessionless
            );
            assert_eq!(
                cache.begin(&request(id, 2, &[]), BY_NAME, Mono(0)),
                refused(ErrorCode::FetchSessionIdNotFound)
            );
            assert_eq!(cache.partitions, 0);
        });
    }

    #[test]
    fn a_new_session_replaces_the_old_one_and_epochs_wrap_to_one() {
        in_sim(|| {
            let mut cache = FetchSessions::new(0, 1, 1, 100);
            let first = opened(&mut cache, &[("a", 0, 5)], Mono(0));
            let FetchContext::Full(second) =
                cache.begin(&request(first, 0, &[("b", 0, 1)]), BY_NAME, Mono(0))
            else {
                panic!("the only slot was not freed")
            };
            assert_eq!(requested(&cache, second), [("b".into(), 0, 1)]);
            cache.sessions.get_mut(&second).unwrap().epoch = i32::MAX;
            assert_eq!(
                cache.begin(&request(second, i32::MAX, &[]), BY_NAME, Mono(0)),
                FetchContext::Incremental(second)
            );
            assert_eq!(
                cache.begin(&request(second, 1, &[]), BY_NAME, Mono(0)),
                FetchContext::Incremental(second)
            );
        });
    }

    #[test]
    fn only_changed_partitions_are_sent() {
        in_sim(|| {
            let mut cache = FetchSessions::new(0, 1, 10, 100);
            let id = opened(&mut cache, &[("a", 0, 5)], Mono(0));
            let (slot, _) = cache.partitions(id).next().unwrap();
            assert!(
                cache.record_sent(id, slot, Some((Offset(5), Offset(0)))),
                "the first response"
            );
            assert!(
                !cache.record_sent(id, slot, Some((Offset(5), Offset(0)))),
                "nothing new"
            );
            assert!(
                cache.record_sent(id, slot, Some((Offset(6), Offset(0)))),
                "high watermark"
            );
            assert!(
                cache.record_sent(id, slot, Some((Offset(6), Offset(2)))),
                "log start"
            );
            assert!(cache.record_sent(id, slot, None), "an error");
            assert!(cache.record_sent(id, slot, None), "the same error again");
            assert!(
                cache.record_sent(id, slot, Some((Offset(6), Offset(2)))),
                "after an error"
            );
            assert!(
                cache.record_sent(id + 1, slot, Some((Offset(6), Offset(2)))),
                "a session that is gone"
            );
        });
    }

    #[test]
    fn partitions_with_data_go_to_the_end() {
        in_sim(|| {
            let mut cache = FetchSessions::new(0, 1, 10, 100);
            let id = opened(
                &mut cache,
                &[("a", 0, 0), ("a", 1, 0), ("a", 2, 0)],
                Mono(0),
            );
            cache.rotate(id, |slot| slot == 0);
            let order: Vec<i32> = requested(&cache, id).iter().map(|p| p.1).collect();
            assert_eq!(order, [1, 2, 0]);
        });
    }

    #[test]
    fn a_session_may_begin_empty_and_ends_if_nothing_is_added() {
        in_sim(|| {
            let mut cache = FetchSessions::new(0, 1, 2, 3);
            let filled = opened(&mut cache, &[], Mono(0));
            let plan = cache.begin(&request(filled, 1, &[("a", 0, 0)]), BY_NAME, Mono(0));
            assert_eq!(plan, FetchContext::Incremental(filled));
            let empty = opened(&mut cache, &[], Mono(0));
            let plan = cache.begin(&request(empty, 1, &[]), BY_NAME, Mono(0));
            assert_eq!(plan, FetchContext::Sessionless);
            assert_eq!((cache.sessions.len(), cache.partitions), (1, 1));
        });
    }

    #[test]
    fn cache_is_bounded_and_evicts_idle_sessions() {
        in_sim(|| {
            let mut cache = FetchSessions::new(0, 1, 2, 3);
            let a = opened(&mut cache, &[("a", 0, 0)], Mono(0));
            let b = opened(&mut cache, &[("b", 0, 0)], Mono(1));
            assert_eq!(
                cache.begin(&request(0, 0, &[("c", 0, 0)]), BY_NAME, Mono(2)),
                FetchContext::Sessionless
            );
            let later = Mono(2) + EVICT_AFTER;
            assert_eq!(
                cache.begin(&request(b, 1, &[]), BY_NAME, later),
                FetchContext::Incremental(b)
            );
            let c = opened(&mut cache, &[("c", 0, 0)], later);
            assert!(!cache.sessions.contains_key(&a) && cache.sessions.contains_key(&c));
            // There is room for one more partition, not two.
            assert_eq!(
                cache.begin(&request(b, 2, &[("b", 1, 0), ("b", 2, 0)]), BY_NAME, later),
                FetchContext::Error(ErrorCode::FetchSessionIdNotFound)
            );
            assert_eq!(cache.partitions, 1);
        });
    }

    #[test]
    fn a_session_moves_with_its_connection() {
        in_sim(|| {
            let mut here = FetchSessions::new(0, 2, 10, 100);
            let mut there = FetchSessions::new(1, 2, 10, 100);
            let id = opened(&mut here, &[("a", 0, 5)], Mono(0));
            let session = here.remove(id).unwrap();
            assert_eq!(there.adopt(session, Mono(1)), Some(id));
            assert_eq!(
                there.begin(&request(id, 1, &[]), BY_NAME, Mono(1)),
                FetchContext::Incremental(id)
            );
            let own = opened(&mut there, &[("a", 0, 5)], Mono(0));
            assert_ne!(
                own % 2,
                id % 2,
                "session IDs of different shards never collide"
            );
        });
    }
}
