"""Either region is killed at each step of a switch, a promotion and a rejoin. Nothing that was copied may be lost."""

import subprocess

import pytest
from test_mirror_files import LATER, publish_and_copy
from two_regions import MAIN, WEST, Regions

from servers import PATIENCE, wait_until

NODES = {"main": MAIN, "west": WEST}
# What a node logs or records in its audit log at each step.
STEPS = [
    ("switch", "begin the handover of"),
    ("switch", "record the handover of"),
    ("switch", "move the directory"),
    ("promote", "formatting a new data file"),
    ("promote", "fork shard 1"),
    ("promote", "recovered a shard from"),
    ("promote", "of the recovered shard 1 votes"),
    ("rejoin", "lost-export"),
    ("rejoin", "region-rejoin"),
    ("rejoin", "replica-0.tigerchat"),
]


def occurrences(site, text):
    paths = [path for name, node in site.nodes.items() for path in [node.log, *site.files(name, "audit/*")]]
    return sum(path.read_bytes().count(text.encode()) for path in paths if path.is_file())


def attempt(site, *arguments):
    command = site.command(*arguments, "--timeout", "10s")
    done = subprocess.run(command, stdin=subprocess.DEVNULL, timeout=2 * PATIENCE, check=False)
    return done.returncode == 0


def prepare(site, command):
    """Returns the command's arguments."""
    if command == "switch":
        return ["west"]
    site.kill(MAIN)
    if command == "promote":
        return ["west", "--accept-loss"]
    site.region("promote", "west", "--accept-loss")
    site.resume(MAIN)
    return ["main", "--out", site.folder / "lost.jsonl"]


def take_over(site, region):
    return (
        attempt(site, "region", "promote", region, "--accept-loss")
        or attempt(site, "recover", "--yes")
        or attempt(site, "recover", "--reclaim", region, "--yes")
    )


def reunite(site):
    """A region that returns can bring a promotion with it, so the lost one is looked up each time."""
    status = site.copies()
    (out := site.folder / "lost-again.jsonl").unlink(missing_ok=True)
    return attempt(site, "region", "rejoin", status["standby"], "--out", out) and attempt(site, "wait")


@pytest.mark.parametrize("survivor", NODES)
@pytest.mark.parametrize(("command", "step"), STEPS)
def test_the_other_region_has_all_that_was_copied(tmp_path, command, step, survivor):
    (victims,) = [nodes for name, nodes in NODES.items() if name != survivor]
    with Regions(tmp_path / "cluster") as site:
        site.begin().install_west()
        site.region("add", "west")
        op = publish_and_copy(site, "")
        wait_until("all is copied", lambda: (site.copies()["shards"][0]["copied"] or 0) >= op)

        arguments = prepare(site, command)
        before = occurrences(site, step)
        with subprocess.Popen(site.command("region", command, *arguments), stdin=subprocess.DEVNULL) as running:
            try:
                wait_until(step, lambda: occurrences(site, step) > before)
                # Only one region runs during a promotion. Either may be the one that returns.
                site.kill(WEST if command == "promote" else victims)
            finally:
                running.kill()
        if command == "promote":
            site.resume(NODES[survivor])

        wait_until("the survivor takes over", lambda: take_over(site, survivor))
        assert site.publish("other", "first", NODES[survivor][0]) == 1
        site.expect("one", "two", *LATER)

        site.resume(victims)
        wait_until("both regions are healthy", lambda: reunite(site))
        site.expect("one", "two", *LATER)
