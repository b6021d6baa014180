//! A bucket as a store of parts: a sector is one multipart upload, or one put if it is short.

use async_trait::async_trait;
use bytes::Bytes;

use super::client::S3Client;
use super::lock::ObjectLocking;
use super::{incoming_key, sector_key};
use crate::errors::{Op, TargetError};
use crate::transfer::net::parts::{AssemblyError, PartStore, SectorKey, UploadedPart};

fn sector(which: SectorKey) -> String {
    sector_key(which.alias, which.copy)
}

fn note(which: SectorKey) -> String {
    incoming_key(which.alias, which.copy)
}

#[async_trait]
impl PartStore for S3Client {
    fn url(&self) -> &str {
        S3Client::url(self)
    }

    async fn sealed_len(&self, op: Op, which: SectorKey) -> Result<Option<u64>, TargetError> {
        self.len(op, &which.incoming(), &sector(which)).await
    }

    async fn get_note(&self, op: Op, which: SectorKey, limit: u64) -> Result<Option<Bytes>, TargetError> {
        match self.get_plain(op, &which.incoming(), &note(which), limit).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(e) if e.is_not_found() => Ok(None),
            Err(e) => Err(e),
        }
    }

    async fn put_note(&self, op: Op, which: SectorKey, bytes: Bytes) -> Result<(), TargetError> {
        self.put(op, &which.incoming(), &note(which), bytes, ObjectLocking::Plain).await
    }

    async fn remove_note(&self, op: Op, which: SectorKey) -> Result<(), TargetError> {
        self.delete(op, &which.incoming(), &note(which)).await
    }

    async fn begin(&self, which: SectorKey) -> Result<String, TargetError> {
        self.begin_upload(&which.incoming(), &sector(which)).await
    }

    async fn list_parts(
        &self,
        op: Op,
        which: SectorKey,
        upload: &str,
    ) -> Result<Option<Vec<UploadedPart>>, TargetError> {
        self.parts(op, &which.incoming(), &sector(which), upload).await
    }

    async fn put_part(
        &self,
        which: SectorKey,
        upload: &str,
        index: u64,
        bytes: Bytes,
    ) -> Result<UploadedPart, TargetError> {
        S3Client::put_part(self, &which.incoming(), &sector(which), upload, index, bytes).await
    }

    async fn finish(
        &self,
        which: SectorKey,
        upload: &str,
        parts: Vec<UploadedPart>,
        _: u64,
    ) -> Result<(), AssemblyError> {
        let tags = parts.into_iter().map(|p| p.tag).collect();
        self.complete(&which.incoming(), &sector(which), upload, tags).await
    }

    async fn put_whole(&self, which: SectorKey, bytes: Bytes) -> Result<(), TargetError> {
        self.put(Op::Seal, &which.incoming(), &sector(which), bytes, ObjectLocking::Locked).await
    }

    async fn throw_away(&self, op: Op, which: SectorKey, upload: &str) -> Result<(), TargetError> {
        self.abort(op, &which.incoming(), &sector(which), upload).await
    }

    async fn clear(&self, op: Op, which: SectorKey, noted: Option<&str>) -> Result<(), TargetError> {
        match noted {
            Some(upload) => self.throw_away(op, which, upload).await,
            None => Ok(()),
        }
    }
}
