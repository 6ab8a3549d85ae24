"""What the data files of a region keep when they become mirrors, or when their shard forks behind them."""

import contextlib
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from two_regions import MAIN, WEST, Regions

from operated import tigerchat
from servers import wait_until

# More than the entries that can be in flight.
LATER = [f"later-{number}" for number in range(12)]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Regions]:
    with Regions(tmp_path / "cluster") as site:
        site.begin().install_west()
        site.region("add", "west")
        yield site


def mirror_ops(site: Regions) -> dict[str, int]:
    return {it["node"]: it["op"] or 0 for it in site.copies()["shards"][0]["mirrors"]}


def publish_and_copy(site: Regions, nodes: str) -> int:
    """Publishes the later messages, waits until these nodes' mirrors have them, and returns the last op."""
    for body in LATER:
        op = int(site.call("a", "publish", room="room", body=body, idempotency_key=body)["publish"]["op"])
    wait_until("the mirrors have the messages", lambda: all(mirror_ops(site)[name] >= op for name in nodes))
    return op


@contextlib.contextmanager
def conversions_held(site: Regions, nodes: str) -> Iterator[None]:
    """A node changes no data file while it cannot store the directory."""
    caches = [site[name].folder / "data/directory.cache" for name in nodes]
    for cache in caches:
        cache.unlink()
        cache.mkdir()
    yield
    for cache in caches:
        cache.rmdir()


def assert_set_aside_with_all_messages(site: Regions, name: str) -> None:
    (path,) = wait_until(f"node {name} sets its mirror aside", lambda: site.files(name, "*.abandoned"))
    wait_until("the node warns", lambda: re.search(f"WARN.*{path.name}", site[name].log.read_text()))

    out = site.folder / f"{name}.jsonl"
    tigerchat("export", "--file", path, "--key", site[name].folder / "master.key", "--room", "room", "--out", out)
    assert re.findall(r"later-\d+", out.read_text()) == LATER


def recover_main_from_an_old_backup(site: Regions) -> None:
    backup = site.folder.parent / "backup"
    site.ctl("backup", "--to", backup)
    publish_and_copy(site, WEST)
    site.kill(WEST + MAIN)
    site.wipe(MAIN)
    site.resume(MAIN)
    assert "continues from the backup" in site.ctl("recover", "--from", backup, "--yes")


def test_a_promotion_right_after_a_switch_keeps_all_that_the_old_region_committed(site: Regions) -> None:
    committed = publish_and_copy(site, WEST)

    with conversions_held(site, MAIN), subprocess.Popen(site.command("region", "switch", "west")) as switch:
        try:
            wait_until("the shard is handed over", lambda: set(mirror_ops(site)) == set(MAIN))
        finally:
            switch.kill()
        site.kill(WEST)
    site.await_mirrors()

    printed = site.region("promote", "main", "--accept-loss")
    assert int(re.findall(r"shard 1 has forked at op (\d+)", printed)[0]) >= committed
    site.expect("one", "two", *LATER)


@pytest.mark.slow
def test_mirrors_that_are_ahead_of_a_recovery_are_set_aside_and_seeded_again(site: Regions) -> None:
    recover_main_from_an_old_backup(site)
    site.resume(WEST)
    for name in WEST:
        assert_set_aside_with_all_messages(site, name)

    site.heals()
    site.region("switch", "west")
    site.publish_everywhere("three", 3, "x")
    site.expect("one", "two", "three")


@pytest.mark.slow
def test_a_region_is_not_removed_before_its_old_mirrors_are_read(site: Regions) -> None:
    recover_main_from_an_old_backup(site)
    site.resume(WEST)
    wait_until("the mirrors are set aside", lambda: all(site.files(name, "*.abandoned") for name in WEST))
    site.heals()
    assert "run `tigerctl reconcile` first" in site.ctl("--yes", "region", "remove", "west", code=1)

    site.ctl("reconcile", "--out", site.folder / "lost.jsonl")
    assert "west is removed" in site.ctl("--yes", "region", "remove", "west")


@pytest.mark.slow
def test_a_mirror_that_was_set_aside_can_be_recovered_from_beside_its_empty_successor(site: Regions) -> None:
    recover_main_from_an_old_backup(site)
    site.kill(MAIN)
    for name in MAIN:
        for path in site.files(name, "shard-1-*") + site.files(name, "replica-*"):
            path.unlink()
    site.resume(MAIN + WEST)
    for name in WEST:
        assert_set_aside_with_all_messages(site, name)

    site.ctl("recover", "--shard", 1, "--yes")
    site.expect("one", "two", *LATER)


@pytest.mark.slow
def test_the_furthest_mirror_is_set_aside_if_it_has_missed_the_promotion(site: Regions) -> None:
    # A mirror with its node's own id has the name of the unused file that a starting node deletes.
    furthest = min(WEST, key=lambda name: len(site.files(name, "shard-1-*")))
    others = WEST.replace(furthest, "")
    site.kill(others)
    publish_and_copy(site, furthest)
    site.kill(furthest + MAIN)
    site.resume(others)
    wait_until("the mirrors are open", lambda: all(mirror_ops(site)[name] for name in others))

    with subprocess.Popen(site.command("region", "promote", "west", "--accept-loss")) as promote:
        try:
            wait_until("the shard has forked", lambda: set(mirror_ops(site)) == set(MAIN))
        finally:
            promote.kill()
    site.resume(furthest)

    assert_set_aside_with_all_messages(site, furthest)
    assert not any(site.files(name, "*.abandoned") for name in others)


@pytest.mark.slow
def test_a_rejoin_waits_while_the_old_files_are_the_only_copy(site: Regions) -> None:
    site.kill(MAIN)
    site.region("promote", "west", "--accept-loss")
    site.kill(WEST)
    for name in WEST:
        for path in site.files(name, "shard-1-*") + site.files(name, "replica-*"):
            path.unlink()
    site.resume(WEST + MAIN)

    out = site.folder / "lost.jsonl"
    arguments = ["region", "rejoin", "main", "--out", out, "--partial", "--timeout", "2s"]
    wait_until("the rejoin names its reason", lambda: "may be the only copy" in site.ctl(*arguments, code=1))
    assert not out.exists()


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["its node is down", "its checkpoint is past the fork"])
def test_a_rejoin_keeps_an_old_file_that_it_cannot_cut_back_safely(site: Regions, cause: str) -> None:
    site.kill(WEST)
    publish_and_copy(site, "")
    # A file proves an entry committed only by later ones.
    site.fill("a", 20 if cause == "its node is down" else 450)
    site.kill(MAIN)
    site.resume(WEST)
    site.await_mirrors()
    site.region("promote", "west", "--accept-loss")

    absent = "c" if cause == "its node is down" else ""
    site.resume(MAIN.replace(absent, ""))
    site.region("rejoin", "main", "--out", site.folder / "lost.jsonl")
    site.resume(absent)
    assert_set_aside_with_all_messages(site, "c")
