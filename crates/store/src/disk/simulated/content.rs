//! The bytes of one simulated file: those that the process sees, those that are durable, and the
//! writes in between.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// The unit in which writes become durable. After a crash, each sector that a write touches is
/// there or not, independently of the others.
pub const SECTOR_BYTES: u64 = 512;

const SECTOR_LEN: usize = SECTOR_BYTES as usize;

/// The bytes of a sector; none is a hole, which reads as zeros and takes no space.
pub(super) type Sector = Option<Arc<[u8; SECTOR_LEN]>>;

/// The content of a file at one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    sectors: BTreeMap<u64, Arc<[u8; SECTOR_LEN]>>,
    len: u64,
}

impl Content {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// How many bytes of space it takes.
    pub(super) fn room(&self) -> u64 {
        self.sectors.len() as u64 * SECTOR_BYTES
    }

    fn sector(&self, number: u64) -> Sector {
        self.sectors.get(&number).cloned()
    }

    fn set_sector(&mut self, number: u64, sector: Sector) {
        match sector {
            Some(bytes) => self.sectors.insert(number, bytes),
            None => self.sectors.remove(&number),
        };
    }

    pub(super) fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let end = offset.checked_add(buffer.len() as u64);
        if end.is_none_or(|end| end > self.len) {
            let reason = format!(
                "the file has {} bytes, and {} are wanted from {offset} on",
                self.len,
                buffer.len()
            );
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, reason));
        }
        let mut sectors = self.sectors.range(offset / SECTOR_BYTES..).peekable();
        for piece in pieces(offset, buffer.len()) {
            let target = &mut buffer[piece.taken..piece.taken + piece.len];
            match sectors.next_if(|(number, _)| **number == piece.sector) {
                Some((_, bytes)) => target.copy_from_slice(&bytes[piece.from..piece.from + piece.len]),
                None => target.fill(0),
            }
        }
        Ok(())
    }

    /// Writes one piece of `bytes`, and returns its sector.
    fn write(&mut self, piece: &Piece, bytes: &[u8]) -> &Arc<[u8; SECTOR_LEN]> {
        let sector = self.sectors.entry(piece.sector);
        let sector = sector.or_insert_with(|| Arc::new([0; SECTOR_LEN]));
        Arc::make_mut(sector)[piece.from..][..piece.len].copy_from_slice(&bytes[piece.taken..][..piece.len]);
        sector
    }

    /// Inverts one bit. Returns whether the file has this byte.
    fn flip(&mut self, offset: u64, bit: u8) -> bool {
        if offset >= self.len {
            return false;
        }
        let sector = self
            .sectors
            .entry(offset / SECTOR_BYTES)
            .or_insert_with(|| Arc::new([0; SECTOR_LEN]));
        Arc::make_mut(sector)[(offset % SECTOR_BYTES) as usize] ^= 1 << (bit % 8);
        true
    }

    /// Sets the length. What lay behind is gone, and reads as zeros if the file grows again.
    fn resize(&mut self, len: u64) {
        if len < self.len {
            self.sectors.split_off(&len.div_ceil(SECTOR_BYTES));
            let kept = (len % SECTOR_BYTES) as usize;
            if kept > 0
                && let Some(last) = self.sectors.get_mut(&(len / SECTOR_BYTES))
            {
                Arc::make_mut(last)[kept..].fill(0);
            }
        }
        self.len = len;
    }
}

/// The part of a read or a write that lies in one sector.
struct Piece {
    sector: u64,
    /// Where the part begins in the sector.
    from: usize,
    /// Where the part begins in the buffer.
    taken: usize,
    len: usize,
}

fn pieces(offset: u64, len: usize) -> impl Iterator<Item = Piece> {
    let mut taken = 0;
    std::iter::from_fn(move || {
        (taken < len).then(|| {
            let at = offset + taken as u64;
            let from = (at % SECTOR_BYTES) as usize;
            let piece = Piece {
                sector: at / SECTOR_BYTES,
                from,
                taken,
                len: (SECTOR_LEN - from).min(len - taken),
            };
            taken += piece.len;
            piece
        })
    })
}

/// Draws which of the unsynced writes are durable.
pub(super) trait Draw {
    /// Returns a number from 0 to `newest`. 0 is the content that was durable before, and `newest`
    /// is the last write.
    fn version(&mut self, newest: usize) -> usize;
}

/// A file with its history since the last sync.
#[derive(Clone, Debug, Default)]
pub(super) struct FileState {
    /// What reads return.
    pub(super) seen: Content,
    durable: Content,
    /// The writes to each sector since the last sync, the oldest first.
    unsynced: BTreeMap<u64, Vec<Sector>>,
    /// The lengths of the file since the last sync, the oldest first.
    lengths: Vec<u64>,
}

