"""The store of attachments."""

import shutil
from pathlib import Path

from rehearsal.stage.network import HUB
from stores import Seaweed

# The program is opened first, because the mount may hide it.
WITH_FOLDER_AS_TMP = 'exec 3<"$0" && mount --bind . /tmp && exec /proc/self/fd/3 "$@"'


class Store(Seaweed):
    """SeaweedFS with its folder as its /tmp. It has sockets there whose names would be the same in two rehearsals."""

    command: list[str]

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        super().__init__(folder, HUB, starts=False)

        program = shutil.which("weed")
        assert program, "SeaweedFS is not installed"
        flags = [flag.replace(str(folder), "/tmp") for flag in self.command[1:]]
        self.command = ["unshare", "--mount", "sh", "-c", WITH_FOLDER_AS_TMP, program, *flags]
