//! The `mark` file: records how much of the log was durable, so that truncation is detected.

use ha_os::fs::open_regular;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::Path;

/// A position up to which the log is known to be durable.
#[derive(Clone, Copy, Default)]
pub(super) struct DurablePoint {
    /// One past the last entry.
    pub(super) end: u64,
    /// The number of batches written, including those without entries.
    pub(super) writes: u64,
}

/// A [`DurablePoint`] in a checksummed file of 20 bytes.
pub(super) struct DurableMark {
    file: File,
    pub(super) durable_point: DurablePoint,
    /// The number of the last write that removed entries. A log end read before it is stale.
    lowered_at: u64,
}

impl DurableMark {
    pub(super) fn open(dir: &Path) -> io::Result<DurableMark> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        let mut file = open_regular(&mut options, &dir.join("mark"))?;
        let mut bytes = Vec::new();
        // A valid file has 20 bytes.
        (&mut file).take(64).read_to_end(&mut bytes)?;
        let durable_point = DurableMark::read(&bytes).unwrap_or_else(|| {
            // A machine crash may have torn the write. An unreadable mark requires nothing of the
            // log.
            if !bytes.is_empty() {
                tracing::warn!(
                    "the Raft log's `mark` file is unreadable; cannot check the log for lost writes"
                );
            }
            DurablePoint::default()
        });
        Ok(DurableMark {
            file,
            durable_point,
            lowered_at: 0,
        })
    }

    fn read(bytes: &[u8]) -> Option<DurablePoint> {
        let (numbers, crc) = bytes.split_at_checked(16)?;
        let (end, writes) = numbers.split_at(8);
        let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
        (crc == crc32fast::hash(numbers).to_be_bytes()).then_some(DurablePoint {
            end: number(end)?,
            writes: number(writes)?,
        })
    }

    pub(super) fn raise(&mut self, to: DurablePoint) -> io::Result<()> {
        let end = if to.writes < self.lowered_at {
            0
        } else {
            to.end
        };
        self.write(DurablePoint {
            end: end.max(self.durable_point.end),
            writes: to.writes.max(self.durable_point.writes),
        })
    }

    /// Call before removing entries. It syncs, so that after a crash the mark never requires more
    /// than the log holds.
    pub(super) fn lower(&mut self, end: u64, at: u64) -> io::Result<()> {
        self.lowered_at = at;
        if end < self.durable_point.end {
            self.write(DurablePoint {
                end,
                ..self.durable_point
            })?;
            self.file.sync_data()?;
        }
        Ok(())
    }

    fn write(&mut self, durable_point: DurablePoint) -> io::Result<()> {
        let bytes = [
            durable_point.end.to_be_bytes(),
            durable_point.writes.to_be_bytes(),
        ]
        .concat();
        self.file.seek(io::SeekFrom::Start(0))?;
        self.file
            .write_all(&[bytes.as_slice(), &crc32fast::hash(&bytes).to_be_bytes()].concat())?;
        self.durable_point = durable_point;
        Ok(())
    }
}
