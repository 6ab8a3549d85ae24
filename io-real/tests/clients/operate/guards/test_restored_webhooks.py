"""A restored cluster serves at once, and posts to the original's receivers only once its operator has chosen that."""

import re
import shutil
import stat

import pytest

from accidents import Fragile
from configured import config, edit, refused
from operated import Site, tigerchat
from receiver import Receiver
from servers import wait_until


@pytest.fixture
def receiver():
    with Receiver() as receiver:
        yield receiver


def back_up(folder, receiver, shards=0, names="a"):
    """Returns the original cluster, which has stopped."""
    with Fragile(folder / "old", shards, names=names) as old:
        receiver.register(old["a"])
        old.start()
        wait_until("the webhook has a sender", lambda: old["a"].metric("webhook_is_sender"))
        old.publish("before", "one")
        receiver.wait_for("before", 1)
        old.ctl("backup", "--to", folder / "backup")
    return old


def restore(folder, *target):
    key = folder / "old/operator/backup.key"
    tigerchat("restore", "--from", folder / "backup", "--backup-key", key, "--unverified", *target)


def assert_held_until_chosen(copy, name, receiver):
    notice = f"node {name} holds its webhooks"
    wait_until("status reports the hold", lambda: notice in str(copy.status()))
    wait_until("the alert has its series", lambda: "webhook_is_sender" in copy[name].admin("/metrics"))
    assert copy[name].metric("webhook_is_sender") == 0
    assert "webhook_lag_seconds" not in copy[name].admin("/metrics")
    assert notice in copy[name].log.read_text()

    chat = copy.chat(name).join("after")
    with chat.socket:
        assert "publish" in chat.call("publish", room="after", body="two")
    assert not receiver.first_deliveries("after")

    for other in copy.nodes:
        edit(copy, other, lambda text: re.sub(r"(?m)^webhooks = .*\n", "", text))
    copy.edit_all(lambda text: text.replace("[edge]\n", '[edge]\nwebhooks = "send"\n'))
    assert receiver.wait_for("after", 1)[0]["event"]["body"] == "two"


def init_copy(folder, names="a"):
    flags = ["--restore", folder / "backup", "--old-operator", folder / "old/operator"]
    return Site(folder / "copy", names, size=None, flags=flags)


def test_init_holds_webhooks(tmp_path, receiver):
    back_up(tmp_path, receiver)
    with init_copy(tmp_path) as copy:
        receiver.register(copy["a"])
        assert_held_until_chosen(copy.start(), "a", receiver)


def test_a_configuration_of_an_earlier_release_still_sends(tmp_path, receiver):
    old = back_up(tmp_path, receiver)
    edit(old, "operator", lambda text: text.replace("refuse_unsafe = true\n", ""))
    with init_copy(tmp_path) as copy:
        receiver.register(copy["a"])
        copy.start()
        wait_until("the webhook has a sender", lambda: copy["a"].metric("webhook_is_sender"))


@pytest.mark.parametrize("shards", [0, 1])
def test_a_restore_on_the_host_holds_webhooks(tmp_path, receiver, shards):
    back_up(tmp_path, receiver, shards)
    with Site(tmp_path / "copy", "a") as copy:
        restore(tmp_path, "--config", config(copy, "a"))
        receiver.register(copy["a"])
        assert "holds its webhooks" in tigerchat("check-config", "--config", config(copy, "a"))
        assert_held_until_chosen(copy.start(), "a", receiver)


@pytest.mark.parametrize("order", ["ae", "ea"])
def test_an_edge_only_node_learns_of_a_restored_file(tmp_path, receiver, order):
    back_up(tmp_path, receiver)
    with Site(tmp_path / "copy", "ae") as copy:
        data = copy["a"].folder / "data"
        data.mkdir()
        identity = ["--cluster", copy.id, "--replica", 0, "--key", copy["a"].folder / "master.key"]
        restore(tmp_path, *identity, "--out", data / "replica-0.tigerchat")

        receiver.register(copy["e"])
        for name in order:
            copy.spawn(name)
            wait_until("the node has started", lambda it=copy[name]: "started" in it.log.read_text())
            assert "webhook_lag_seconds" not in copy[name].admin("/metrics")
        copy["e"].wait()
        assert_held_until_chosen(copy, "e", receiver)


def start_unlisted_nodes(site, names, receiver):
    """The nodes trust each other, and the cluster does not trust them yet."""
    site.create_nodes(names)
    for name in names:
        receiver.register(site[name])
        site.spawn(name)
        wait_until("the node has started", lambda it=site[name]: "started" in it.log.read_text())


def has_marker(site, name):
    return (site[name].folder / f"data/restored-{site.id}").exists()


def test_nodes_that_are_added_together_learn_of_a_restore(tmp_path, receiver):
    back_up(tmp_path, receiver, shards=1)
    with init_copy(tmp_path) as copy:
        start_unlisted_nodes(copy.start(), "bc", receiver)
        wait_until("the alert has its series", lambda: "webhook_is_sender" in (copy["b"].admin("/metrics") or ""))
        for name in "bc":
            copy.ctl("node", "add", name)

        wait_until("both have the marker", lambda: has_marker(copy, "b") and has_marker(copy, "c"))
        wait_until("both hold", lambda: all(f"node {name} holds its" in str(copy.status()) for name in "bc"))
        assert_held_until_chosen(copy, "c", receiver)


