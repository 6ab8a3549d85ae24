"""The reader of data files, against the golden files."""

import struct
from pathlib import Path

import pytest

from rehearsal import CHECKOUT
from rehearsal.observe.data_files import SUPERBLOCK_ZONE_BYTES, DataFile

GOLDEN = CHECKOUT / "io-real/tests/golden"


def unpacked(version: str) -> bytearray:
    """golden/sparse.rs defines the encoding."""
    with (GOLDEN / version / "data.sparse").open("rb") as packed:
        content = bytearray(int.from_bytes(packed.read(8), "little"))
        while header := packed.read(12):
            offset, size = struct.unpack("<QI", header)
            content[offset : offset + size] = packed.read(size)
    return content


def payloads_of(content: bytearray, folder: Path) -> list[bytes | None]:
    (folder / "data").write_bytes(content)
    return list(DataFile(folder / "data", GOLDEN / "master-key").payloads())


@pytest.mark.parametrize("version", ["v3", "v4"])
def test_every_sector_is_decrypted_also_during_a_key_rotation(version, tmp_path):
    content = unpacked(version)
    payloads = payloads_of(content, tmp_path)

    assert None not in payloads
    assert b"general" in b"".join(payloads)
    assert b"general" not in content


def test_a_damaged_sector_is_reported(tmp_path):
    content = unpacked("v3")
    content[SUPERBLOCK_ZONE_BYTES] ^= 1
    assert payloads_of(content, tmp_path).count(None) == 1
