//! The sparse content of a simulated file. Unwritten bytes, and those beyond the end, are zeros.

use std::rc::Rc;

use super::PAGE;

static ZEROS: [u8; PAGE as usize] = [0; PAGE as usize];

#[derive(Clone)]
enum Page {
    Hole,
    /// Written, but without memory: every startup fills its journal files with zeros.
    Zeros,
    Data(Rc<[u8]>),
}

impl Page {
    fn write(&mut self, start: usize, bytes: &[u8]) {
        let (end, is_whole) = (start + bytes.len(), bytes.len() == ZEROS.len());
        match self {
            Page::Data(data) if !is_whole => Rc::make_mut(data)[start..end].copy_from_slice(bytes),
            _ if *bytes == ZEROS[start..end] => *self = Page::Zeros,
            _ if is_whole => *self = Page::Data(bytes.into()),
            _ => {
                *self = Page::Data(ZEROS[..].into());
                self.write(start, bytes);
            }
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct Content {
    /// Up to the last one that was written.
    pages: Vec<Page>,
    pub(super) len: u64,
}

impl Content {
    pub(super) fn write(&mut self, off: u64, data: &[u8]) {
        let end = off + data.len() as u64;
        self.pages.resize(
            self.pages.len().max(end.div_ceil(PAGE) as usize),
            Page::Hole,
        );
        let mut done = 0;
        while done < data.len() {
            let at = off + done as u64;
            let start = (at % PAGE) as usize;
            let n = (PAGE as usize - start).min(data.len() - done);
            self.pages[(at / PAGE) as usize].write(start, &data[done..done + n]);
            done += n;
        }
        self.len = self.len.max(end);
    }

    pub(super) fn read(&self, off: u64, len: usize) -> Vec<u8> {
        let end = self.len.min(off.saturating_add(len as u64));
        let len = end.saturating_sub(off) as usize;
        let mut out = Vec::with_capacity(len);
        while out.len() < len {
            let at = off + out.len() as u64;
            let start = (at % PAGE) as usize;
            let n = (PAGE as usize - start).min(len - out.len());
            let page = match self.pages.get((at / PAGE) as usize) {
                Some(Page::Data(data)) => data,
                Some(Page::Hole | Page::Zeros) | None => &ZEROS[..],
            };
            out.extend_from_slice(&page[start..start + n]);
        }
        out
    }

    /// The length of the prefix that consists of whole written pages.
    pub(super) fn written_prefix(&self) -> u64 {
        let written = self
            .pages
            .iter()
            .take_while(|page| !matches!(page, Page::Hole));
        (written.count() as u64).min(self.len / PAGE) * PAGE
    }

    pub(super) fn set_len(&mut self, len: u64) {
        if len < self.len {
            self.pages.truncate(len.div_ceil(PAGE) as usize);
            if let Some(Page::Data(p)) = self.pages.get_mut((len / PAGE) as usize) {
                Rc::make_mut(p)[(len % PAGE) as usize..].fill(0);
            }
        }
        self.len = len;
    }
}
