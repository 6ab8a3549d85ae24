"""Searches for markers in what is stored: data folders, the search index, the bucket and logs."""

import contextlib
import re
import tempfile
import urllib.parse
from collections.abc import Collection, Iterable
from pathlib import Path

from rehearsal.observe.data_files import DataFile, is_data_file
from rehearsal.observe.observed import Store, StoreKind
from rehearsal.record import MARKER
from stores import Bucket

MARKER_BYTES = re.compile(MARKER.pattern.encode())
# More than the length of a marker, which may continue in the next sector.
OVERLAP_BYTES = 64

# The index's dictionary is an automaton of the crate `tantivy-fst`. Words share their first and last letters with
# other words. The letters between are stored backwards, each as 0xC1 plus its position in this table.
COMMON_INPUTS = b"te/oasripcnw.hlm-du012g=:bf3y5&_4v9678k%?xCDASFIBEjPTzRNM+LOqHG"
TO_STATES = bytes.maketrans(COMMON_INPUTS, bytes(range(0xC1, 0x100)))
UNSHARED_LETTERS = slice(10, 20)


def markers_in(content: bytes) -> list[str]:
    return [marker.decode() for marker in MARKER_BYTES.findall(content)]


def files_in(folder: Path) -> list[Path]:
    return sorted(path for path in folder.rglob("*") if path.is_file())


def markers_below(folder: Path) -> dict[str, str]:
    """The name of a plain file with each marker."""
    markers: dict[str, str] = {}
    for path in files_in(folder):
        with contextlib.suppress(FileNotFoundError):
            markers |= dict.fromkeys(markers_in(path.read_bytes()), path.name)
    return markers


def scan_files(name: str, kind: StoreKind, paths: Iterable[Path], master_key_file: Path | None = None) -> Store:
    markers: dict[str, str] = {}
    undecrypted = 0

    for path in paths:
        with contextlib.suppress(FileNotFoundError):
            parts = DataFile(path, master_key_file).payloads() if is_data_file(path) else [path.read_bytes()]
            previous = b""
            for part in parts:
                if part is None:
                    undecrypted += 1
                    continue
                markers |= dict.fromkeys(markers_in(previous + part), path.name)
                previous = part[-OVERLAP_BYTES:]

    return Store(name, kind, markers, undecrypted)


def scan_index(folder: Path, candidates: Collection[str]) -> Store:
    """Only a part of a word is stored in one piece, so this finds only the markers in `candidates`."""
    traces = {marker: marker[UNSHARED_LETTERS].encode().translate(TO_STATES)[::-1] for marker in candidates}
    markers: dict[str, str] = {}

    for path in files_in(folder):
        with contextlib.suppress(FileNotFoundError):
            content = path.read_bytes()
            found = [marker for marker, trace in traces.items() if trace in content]
            markers |= dict.fromkeys(found + markers_in(content), path.name)

    return Store("the search index", "index", markers)


def object_paths(bucket: Bucket) -> list[str]:
    """Unlike `Bucket.objects`, it reads any number of pages."""
    name, prefix = bucket.name.split("/")
    keys: list[str] = []
    while True:
        position = f"&start-after={urllib.parse.quote(keys[-1], safe='')}" if keys else ""
        listing = bucket.store.request("GET", f"{name}?list-type=2{position}", "--fail")
        keys += re.findall("<Key>(.*?)</Key>", listing)
        if "<IsTruncated>true" not in listing:
            return [f"{name}/{key}" for key in keys if key.startswith(f"{prefix}/")]


def object_names(bucket: Bucket) -> list[str]:
    return [path.rpartition("/")[2] for path in object_paths(bucket)]


class BucketScanner:
    """It reads each object once, because an attachment's bytes never change."""

    def __init__(self, bucket: Bucket) -> None:
        self.bucket = bucket
        self.contents: dict[str, list[str]] = {}

    def scan(self) -> Store:
        markers: dict[str, str] = {}
        for path in object_paths(self.bucket):
            if path not in self.contents:
                self.contents[path] = self.read(path)
            markers |= dict.fromkeys(self.contents[path], path)
        return Store("the bucket", "bucket", markers)

    def read(self, path: str) -> list[str]:
        with tempfile.NamedTemporaryFile() as file:
            status = self.bucket.store.request("GET", path, f"--output={file.name}", "--write-out=%{http_code}")
            assert status in ("200", "404"), f"the store has answered {status} for {path}"
            return markers_in(file.read())
