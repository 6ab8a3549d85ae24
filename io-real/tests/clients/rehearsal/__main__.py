"""The start of a rehearsal: the installation, which needs the network, and then the run in namespaces of its own."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from rehearsal.install import Installed, install
from rehearsal.options import parse_options

# Every process, mount and link of the run ends with these namespaces. The shell stays to reap orphans.
IN_NAMESPACES = [
    *[
        "setpriv",
        "--pdeathsig",
        "KILL",
        "unshare",
        "--net",
        "--mount",
        "--pid",
        "--mount-proc",
        "--kill-child",
        "bash",
        "-ec",
    ],
    'ip link set lo up; "$@"; exit',
    "rehearsal",
]


def main(scratch: Path) -> int:
    options = parse_options()
    if os.geteuid() != 0:
        sys.exit("the rehearsal makes namespaces and mounts: run it as root")

    installed = Installed(options.installed or scratch / "installed")
    if not installed.is_complete and any(installed.folder.glob("*")):
        sys.exit(f"{installed.folder} is neither empty nor a complete installation: name another folder")
    if options.print_installation:
        print("complete" if installed.is_complete else "missing")
        return 0

    if not installed.is_complete:
        if not options.files or not options.old:
            sys.exit("there is no release to install: start the rehearsal with `cargo xtask rehearse`")
        install(options.files, options.old, installed)

    folder = options.folder or Path(tempfile.mkdtemp(prefix="rehearsal-"))
    folder.mkdir(parents=True, exist_ok=True)
    decided = [f"--seed={options.seed}", f"--folder={folder}", f"--installed={installed.folder}"]
    command = [*IN_NAMESPACES, sys.executable, "-u", "-m", "rehearsal.run", *sys.argv[1:], *decided]
    return subprocess.run(command, env=os.environ | installed.environment, check=False).returncode


with tempfile.TemporaryDirectory(prefix="tigerchat-") as temporary:
    sys.exit(main(Path(temporary)))
