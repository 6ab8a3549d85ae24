"""The fetch of a shard that is larger than any buffer on its way."""

import subprocess

from operated import Load, Site, tigerchat
from servers import PATIENCE, wait_until
from test_backups import restored_site


def children(node):
    listed = subprocess.run(["pgrep", "--parent", str(node.process.pid)], capture_output=True, text=True, check=False)
    return listed.stdout.split()


def test_a_large_fetch_survives_checkpoints_and_failed_ones_leave_nothing(tmp_path):
    with Site(tmp_path / "old", "a") as old:
        node = old.start()["a"]
        (tmp_path / "token").write_text(node.mint("ada"))
        edge = ("--edge", f"127.0.0.1:{node.port}", "--token-file", tmp_path / "token")
        for _ in range(4):
            tigerchat("bench", *edge, "--windows=64", "--runs=1", "--size=4000", "--rooms=2", "--messages=5000")
        files = set(node.folder.glob("data/*"))

        with subprocess.Popen(old.command("backup", "--to", tmp_path / "cut")) as fetch:
            wait_until("blocks arrive", (tmp_path / "cut/blocks").exists)
            fetch.kill()
        wait_until("the node gives up", lambda: not children(node))
        assert not (tmp_path / "cut/SHA256SUMS").exists()

        with subprocess.Popen(
            ["prlimit", "--fsize=1000000", *old.command("backup", "--to", tmp_path / "full")],
            stderr=subprocess.PIPE,
            text=True,
        ) as fetch:
            assert "cannot write" in fetch.communicate(timeout=2 * PATIENCE)[1] and fetch.returncode == 1
        assert not list((tmp_path / "full").iterdir())

        load = Load(old, [f"load-{number}" for number in range(4)])
        (done,) = old.rows("backup", "--to", tmp_path / "whole")
        load.finish()
        assert done["shards"][0]["bytes"] > 64 << 20 and set(node.folder.glob("data/*")) == files
        last = old.rows("tail", "bench-0", "--no-follow")
    with restored_site(tmp_path / "new", tmp_path / "whole", old, names="a") as new:
        assert new.start().rows("tail", "bench-0", "--no-follow") == last
