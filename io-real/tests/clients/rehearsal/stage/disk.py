"""A file system for one node's data, which is small enough to fill."""

import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from servers import wait_until

SIZE_MIB = 768


@dataclass(frozen=True)
class SmallDisk(contextlib.AbstractContextManager):
    node: str
    # The node's data folder. As a mount point, it can be emptied, but not removed or renamed.
    path: Path

    def __enter__(self) -> Self:
        self.path.mkdir(exist_ok=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={SIZE_MIB}m,mode=700", "tmpfs", self.path], check=True)
        return self

    def __exit__(self, *error: object) -> None:
        subprocess.run(["umount", "--lazy", self.path], check=True)

    @contextlib.contextmanager
    def without_space(self) -> Iterator[None]:
        """Shrinks the volume to its contents, and enlarges it afterwards."""
        self.shrink()
        try:
            yield
        finally:
            assert self.resize(SIZE_MIB << 20)

    def shrink(self) -> None:
        # The kernel refuses the size if a file has grown meanwhile.
        wait_until("the volume has shrunk", lambda: self.resize(shutil.disk_usage(self.path).used))

    def resize(self, size: int) -> bool:
        return subprocess.run(["mount", "-o", f"remount,size={size}", self.path], check=False).returncode == 0
