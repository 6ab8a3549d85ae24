//! Archives of texts. Only one part is in memory at a time.

use data_encoding::BASE64;
use serde::Deserialize;
use serde_json::Value;
use tigerchat_e2ee_core::crypto::Crypto as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::{Encryption, Error, Result};
use crate::{ArchivePart, Cause, Command, Failure, HistoryCommand, Mls, Text};

const MAGIC: &[u8] = b"tigerchat archive 2\n";
/// The sequences that are read from the store at once.
const PAGE: u64 = 200;
/// A part ends once its texts have about this many bytes.
const PART_BYTES: usize = 1 << 20;
const PART_BYTES_MAX: usize = 16 << 20;
/// An estimate of a text's bytes besides its body.
const TEXT_BYTES: usize = 300;

#[derive(Deserialize)]
struct RoomRange {
    room: String,
    from: u64,
    to: u64,
}

#[derive(Deserialize)]
struct CaughtUp {
    rooms: Vec<RoomRange>,
    behind: Vec<String>,
}

fn invalid() -> Error {
    Failure::from(Cause::ArchiveInvalid).into()
}

fn decode(data: &Value) -> Result<Vec<u8>> {
    data.as_str().and_then(|it| BASE64.decode(it.as_bytes()).ok()).ok_or_else(invalid)
}

/// Returns fewer bytes only at the end.
async fn read_up_to(input: &mut (impl AsyncRead + Unpin), count: usize) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(count as u64).read_to_end(&mut bytes).await?;
    Ok(bytes)
}

impl Encryption {
    /// Reads all rooms to their heads, and returns their texts, encrypted under the recovery key.
    pub async fn export_archive(&self) -> Result<Vec<u8>> {
        let mut archive = Vec::new();
        self.write_archive(&mut archive, false).await?;
        Ok(archive)
    }

    /// Stores an archive's texts, but not those that are erased or expired by now. Returns their number.
    pub async fn import_archive(&self, mut archive: &[u8], recovery_key: Option<&str>) -> Result<u64> {
        self.read_archive(&mut archive, recovery_key).await
    }

    /// Like [`Self::export_archive`], for any size. With `partial`, the rooms that are behind are returned and cause no error.
    pub async fn write_archive(
        &self,
        out: &mut (impl AsyncWrite + Unpin),
        partial: bool,
    ) -> Result<Vec<String>> {
        let CaughtUp { rooms, behind } =
            self.run_history(HistoryCommand::CatchUp { rooms: None, partial }).await?;
        let archive = *Mls::default().random().first_chunk().expect("32 bytes");
        let mut part = ArchivePart { archive, index: 0, is_last: false };
        let mut texts = Vec::new();
        let mut size = 0;

        for RoomRange { room, from, to } in rooms {
            for start in (from..=to).step_by(PAGE as usize) {
                for text in self.local_history(&room, start..=start + PAGE - 1).await? {
                    if size >= PART_BYTES {
                        out.write_all(&self.export_part(part, std::mem::take(&mut texts)).await?).await?;
                        part.index += 1;
                        size = 0;
                    }
                    size += TEXT_BYTES + text.body.as_ref().map_or(0, String::len);
                    texts.push(text);
                }
            }
        }

        out.write_all(&self.export_part(ArchivePart { is_last: true, ..part }, texts).await?).await?;
        out.flush().await?;
        Ok(behind)
    }

    /// Returns the part with its framing.
    async fn export_part(&self, part: ArchivePart, texts: Vec<Text>) -> Result<Vec<u8>> {
        // Earlier releases can import a small archive.
        if part.index == 0 && part.is_last {
            return decode(&self.run(Command::Export(texts)).await?);
        }

        let data = decode(&self.run_history(HistoryCommand::ExportPart(part, texts)).await?)?;
        let head = if part.index == 0 { [MAGIC, &part.archive].concat() } else { Vec::new() };
        Ok([&head[..], &(data.len() as u32).to_be_bytes(), &data].concat())
    }

    /// Like [`Self::import_archive`], for any size. If the archive is damaged, the parts before the damage stay imported.
    pub async fn read_archive(
        &self,
        input: &mut (impl AsyncRead + Unpin),
        recovery_key: Option<&str>,
    ) -> Result<u64> {
        let key = recovery_key.map(String::from);
        let mut head = read_up_to(input, MAGIC.len()).await?;
        if head != MAGIC {
            input.read_to_end(&mut head).await?;
            return Ok(serde_json::from_value(self.run(Command::Import(BASE64.encode(&head), key)).await?)?);
        }

        let archive = read_up_to(input, 16).await?.try_into().map_err(|_| invalid())?;
        let mut part = ArchivePart { archive, index: 0, is_last: false };
        let mut prefix = read_up_to(input, size_of::<u32>()).await?;
        let mut count = 0;
        while !part.is_last {
            let length = u32::from_be_bytes(prefix.try_into().map_err(|_| invalid())?) as usize;
            if length > PART_BYTES_MAX {
                return Err(invalid());
            }
            let data = BASE64.encode(&read_up_to(input, length).await?);

            prefix = read_up_to(input, size_of::<u32>()).await?;
            part.is_last = prefix.is_empty();
            count += self.run_history::<u64>(HistoryCommand::ImportPart(part, data, key.clone())).await?;
            part.index += 1;
        }
        Ok(count)
    }
}