impl FileState {
    /// Writes bytes that become durable with the next sync.
    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) {
        self.write_at(offset, offset, bytes);
    }

    /// Writes bytes that are read back at `offset`, but become durable at `lands`. The two places
    /// must be whole sectors apart, and the file must reach behind the bytes at `lands`.
    pub(super) fn write_at(&mut self, offset: u64, lands: u64, bytes: &[u8]) {
        let is_elsewhere = lands != offset;
        assert!(
            lands % SECTOR_BYTES == offset % SECTOR_BYTES,
            "a write at {offset} cannot land at {lands}"
        );
        for (piece, landed) in pieces(offset, bytes.len()).zip(pieces(lands, bytes.len())) {
            let part = &bytes[piece.taken..piece.taken + piece.len];
            let mut sector = Arc::clone(self.seen.write(&piece, bytes));
            if is_elsewhere {
                let mut hit = self.newest(landed.sector).unwrap_or_else(|| Arc::new([0; SECTOR_LEN]));
                Arc::make_mut(&mut hit)[piece.from..piece.from + piece.len].copy_from_slice(part);
                sector = hit;
            }
            self.unsynced.entry(landed.sector).or_default().push(Some(sector));
        }
        self.grow_to(offset + bytes.len() as u64);
    }

    /// Takes a write that never becomes durable. Reads still return it, from the cache.
    pub(super) fn write_lost(&mut self, offset: u64, bytes: &[u8]) {
        for piece in pieces(offset, bytes.len()) {
            self.seen.write(&piece, bytes);
        }
        self.grow_to(offset + bytes.len() as u64);
    }

    /// Lengthens the file to `len` if it is shorter.
    pub(super) fn grow_to(&mut self, len: u64) {
        if len > self.seen.len {
            self.seen.len = len;
            self.lengths.push(len);
        }
    }

    pub(super) fn set_len(&mut self, len: u64) {
        if len < self.seen.len {
            let first = len / SECTOR_BYTES;
            let mut touched: Vec<u64> = self.seen.sectors.range(first..).map(|(number, _)| *number).collect();
            touched.extend(self.unsynced.range(first..).map(|(number, _)| *number));
            touched.extend(self.durable.sectors.range(first..).map(|(number, _)| *number));
            touched.sort_unstable();
            touched.dedup();
            self.seen.resize(len);
            for number in touched {
                let left = self.seen.sector(number);
                self.unsynced.entry(number).or_default().push(left);
            }
        }
        self.seen.len = len;
        self.lengths.push(len);
    }

    /// The content of a sector once all writes are durable.
    fn newest(&self, number: u64) -> Sector {
        match self.unsynced.get(&number).and_then(|versions| versions.last()) {
            Some(newest) => newest.clone(),
            None => self.durable.sector(number),
        }
    }

    /// How many of `len` bytes at `offset` can be written if the file may take `more` further bytes
    /// of space.
    pub(super) fn fitting(&self, offset: u64, len: usize, more: u64) -> usize {
        let room_max = self.room().saturating_add(more);
        let mut room = self.seen.room();
        for piece in pieces(offset, len) {
            if !self.seen.sectors.contains_key(&piece.sector) {
                room += SECTOR_BYTES;
                if room > room_max {
                    return piece.taken;
                }
            }
        }
        len
    }

    /// How many bytes of space the file takes, seen or durable.
    pub(super) fn room(&self) -> u64 {
        self.seen.room().max(self.durable.room())
    }

    pub(super) fn durable_len(&self) -> u64 {
        self.durable.len
    }

    /// Inverts a durable bit. Reads see it, unless the cache has something newer.
    pub(super) fn flip(&mut self, offset: u64, bit: u8) -> bool {
        let number = offset / SECTOR_BYTES;
        let is_cached = self.unsynced.contains_key(&number) || self.seen.sector(number) != self.durable.sector(number);
        let flipped = self.durable.flip(offset, bit);
        if flipped && !is_cached && offset < self.seen.len {
            let sector = self.durable.sector(number);
            self.seen.set_sector(number, sector);
        }
        flipped
    }

    /// Makes the drawn part of the unsynced writes durable. The rest never becomes durable. Returns
    /// for how many sectors the newest write was lost.
    ///
    /// What is seen does not change until the cache is [forgotten](FileState::forget).
    pub(super) fn settle(&mut self, draw: &mut impl Draw) -> u64 {
        let mut lost = 0;
        for (number, versions) in std::mem::take(&mut self.unsynced) {
            let drawn = draw.version(versions.len());
            lost += u64::from(drawn < versions.len());
            if let Some(kept) = drawn.checked_sub(1) {
                self.durable.set_sector(number, versions[kept].clone());
            }
        }
        // Some sectors may lie behind the length that was drawn. They are cut off.
        let lengths = std::mem::take(&mut self.lengths);
        let len = match draw.version(lengths.len()).checked_sub(1) {
            Some(kept) => lengths[kept],
            None => self.durable.len,
        };
        self.durable.len = u64::MAX;
        self.durable.resize(len);
        lost
    }

    /// Drops the cache. From now on the durable content is seen.
    pub(super) fn forget(&mut self) {
        assert!(
            self.unsynced.is_empty() && self.lengths.is_empty(),
            "what is not settled is not forgotten"
        );
        self.seen = self.durable.clone();
    }
}
