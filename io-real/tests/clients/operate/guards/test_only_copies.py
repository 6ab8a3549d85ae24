"""Files that may be the only copy of messages or keys, and the commands that come near them."""

import os
import pty
import re
import shutil
import subprocess

import pytest
from two_regions import MAIN, Regions

from accidents import Fragile
from configured import config, edit, refused
from operated import Site, make_key, tigerchat
from servers import BINARY, PATIENCE, wait_until


@pytest.fixture
def site(tmp_path):
    """A stopped cluster of one node, with two messages."""
    with Fragile(tmp_path / "cluster", names="a") as site:
        site.begin().stop("a")
        yield site


def assert_intact(site):
    site.start().expect("one", "two")


def test_a_failed_init_removes_no_folder_that_it_has_not_created(site, tmp_path):
    refusal = refused("init", f"{tmp_path}/missing/../cluster", "--node=b=127.0.0.1:7887", "--node=a=127.0.0.1")
    assert "never overwrites" in refusal and not (site.folder / "b").exists()
    assert_intact(site)


def test_the_flag_for_benchmarks_does_not_truncate_another_file(site, tmp_path):
    tigerchat("format", tmp_path / "new", "--cluster=new", "--replica=0", "--replicas=1", "--size=dev")
    start = ("start", tmp_path / "new", f"--peers=127.0.0.1:{site['a'].port}")
    assert "other content" in refused(*start, "--tell-checkpoints", site.files("a")[0])
    assert_intact(site)


def test_a_new_master_key_opens_the_abandoned_files_too(site, tmp_path):
    (file,) = site.files("a")
    abandoned = shutil.copy(file, f"{file}.abandoned")
    file.with_name("damaged.abandoned").write_text("not a data file")
    rotate = [BINARY, "key", "rotate-master", "--config", config(site, "a")]
    assert "damaged.abandoned" in subprocess.run(rotate, check=True, capture_output=True, text=True).stderr

    key = site["a"].folder / "master.key"
    tigerchat("export", "--file", abandoned, "--key", key, "--room", "room", "--out", tmp_path / "lost")
    assert "two" in (tmp_path / "lost").read_text()


def test_the_master_key_is_replaced_only_once_the_former_key_is_kept(site):
    key = site["a"].folder / "master.key"
    old = key.read_text()
    former = key.with_name(f"master.key.{tigerchat('key', 'id', key).strip()}")
    former.touch()
    rotate = ("key", "rotate-master", "--config", config(site, "a"))
    assert "not a copy of the former key" in refused(*rotate) and key.read_text() == old

    former.unlink()
    tigerchat(*rotate)
    assert former.read_text() == old != key.read_text()
    assert_intact(site)


def test_rewriting_the_only_replica_asks_for_a_backup_on_a_terminal(site):
    (file,) = site.files("a")
    before = file.read_bytes()
    for answer, code in ((b"n\n", 1), (b"y\n", 0)):
        assert file.read_bytes() == before
        keyboard, terminal = pty.openpty()
        os.write(keyboard, answer)
        rotate = [BINARY, "key", "rotate", file, "--key", site["a"].folder / "master.key", "--begin"]
        done = subprocess.run(rotate, stdin=terminal, capture_output=True, text=True, timeout=PATIENCE, check=False)
        os.close(keyboard)
        os.close(terminal)
        assert done.returncode == code and "backup" in done.stderr


def test_a_cluster_of_one_node_waits_for_its_lost_file(site):
    site.unmount("a")
    site.resume("a")
    assert site.reports("files_missing") == "unavailable" and not site.files("a")


def test_a_node_deletes_the_file_that_it_formatted_before_it_knew_of_the_directory(tmp_path):
    with Fragile(tmp_path, names="a", shards=1) as site:
        site.begin().ctl("rebalance", "--pause")
        site.add_node("b")
        site.stop("b")
        stray = site["b"].folder / "data/replica-1.tigerchat"
        shutil.copy(site.files("a", "replica-0.*")[0], stray)
        site.resume("b")
        assert stray.exists(), "it has been a member"

        site.stop("b")
        stray.unlink()
        tigerchat("format", stray, "--cluster", site.id, "--replica=1", "--standby", "--size=dev")
        site.resume("b")
        assert not stray.exists()


def test_abandoned_files_are_reported_until_they_are_deleted(tmp_path):
    with Fragile(tmp_path) as site:
        site.begin().kill("c")
        site.ctl("replace", "c", "--yes", "--no-wait")
        site.resume("c")
        site.heals()
        replaced = site.files("c")[0]
        set_aside = shutil.copy(replaced, site["b"].folder / "data/shard-1-replica-7.tigerchat.abandoned")

        files = {"b": set_aside, "c": replaced}
        for name, file in files.items():
            site.reports(f"node {name} has abandoned data files, which erasures do not reach ({file.name})")
        assert [site[name].metric("abandoned_files") for name in "abc"] == [0, 1, 1]
        site.heals()

        erase = site.command("erase", "--room", "room", "--seq", 1, "--now", "--yes")
        warnings = subprocess.run(erase, check=True, capture_output=True, text=True, timeout=PATIENCE).stderr
        for file in files.values():
            assert file.name in warnings
            file.unlink()
        wait_until("the advice ends", lambda: not site.status()["advice"])


@pytest.mark.slow
def test_an_unreadable_mirror_that_has_missed_a_promotion_is_set_aside(tmp_path):
    with Regions(tmp_path) as site:
        site.begin().install_west()
        site.region("add", "west")
        site.kill("z" + MAIN)
        (mirror,) = site.files("z", "shard-1-*") or site.files("z", "replica-*")
        mirror.write_text("unreadable")
        site.region("promote", "west", "--accept-loss")

        site.resume("z")
        site.reports(f"{mirror.name}.abandoned")
        assert mirror.with_name(f"{mirror.name}.abandoned").read_text() == "unreadable"


def restart_with_another_operator_key(site, name, key):
    operator_key = re.compile(r'(\[nodes\.operator\].*?keys = \[")\w+', re.DOTALL)
    edit(site, name, lambda text: operator_key.sub(rf"\g<1>{key}", text, count=1))
    site.stop(name)
    site.spawn(name)
    site[name].wait()


def test_a_running_node_that_refuses_the_operator_is_not_replaced(tmp_path):
    with Site(tmp_path / "site") as site:
        restart_with_another_operator_key(site.start(), "b", make_key(tmp_path / "other.key"))

        assert "node b is running, and has other keys" in site.ctl("replace", "b", "--yes", code=1)
        assert {member["replica"] for member in site.rows("members")[0]["replicas"]} == {0, 1, 2}


def test_status_suggests_no_recovery_while_a_quorum_refuses_the_operator(tmp_path):
    with Site(tmp_path / "site") as site:
        other = make_key(tmp_path / "other.key")
        site.start()
        for name in "ab":
            restart_with_another_operator_key(site, name, other)

        # This lets a or b lead.
        site.stop("c")
        site.chat("a").join("room").socket.close()
        site.spawn("c")
        site["c"].wait()

        status = site.ctl("status", code=1)
        assert "a and b cannot be asked" in status.splitlines()[0]
        assert "recover" not in status
