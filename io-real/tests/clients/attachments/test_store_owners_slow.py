"""A store's owner with many shards or two regions, and real versions."""

import json

from accidents import Fragile
from model_store import ModelStore
from operate.regions.two_regions import WEST, Regions
from operated import Site
from servers import wait_until
from stores import Bucket
from test_attachments import PNG, chat_of, ok, send, site_with
from test_store_owners import advice, check, read, remove_one, restored, user_in


def test_nothing_is_removed_while_a_shard_is_down(tmp_path, model_store):
    bucket = model_store.bucket()
    with site_with(tmp_path, bucket, flags=["--shards=2"]) as site:
        rooms = site.start().rooms_by_shard().values()
        ada = user_in(site, *rooms)
        # More than a page of a shard's list.
        sent = {send(ada, room)[0] for room in rooms for _ in range(70)}
        model_store.copy(f"chat/test/files/1/{min(sent)}", f"chat/test/files/1/{min(sent)[:-16]}{'0' * 16}")
        found = check(site, "--remove-unknown", "--yes")
        assert (found["served"], found["removed"]) == (140, 1)

        site.stop("a")
        (file,) = (site["a"].folder / "data").glob("shard-2*.tigerchat")
        file.unlink()
        site.spawn("a")
        wait_until("shard 1 serves", lambda: site.status()["leaders"].get("1"))
        assert "shard 2" in site.ctl("attachments", "check", "--remove-unknown", "--yes", code=1)
        assert bucket.attachments() == sent


def test_a_standby_region_uses_a_replicated_bucket_of_another_name(tmp_path, model_store):
    east, west = model_store.bucket("east/chat"), model_store.bucket("west/chat")
    with Regions(tmp_path) as site:
        site.begin().install_west()
        site.region("add", "west")
        for name, node in site.nodes.items():
            (west if name in WEST else east).configure(node)
        site.edit_all(lambda text: text)
        attachment, seq = send(chat_of(site, "ada"), "room")
        assert "s3://west" in advice(site, "has another store of attachments")

        assert "active region" in site.ctl("attachments", "adopt", WEST[0], "--yes", code=1)
        model_store.copy("east/", "west/")
        assert read(chat_of(site, "ada", node=WEST[0]), "room", attachment) == PNG
        wait_until("the replica is recorded", lambda: "store of attachments" not in json.dumps(site.status()))
        site.region("switch", "west")
        site.kill("abc")
        ok(chat_of(site, "ada", node=WEST[0]), "erase", room="room", seq=seq)
        wait_until("the object is gone", lambda: not west.objects())


def test_a_cluster_is_taken_over_by_its_id_if_the_backup_has_no_file(tmp_path, model_store):
    bucket = model_store.bucket()
    with site_with(tmp_path / "old", bucket) as old:
        old.start().ctl("backup", "--to", tmp_path / "backup")
        ada = user_in(old, "r")
        send(ada, "r")
        with restored(tmp_path, old, bucket) as new:
            new.start().ctl("attachments", "take-over", "--from", old.id, "--yes")
            afterwards = send(ada, "r")[0]
            check(new, "--remove-unknown", "--yes")
            assert bucket.attachments() == {afterwards}


def test_seaweedfs_keeps_no_version_of_an_erased_file_or_after_the_delay(tmp_path, seaweed):
    seaweed.request("PUT", "versioned")
    enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
    assert seaweed.request("PUT", "versioned?versioning=", f"--data={enabled}") == ""
    bucket = Bucket(seaweed, "versioned/chat")

    def has_version(attachment):
        versions = seaweed.request("GET", "versioned?versions=").split("<Version>")[1:]
        return any(attachment in version.split("</Version>")[0] for version in versions)

    with site_with(tmp_path, bucket, 'keep_deleted = "2s"\nurl_lifetime = "4s"\nkeep_unused = "8s"') as site:
        ada = user_in(site.start(), "r")
        kept, erased = send(ada, "r")[0], remove_one(ada, bucket)
        wait_until("its version is gone", lambda: not has_version(erased))
        assert has_version(kept) and check(site)["served"] == 1
        ok(chat_of(site, "backend", "--server"), "room_delete", room="r")
        wait_until("the delay has ended", lambda: not has_version(kept) and not site["a"].metric("attachment_bytes"))


def test_the_marker_of_an_edge_that_is_gone_is_renewed(tmp_path, model_store):
    bucket = model_store.bucket()

    def markers():
        return {version.id for name, version in model_store.visible().items() if "/edges/" in name}

    with Site(tmp_path, "ae") as site:
        # The shard records the marker of whichever edge sweeps first, so only one has the store at first.
        bucket.configure(site["e"])
        user_in(site.start(), "r")
        remove_one(chat_of(site, "ada", node="e"), bucket)
        site.stop("e")

        site.stop("a")
        bucket.configure(site["a"])
        site.spawn("a")
        site.ctl("wait", "a")
        remove_one(chat_of(site, "ada"), bucket)
        before = markers()

        # A failure brings the hourly renewal forward.
        model_store.denied = {"GET"}
        wait_until("the probe fails", lambda: "the store of attachments fails" in site["a"].log.read_text())
        model_store.denied = set()
        wait_until("both markers are new", lambda: len(markers() - before) == 2)


def test_a_copy_of_the_store_at_another_endpoint_is_named(tmp_path, model_store):
    with ModelStore() as copy, Site(tmp_path, "ae") as site:
        model_store.bucket().configure(site["a"])
        copy.bucket().configure(site["e"])
        attachment, _ = send(user_in(site.start(), "r"), "r")
        advice(site, "has another store of attachments")
        with copy.lock:
            copy.versions |= {name: [version] for name, version in model_store.visible().items()}

        assert read(chat_of(site, "ada", node="e"), "r", attachment) == PNG
        assert "one value on a, and another on e" in advice(site, "attachments.endpoint")


def test_nothing_is_removed_while_an_abandoned_file_may_have_its_message(tmp_path, model_store):
    with site_with(tmp_path, model_store.bucket()) as site:
        sent, _ = send(user_in(site.start(), "r"), "r")
        model_store.copy(f"chat/test/files/1/{sent}", f"chat/test/files/1/{sent[:-16]}{'0' * 16}")
        abandoned = site["a"].folder / "data/replica-7.tigerchat.abandoned"
        abandoned.touch()
        advice(site, abandoned.name)
        assert abandoned.name in site.ctl("attachments", "check", "--remove-unknown", "--yes", code=1)

        abandoned.unlink()
        wait_until("the file is no longer reported", lambda: abandoned.name not in json.dumps(site.status()))
        assert check(site, "--remove-unknown", "--yes")["removed"] == 1


def test_nodes_that_have_missed_a_recovery_remove_no_file(tmp_path, model_store):
    bucket = model_store.bucket()
    with Fragile(tmp_path) as site:
        for node in site.nodes.values():
            bucket.configure(node)
        attachment, seq = send(user_in(site.begin(), "r"), "r")
        site.kill("ab")
        site.ctl("recover", "--yes")
        wait_until("the store shows the fork", lambda: any("/abandoned/" in it for it in model_store.visible()))
        remove_one(chat_of(site, "ada", node="c"), bucket)

        site.kill("c")
        site.resume("ab")
        assert "erase" in site.call("a", "erase", room="r", seq=seq)
        wait_until("the removal waits", lambda: site["a"].metric("attachment_removals_waiting"))
        assert attachment in bucket.attachments()
