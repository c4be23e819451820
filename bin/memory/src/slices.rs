//! Tracks the slices and huge pages of one arena: which are in use, and which have memory.

use std::ptr::null_mut;

/// The unit of direct I/O. A buffer consists of adjacent slices.
pub const SLICE_BYTES: usize = 4 << 10;
pub const PAGE_BYTES: usize = 2 << 20;
const SLICES_PER_PAGE: usize = PAGE_BYTES / SLICE_BYTES;
/// Address space per byte of a shard's budget, which leaves room for fragmentation.
const RESERVED_FACTOR: u64 = 4;
const RESERVED_BYTES_MIN: u64 = 256 << 20;
const RESERVED_BYTES_MAX: u64 = 256 << 30;
/// The most empty pages that stay resident after a burst, and the most pages that are prefaulted.
const EMPTY_PAGES_KEPT_MAX: usize = 8;
const PAGES_AHEAD_MAX: usize = 4;
/// The budget for each such empty page, so that they add little to it.
const MEMORY_PER_PAGE_KEPT: u64 = 64 << 20;
/// A buffer that is freed at most this far behind the cursor is probably still in the CPU caches, so its memory is used next.
const RECENT_SLICES: usize = 4 * SLICES_PER_PAGE;
const WORD: usize = u64::BITS as usize;

pub struct SliceMap {
    /// The first reserved address, at a page boundary.
    base: usize,
    /// The number of empty pages to keep, and of pages to prefault.
    kept: usize,
    ahead: usize,
    /// One bit for each slice.
    used: Box<[u64]>,
    /// Slices in use of each page.
    count: Box<[u16]>,
    /// Whether a page has memory.
    resident: Box<[bool]>,
    /// Pages that buffers come from; the others were never needed.
    end: usize,
    /// Of the pages before `end`, those with memory and without a buffer.
    empty: usize,
    /// Where the last buffer ended: the next one mostly finds room there, as the oldest go first.
    cursor: usize,
}

impl SliceMap {
    /// Reserves addresses for a shard with a budget of `memory_bytes`. They are never unmapped.
    pub fn reserve(memory_bytes: u64) -> std::io::Result<SliceMap> {
        let wanted = memory_bytes.saturating_mul(RESERVED_FACTOR);
        let pages = wanted.clamp(RESERVED_BYTES_MIN, RESERVED_BYTES_MAX) as usize / PAGE_BYTES;
        let protection = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
        let bytes = pages * PAGE_BYTES;
        // SAFETY: creates a new mapping.
        let mapped =
            unsafe { libc::mmap(null_mut(), bytes + PAGE_BYTES, protection, flags, -1, 0) };
        if mapped == libc::MAP_FAILED {
            return Err(std::io::Error::last_os_error());
        }
        let base = (mapped as usize).next_multiple_of(PAGE_BYTES);
        // SAFETY: the range is within that mapping. If the call fails, the pages are ordinary ones.
        unsafe { libc::madvise(base as *mut _, bytes, libc::MADV_HUGEPAGE) };
        let kept = usize::try_from(memory_bytes / MEMORY_PER_PAGE_KEPT).unwrap_or(usize::MAX);
        Ok(SliceMap {
            base,
            kept: kept.clamp(1, EMPTY_PAGES_KEPT_MAX),
            ahead: (kept / 2).min(PAGES_AHEAD_MAX),
            used: vec![0; pages * SLICES_PER_PAGE / WORD].into(),
            count: vec![0; pages].into(),
            resident: vec![false; pages].into(),
            end: 0,
            empty: 0,
            cursor: 0,
        })
    }

    pub fn addresses(&self) -> std::ops::Range<usize> {
        self.base..self.base + self.count.len() * PAGE_BYTES
    }

    /// False if the budget is too small to hold pages before they are needed.
    pub fn prefaults(&self) -> bool {
        self.ahead > 0
    }

    fn is_used(&self, slice: usize) -> bool {
        self.used[slice / WORD] >> (slice % WORD) & 1 != 0
    }

    /// The first slice in `at..to` that is used, or that is not; `to` where there is none.
    fn next(&self, used: bool, mut at: usize, to: usize) -> usize {
        while at < to {
            let word = self.used[at / WORD];
            let wanted = (if used { word } else { !word }) >> (at % WORD);
            if wanted != 0 {
                return (at + wanted.trailing_zeros() as usize).min(to);
            }
            at = (at / WORD + 1) * WORD;
        }
        to
    }

    /// The first stretch of `slices` free ones that lies in `from..to`.
    fn find(&self, slices: usize, from: usize, to: usize) -> Option<usize> {
        let mut at = from;
        while at < to {
            let first = self.next(false, at, to);
            let end = self.next(true, first, to.min(first + slices));
            if end - first == slices {
                return Some(first);
            }
            at = end.max(first + 1);
        }
        None
    }

    /// Reserves adjacent slices, and returns the first; `None` if the addresses are exhausted.
    pub fn take(&mut self, slices: usize) -> Option<usize> {
        let end = self.end * SLICES_PER_PAGE;
        let found = self.find(slices, self.cursor, end);
        let first = match found.or_else(|| self.find(slices, 0, end)) {
            Some(first) => first,
            None => self.grow(slices)?,
        };
        for slice in first..first + slices {
            self.used[slice / WORD] |= 1 << (slice % WORD);
            let page = slice / SLICES_PER_PAGE;
            if self.count[page] == 0 && self.resident[page] {
                self.empty -= 1;
            }
            self.resident[page] = true;
            self.count[page] += 1;
        }
        self.cursor = first + slices;
        Some(first)
    }

