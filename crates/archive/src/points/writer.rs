//! Gathers pieces into packs.

use std::collections::BTreeMap;

use tidelog_types::ClusterId;
use tidelog_types::archive::Extent;

use super::host::{BatchOf, Host, Store};
use super::point::{Pack, PackName};
use crate::objects::BucketError;

/// Holds at most one pack in memory. Its pieces exist only after [`Self::finish`].
pub(super) struct PackWriter<'a, H: Host> {
    host: &'a H,
    name: PackName,
    pieces: Vec<(Extent, Vec<BatchOf<H>>)>,
    size_bytes: u64,
    room: Option<<H::Store as Store>::Room>,
    written: BTreeMap<PackName, Pack>,
}

impl<'a, H: Host> PackWriter<'a, H> {
    pub(super) fn new(host: &'a H, cluster: ClusterId, round: u64) -> Self {
        let name = PackName {
            cluster,
            round,
            broker: host.broker(),
            random: host.random(),
            edition: 0,
        };
        Self {
            host,
            name,
            pieces: Vec::new(),
            size_bytes: 0,
            room: None,
            written: BTreeMap::new(),
        }
    }

    /// Adds a piece, and returns its place.
    pub(super) async fn add(&mut self, batches: Vec<BatchOf<H>>) -> Result<(PackName, Extent), BucketError> {
        let max_bytes = self.host.settings().pack_bytes;
        let size_bytes: u32 = batches.iter().map(|batch| H::Store::info(batch).size_bytes).sum();
        if self.size_bytes + u64::from(size_bytes) > max_bytes {
            self.flush().await?;
        }
        if self.room.is_none() {
            self.room = Some(self.host.store().reserve(max_bytes).await);
        }
        let extent = Extent {
            at: self.size_bytes,
            size_bytes,
            crc: H::Store::checksum(&batches),
        };
        self.size_bytes += u64::from(size_bytes);
        self.pieces.push((extent, batches));
        Ok((self.name, extent))
    }

    async fn flush(&mut self) -> Result<(), BucketError> {
        if !self.pieces.is_empty() {
            self.host
                .store()
                .write_pack(self.name, std::mem::take(&mut self.pieces))
                .await?;
            let pack = Pack {
                size_bytes: std::mem::take(&mut self.size_bytes),
                written_ms: self.host.wall_ms(),
                must_go: false,
            };
            self.written.insert(self.name, pack);
            self.name.random = self.host.random();
        }
        Ok(())
    }

    pub(super) async fn finish(mut self) -> Result<BTreeMap<PackName, Pack>, BucketError> {
        self.flush().await?;
        Ok(self.written)
    }
}
