"""A file system for one node's data, which is small enough to fill."""

import contextlib
import subprocess
from dataclasses import dataclass
from pathlib import Path

SIZE_MIB = 768


@dataclass(frozen=True)
class SmallDisk(contextlib.AbstractContextManager):
    node: str
    # The node's data folder. As a mount point, it can be emptied, but not removed or renamed.
    path: Path

    def __enter__(self) -> "SmallDisk":
        self.path.mkdir(exist_ok=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={SIZE_MIB}m,mode=700", "tmpfs", self.path], check=True)
        return self

    def __exit__(self, *error: object) -> None:
        subprocess.run(["umount", "--lazy", self.path], check=True)
