"""A reader of encrypted data files, written from docs/reference/data-file.md.

It decrypts every sector, also those of free blocks and obsolete log entries, which no command of the product shows.
"""

import contextlib
import hmac
from collections.abc import Iterator
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

MAGIC = b"TigerChat\0shard\0"
SECTOR_BYTES = 4096
BLANK = bytes(SECTOR_BYTES)
SUPERBLOCK_ZONE_BYTES = 8 * SECTOR_BYTES

# Fields of the superblock.
VERSION = slice(16, 20)
CLUSTER_AND_SHARD = slice(24, 44)
REPLICA = slice(44, 46)
WRAPPED_KEYS_BY_VERSION = {3: [slice(150, 214)], 4: [slice(150, 214), slice(222, 286)]}

# Fields of a sector.
PAYLOAD_AND_TAG = slice(0, 4048)
SALT = slice(4048, 4064)
STAMP = slice(4064, 4096)
INDEX = slice(4080, 4084)


def is_data_file(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(len(MAGIC)) == MAGIC


def derived_cipher(salt: bytes, secret: bytes, info: bytes) -> AESGCM:
    """AES-256-GCM under the first block of HKDF-SHA-256."""
    return AESGCM(hmac.digest(hmac.digest(salt, secret, "sha256"), info + b"\x01", "sha256"))


class DataFile:
    def __init__(self, path: Path, master_key_file: Path) -> None:
        self.path = path
        with path.open("rb") as file:
            self.superblock = file.read(SECTOR_BYTES)

        version = int.from_bytes(self.superblock[VERSION], "little")
        assert version in WRAPPED_KEYS_BY_VERSION, f"{path} is not encrypted: its format version is {version}"

        master_key = bytes.fromhex(master_key_file.read_text())
        self.keys = [self.unwrap(self.superblock[field], master_key) for field in WRAPPED_KEYS_BY_VERSION[version]]

    def unwrap(self, wrapped: bytes, master_key: bytes) -> bytes:
        cipher = derived_cipher(b"tigerchat.v1.master", master_key, b"tigerchat.v1.wrap" + wrapped[:16])
        return cipher.decrypt(bytes(12), wrapped[16:], self.superblock[CLUSTER_AND_SHARD] + self.superblock[REPLICA])

    def payloads(self) -> Iterator[bytes | None]:
        """The plaintext of each sector that is not blank, or None for a sector that no key opens."""
        with self.path.open("rb", buffering=1 << 20) as file:
            offset = file.seek(SUPERBLOCK_ZONE_BYTES)
            while sector := file.read(SECTOR_BYTES):
                if sector != BLANK:
                    yield self.decrypt(sector, offset)
                offset += SECTOR_BYTES

    def decrypt(self, sector: bytes, offset: int) -> bytes | None:
        associated = self.superblock[CLUSTER_AND_SHARD] + offset.to_bytes(8, "little") + sector[STAMP]
        for key in self.keys:
            cipher = derived_cipher(b"tigerchat.v1.node", key, b"tigerchat.v1.sector" + sector[SALT])
            with contextlib.suppress(InvalidTag):
                return cipher.decrypt(sector[INDEX] + bytes(8), sector[PAYLOAD_AND_TAG], associated)
        return None