    /// Goes on where free slices at the end begin.
    fn grow(&mut self, slices: usize) -> Option<usize> {
        let mut first = self.end * SLICES_PER_PAGE;
        while first > 0 && !self.is_used(first - 1) {
            first -= 1;
        }
        let end = (first + slices).div_ceil(SLICES_PER_PAGE);
        if end > self.count.len() {
            return None;
        }
        let ready = (self.end..end).filter(|&page| self.resident[page]);
        self.empty += ready.count();
        self.end = end;
        Some(first)
    }

    /// Returns the memory of slices that no buffer uses.
    pub fn discard(&self, first: usize, slices: usize) {
        let address = (self.base + first * SLICE_BYTES) as *mut libc::c_void;
        // SAFETY: the slices are ours, and no buffer is in them.
        unsafe { libc::madvise(address, slices * SLICE_BYTES, libc::MADV_DONTNEED) };
    }

    /// Discards the free slices of a page.
    pub fn trim(&self, page: usize) {
        let (mut at, end) = (page * SLICES_PER_PAGE, (page + 1) * SLICES_PER_PAGE);
        while self.resident[page] && at < end {
            let first = self.next(false, at, end);
            at = self.next(true, first, end);
            if first < at {
                self.discard(first, at - first);
            }
        }
    }

    pub fn release(&mut self, first: usize, slices: usize) {
        if (first..first + RECENT_SLICES).contains(&self.cursor) {
            self.cursor = first;
        }
        for slice in first..first + slices {
            self.used[slice / WORD] &= !(1 << (slice % WORD));
            let page = slice / SLICES_PER_PAGE;
            self.count[page] -= 1;
            if self.count[page] > 0 {
                continue;
            }
            if self.empty < self.kept {
                self.empty += 1;
                continue;
            }
            self.resident[page] = false;
            self.discard(page * SLICES_PER_PAGE, SLICES_PER_PAGE);
        }
    }

    /// A page that is not resident and will be needed soon.
    pub fn next_to_prefault(&self) -> Option<usize> {
        let soon = self.end..self.pages_touched();
        soon.into_iter().find(|&page| !self.resident[page])
    }

    pub fn on_prefaulted(&mut self, page: usize) {
        if !self.resident[page] {
            self.resident[page] = true;
            // A buffer has used and released the page meanwhile.
            if page < self.end && self.count[page] == 0 {
                self.empty += 1;
            }
        }
    }

    /// The number of pages that may have memory.
    pub fn pages_touched(&self) -> usize {
        (self.end + self.ahead).min(self.count.len())
    }

    /// The number of pages that buffers have ever used.
    pub fn pages_used(&self) -> usize {
        self.end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(memory_bytes: u64) -> SliceMap {
        SliceMap::reserve(memory_bytes).unwrap()
    }

    #[test]
    fn short_lived_buffers_reuse_the_same_memory() {
        let mut state = map(128 << 20);
        state.take(1).unwrap();
        let first = state.take(4).unwrap();
        state.release(first, 4);
        assert_eq!(state.take(4), Some(first));
    }

    #[test]
    fn buffers_never_overlap_and_room_is_used_again() {
        const HELD_MAX: usize = 3 * SLICES_PER_PAGE;
        let mut state = map(128 << 20);
        let mut held: Vec<(usize, usize)> = Vec::new();
        let mut random = 12345u64;
        let mut most = 0;
        for step in 0..20_000 {
            random = random.wrapping_mul(6364136223846793005).wrapping_add(1);
            let slices = (random >> 33) as usize % 64 + 1;
            let first = state.take(slices).unwrap();
            let apart = |&(f, n): &(usize, usize)| f + n <= first || first + slices <= f;
            assert!(held.iter().all(apart), "step {step}");
            held.push((first, slices));
            // Mostly the oldest goes, sometimes another.
            while held.iter().map(|h| h.1).sum::<usize>() > HELD_MAX {
                let at = if random.is_multiple_of(5) {
                    held.len() / 2
                } else {
                    0
                };
                let (first, slices) = held.remove(at);
                state.release(first, slices);
            }
            most = most.max(state.end);
        }
        assert!(most <= HELD_MAX / SLICES_PER_PAGE * 2, "{most} pages");
        for (first, slices) in held {
            state.release(first, slices);
        }
        assert!(state.used.iter().all(|&word| word == 0));
        assert!(state.count.iter().all(|&count| count == 0));
    }

    #[test]
    fn empty_pages_beyond_the_budget_are_discarded() {
        for (memory_mib, kept) in [(32, 1), (128, 2), (8 << 10, EMPTY_PAGES_KEPT_MAX)] {
            let mut state = map(memory_mib << 20);
            let taken: Vec<usize> = (0..200).map(|_| state.take(64).unwrap()).collect();
            taken.into_iter().for_each(|first| state.release(first, 64));
            let resident = state.resident.iter().filter(|&&page| page).count();
            assert_eq!((resident, state.empty), (kept, kept), "{memory_mib} MiB");
        }
    }

    #[test]
    fn exhausted_addresses_are_reported_and_reused() {
        let mut state = map(1);
        let taken: Vec<usize> = std::iter::from_fn(|| state.take(SLICES_PER_PAGE)).collect();
        assert_eq!(taken.len() * PAGE_BYTES, state.addresses().len());
        assert_eq!(state.take(1), None);
        state.release(taken[7], SLICES_PER_PAGE);
        assert_eq!(state.take(1), Some(taken[7]));
    }
}