def test_a_first_node_without_webhooks_regains_the_marker_on_a_new_volume(tmp_path, receiver):
    back_up(tmp_path, receiver, shards=1)
    with init_copy(tmp_path, "abc") as copy:
        copy.start().stop("b")
        shutil.rmtree(copy["b"].folder / "data")
        copy.spawn("b")
        wait_until("it has the marker again", lambda: has_marker(copy, "b"))


def test_an_edge_waits_visibly_until_a_node_with_data_answers(tmp_path, receiver):
    with Site(tmp_path / "site", "ae") as site:
        receiver.register(site["e"])
        site.spawn("e")
        waits = "sends no webhooks until it learns"
        wait_until("the wait is reported", lambda: waits in site.ctl("status", code=1))

        site.spawn("a")
        wait_until("the webhook has a sender", lambda: site["e"].metric("webhook_is_sender"))
        wait_until("the wait has ended", lambda: waits not in str(site.status()))


def test_nodes_that_are_added_to_an_original_cluster_send(tmp_path, receiver):
    with Site(tmp_path / "site", "a", flags=["--shards", 1]) as site:
        start_unlisted_nodes(site.start(), "bc", receiver)
        for name in "bc":
            site.ctl("node", "add", name)

        wait_until("the webhook has a sender", lambda: any(site[name].metric("webhook_is_sender") for name in "bc"))


def test_an_edge_takes_no_denial_from_a_node_whose_volume_is_missing(tmp_path, receiver):
    back_up(tmp_path, receiver, names="abc")
    with Site(tmp_path / "copy", "abce") as copy:
        for name in "abc":
            restore(tmp_path, "--config", config(copy, name))
        volume = copy["a"].folder / "data"
        volume.rename(tmp_path / "unmounted")
        # A restore cannot write these beside a read-only configuration.
        for name in (f"restored-{copy.id}", "a.begun"):
            (copy["a"].folder / name).unlink()

        receiver.register(copy["e"])
        for name in "ae":
            copy.spawn(name)
            wait_until("the node has started", lambda it=copy[name]: "started" in it.log.read_text())
        wait_until("the edge waits", lambda: "node e sends no webhooks until" in copy.ctl("status", code=1))

        copy.stop("a")
        shutil.rmtree(volume)
        (tmp_path / "unmounted").rename(volume)
        for name in "abc":
            copy.spawn(name)
        copy["e"].wait()
        assert_held_until_chosen(copy, "e", receiver)


@pytest.mark.parametrize("shards", [0, 1])
def test_a_restored_sole_voter_waits_for_its_volume_at_its_first_start(tmp_path, receiver, shards):
    back_up(tmp_path, receiver, shards)
    with Site(tmp_path / "copy", "ae") as copy:
        restore(tmp_path, "--config", config(copy, "a"))
        assert (copy["a"].folder / "a.begun").stat().st_mode & stat.S_IROTH, "the node may run as another user"
        volume = copy["a"].folder / "data"
        volume.rename(tmp_path / "unmounted")

        receiver.register(copy["e"])
        for name in "ae":
            copy.spawn(name)
        wait_until("its files are missing", lambda: "missing" in copy.ctl("status", code=1))
        wait_until("the edge holds", lambda: "node e holds its webhooks" in copy.ctl("status", code=1))
        assert not list(volume.rglob("*.tigerchat"))

        copy.stop("a")
        shutil.rmtree(volume)
        (tmp_path / "unmounted").rename(volume)
        copy.spawn("a")
        copy["e"].wait()
        assert_held_until_chosen(copy, "e", receiver)


@pytest.mark.parametrize("is_copy", [True, False])
def test_a_recovery_from_a_backup_keeps_the_hold_or_its_absence(tmp_path, receiver, is_copy):
    back_up(tmp_path, receiver)
    with Site(tmp_path / "site", "a") as site:
        if is_copy:
            restore(tmp_path, "--config", config(site, "a"))
        receiver.register(site["a"])
        site.start().ctl("backup", "--to", tmp_path / "own")

        site.stop("a")
        shutil.rmtree(site["a"].folder / "data")
        site.spawn("a")
        wait_until("its files are missing", lambda: "missing" in site.ctl("status", code=1))
        site.ctl("recover", "--from", tmp_path / "own", "--yes")

        if is_copy:
            assert_held_until_chosen(site, "a", receiver)
        else:
            wait_until("the webhook has a sender", lambda: site["a"].metric("webhook_is_sender"))


def test_check_config_reads_the_secret_of_an_edge_only_node(tmp_path, receiver):
    with Site(tmp_path / "site", "ae") as site:
        receiver.register(site["e"])
        (site["e"].folder / "secret").write_text("nonsense")
        assert "18013" in refused("check-config", "--config", config(site, "e"))
