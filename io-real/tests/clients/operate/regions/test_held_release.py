"""A held release while the directory moves to another region."""

from pathlib import Path

from two_regions import MAIN, WEST, Regions

from servers import wait_until


def test_a_new_group_for_the_directory_does_not_pass_a_node_that_holds_the_release(tmp_path: Path) -> None:
    with Regions(tmp_path / "cluster") as site:
        site.begin().install_west()
        site.region("add", "west")
        holder = WEST[-1]
        site.stop(holder)
        site[holder].settings = {**site.settings, "storage.hold_release": "true"}
        site.resume(holder)
        site.await_mirrors()

        site.kill(MAIN)
        site.region("promote", "west", "--accept-loss")

        def members() -> str:
            return site.ctl("members", "--shard", 0)

        wait_until("the directory has all its voters", lambda: members().count("voter") >= len(WEST) - 1)
        assert "release 3" in members()
