//! The sparse content of a simulated file. Unwritten bytes, and those beyond the end, are zeros.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::PAGE;

/// Sparse content. Missing pages are zeros.
#[derive(Clone, Default)]
pub(super) struct Content {
    pages: BTreeMap<u64, Rc<[u8; PAGE as usize]>>,
    pub(super) len: u64,
}

impl Content {
    pub(super) fn write(&mut self, off: u64, data: &[u8]) {
        let mut done = 0;
        while done < data.len() {
            let at = off + done as u64;
            let (page, start) = (at / PAGE, (at % PAGE) as usize);
            let n = (PAGE as usize - start).min(data.len() - done);
            let p = self
                .pages
                .entry(page)
                .or_insert_with(|| Rc::new([0; PAGE as usize]));
            Rc::make_mut(p)[start..start + n].copy_from_slice(&data[done..done + n]);
            done += n;
        }
        self.len = self.len.max(off + data.len() as u64);
    }

    pub(super) fn read(&self, off: u64, len: usize) -> Vec<u8> {
        let end = self.len.min(off.saturating_add(len as u64));
        let mut out = vec![0; end.saturating_sub(off) as usize];
        let mut done = 0;
        while done < out.len() {
            let at = off + done as u64;
            let start = (at % PAGE) as usize;
            let n = (PAGE as usize - start).min(out.len() - done);
            if let Some(p) = self.pages.get(&(at / PAGE)) {
                out[done..done + n].copy_from_slice(&p[start..start + n]);
            }
            done += n;
        }
        out
    }

    /// The length of the prefix that consists of whole written pages.
    pub(super) fn written_prefix(&self) -> u64 {
        let numbered = self.pages.keys().zip(0u64..);
        let pages = numbered.take_while(|(page, n)| **page == *n).count() as u64;
        pages.min(self.len / PAGE) * PAGE
    }

    pub(super) fn set_len(&mut self, len: u64) {
        if len < self.len {
            self.pages.split_off(&len.div_ceil(PAGE));
            if !len.is_multiple_of(PAGE) {
                if let Some(p) = self.pages.get_mut(&(len / PAGE)) {
                    Rc::make_mut(p)[(len % PAGE) as usize..].fill(0);
                }
            }
        }
        self.len = len;
    }
}
