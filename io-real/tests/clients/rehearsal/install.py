"""An installation from the files of a release. Of the checkout, it uses only the SDKs' drivers and pinned versions."""

import json
import platform
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from rehearsal import CHECKOUT

RUST_PROJECT = """
[package]
name = "driver"
edition = "2024"

[dependencies]
serde = { version = "1", features = ["derive"] }
serde_json = "1"
tigerchat-client = { path = "tigerchat-client" }
tokio = { version = "1", features = ["macros", "rt", "sync", "time"] }

[patch.crates-io]
tigerchat-protocol = { path = "tigerchat-protocol" }

[profile.dev]
debug = false
incremental = false
"""


@dataclass(frozen=True)
class Installed:
    folder: Path

    @property
    def archive(self) -> Path:
        """The unpacked release archive."""
        return self.folder / "archive"

    @property
    def deploy(self) -> Path:
        return self.archive / "deploy"

    @property
    def server(self) -> Path:
        return self.archive / "bin/tigerchat"

    @property
    def old_server(self) -> Path:
        """The server of the previous release. The services of that release are in the same folder."""
        return self.folder / "old/tigerchat"

    @property
    def node_project(self) -> Path:
        """A script in this folder can import `tigerchat` and `tigerchat-e2ee`, and has the latter's SQLite store."""
        return self.folder / "js"

    @property
    def drivers(self) -> dict[str, list[str]]:
        """The command of each SDK's conformance driver."""
        return {
            "js": ["node", str(self.node_project / "driver.js")],
            "go": [str(self.folder / "go/driver")],
            "rust": [str(self.folder / "rust/driver")],
        }

    @property
    def is_complete(self) -> bool:
        """Whether the Rust driver exists, which is installed last."""
        return (self.folder / "rust/driver").exists()

    @property
    def environment(self) -> dict[str, str]:
        """The variables that the process tests' helpers read when they are imported."""
        return {
            "TIGERCHAT": str(self.server),
            "TIGERCHAT_OLD": str(self.old_server),
            "TIGERCHAT_RELAY": str(self.archive / "bin/tigerchat-relay"),
            "TIGERCHAT_MATRIX": str(self.archive / "bin/tigerchat-matrix"),
            "TIGERCHAT_SEARCH": str(self.archive / "bin/tigerchat-search"),
        }


def install(files: Path, old_programs: Path, installed: Installed) -> None:
    unpack(find(files, f"tigerchat-*-{platform.machine()}-*.tar.gz"), installed.archive)
    installed.old_server.parent.mkdir()
    for name in ("tigerchat", "tigerchat-relay", "tigerchat-matrix", "tigerchat-search"):
        shutil.copy(old_programs / name, installed.old_server.parent)

    install_js(files, installed.node_project)
    install_go(files, installed.folder / "go")
    install_rust(files, installed.folder / "rust")


def install_js(files: Path, project: Path) -> None:
    project.mkdir()
    (project / "package.json").write_text(json.dumps({"private": True, "type": "module"}))
    shutil.copy(CHECKOUT / "sdk/js/test/conformance-driver.js", project / "driver.js")

    pinned = json.loads((CHECKOUT / "sdk/e2ee/js/package.json").read_text())["devDependencies"]
    sqlite = f"better-sqlite3@{pinned['better-sqlite3']}"
    packages = [find(files, "tigerchat-js-*.tgz"), find(files, "tigerchat-e2ee-*.tgz")]
    run(project, "npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error", sqlite, *packages)
    # Where no prebuilt SQLite can be downloaded, it is compiled.
    run(project, "env", "CFLAGS=-O0", "CXXFLAGS=-O0", "npm", "rebuild", "--loglevel=error", "better-sqlite3")


def install_go(files: Path, project: Path) -> None:
    unpack(find(files, "tigerchat-go-*.tar.gz"), project / "sdk")
    shutil.copytree(project / "sdk/internal/driver", project, dirs_exist_ok=True)
    shutil.copy(project / "sdk/go.sum", project)

    run(project, "go", "mod", "init", "driver")
    run(project, "go", "mod", "edit", "-require=tigerchat@v0.0.0", "-replace=tigerchat=./sdk")
    run(project, "go", "mod", "tidy")
    run(project, "go", "build")


def install_rust(files: Path, project: Path) -> None:
    for crate in ("tigerchat-protocol", "tigerchat-client"):
        unpack(find(files, f"{crate}-*.crate"), project / crate)
    (project / "Cargo.toml").write_text(RUST_PROJECT)
    (project / "src").mkdir()
    shutil.copy(CHECKOUT / "sdk/rust/examples/conformance.rs", project / "src/main.rs")
    shutil.copy(CHECKOUT / "Cargo.lock", project)

    run(project, "cargo", "build", "--quiet", "--target-dir", "target")
    shutil.move(project / "target/debug/driver", project)
    shutil.rmtree(project / "target")


def find(files: Path, pattern: str) -> Path:
    found = list(files.glob(pattern))
    assert len(found) == 1, f"expected one {pattern} in {files}, found {len(found)}"
    return found[0]


def unpack(archive: Path, folder: Path) -> None:
    folder.mkdir(parents=True)
    run(folder, "tar", "--extract", "--strip-components=1", "--file", archive)


def run(folder: Path, *command: str | Path) -> None:
    print(f"{folder.name}: {' '.join(map(str, command))}", flush=True)
    subprocess.run(command, cwd=folder, check=True)
