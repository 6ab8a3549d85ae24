"""The ties between a cluster and its store: restored copies, edges that differ, moves, versions and delays."""

import json

import pytest

from model_store import ModelStore
from operated import Site
from servers import wait_until
from stores import describe, put, transfer
from test_attachments import PNG, chat_of, ok, send, site_with
from test_backups import restored_site


def advice(site, part):
    """Waits for the advice in the status that has this text."""
    return wait_until(part, lambda: [it for it in site.status()["advice"] if part in it])[0]


def check(site, *flags, code=0):
    printed = site.ctl("attachments", "check", "--json", *flags, code=code)
    return json.loads(printed.splitlines()[0])


def read(chat, room, attachment):
    return transfer(ok(chat, "download", room=room, attachment=attachment)["url"])[2]


def user_in(site, *rooms, user="ada"):
    chat = chat_of(site, user)
    for room in rooms:
        ok(chat, "room_open", room=room)
    return chat


def remove_one(chat, bucket, room="r"):
    """Sends and erases a file. When it is gone, the shard has recorded its store, and a sweep has run."""
    attachment, seq = send(chat, room)
    ok(chat, "erase", room=room, seq=seq)
    wait_until("the object is gone", lambda: attachment not in bucket.attachments())
    return attachment


def restored(tmp_path, old, bucket):
    new = restored_site(tmp_path / "new", tmp_path / "backup", old, names="a")
    bucket.configure(new["a"])
    return new


def test_a_restored_copy_removes_only_its_own_uploads_until_it_takes_over(tmp_path, seaweed):
    bucket = seaweed.bucket()
    with site_with(tmp_path / "old", bucket) as old:
        ada, bob = user_in(old.start(), "r"), user_in(old, "short", user="bob")
        erased = send(ada, "r")[0]
        (expired, _), (kept, kept_seq) = send(bob, "short"), send(bob, "short")
        old.ctl("backup", "--to", tmp_path / "backup")
        later = send(ada, "r")[0]

        with restored(tmp_path, old, bucket) as copy:
            assert read(chat_of(copy.start(), "ada"), "r", erased) == PNG
            copy.ctl("retention", "set", "--room", "short", "--messages", 1, "--yes")
            ok(chat_of(copy, "backend", "--server"), "user_delete", user="ada", erase=True)
            wait_until("both have ended", lambda: check(copy)["waiting"] == 2)
            remove_one(eve := chat_of(copy, "eve"), bucket)
            assert "take-over" in advice(copy, "removals of attachments wait")
            found = check(copy, "--remove-unknown", "--yes")
            assert (found["foreign"], found["removed"], found["other_clusters"]) == (1, 0, [old.id])
            assert old.id in copy.ctl("attachments", "take-over", code=1)
            assert bucket.attachments() == {erased, expired, kept, later}

            copy.ctl("attachments", "take-over", "--yes")
            ok(bob, "erase", room="short", seq=kept_seq)
            advice(old, "another cluster owns")
            wait_until("what was due is removed", lambda: bucket.attachments() == {kept, later})
            wait_until("nothing waits", lambda: not copy["a"].metric("attachment_removals_waiting"))

            in_flight = ok(eve, "upload", room="r", **describe(PNG))
            assert put(in_flight, PNG) == 200
            seaweed.request("PUT", f"{bucket.name}/files/1/notes", "--data=kept")
            assert check(copy, code=1)["unknown"] == [f"1/{later}"]
            assert "give --yes" in copy.ctl("attachments", "check", "--remove-unknown", code=1)
            assert "removed 1 of 1" in copy.ctl("attachments", "check", "--remove-unknown", "--yes")
            assert bucket.attachments() == {kept, in_flight["attachment"], "notes"}
            assert {"command": "store-remove", "objects": [f"1/{later}"]} in copy.actions("a")


@pytest.mark.parametrize("mistake", ["location", pytest.param("endpoint", marks=pytest.mark.slow)])
def test_an_edge_with_another_store_neither_signs_nor_sweeps(tmp_path, model_store, mistake):
    bucket = model_store.bucket()
    with ModelStore() as other, Site(tmp_path, "ae") as site:
        bucket.configure(site["a"])
        (model_store.bucket("chat/tset") if mistake == "location" else other.bucket()).configure(site["e"])
        ada = user_in(site.start(), "r")
        sent = [send(ada, "r") for _ in range(20)]
        assert advice(site, "has another store of attachments").startswith("node e ")

        there = chat_of(site, "ada", node="e")
        assert there.call("upload", room="r", **describe(PNG))["error"]["code"] == 18018
        assert there.call("download", room="r", attachment=sent[0][0])["error"]["code"] == 18018
        for _, seq in sent:
            ok(there, "erase", room="r", seq=seq)
        wait_until("all objects are gone", lambda: not bucket.objects())
        assert (site["e"].metric("attachment_store_differs"), site["e"].metric("attachment_removals_total")) == (1, 0)


def test_a_cluster_moves_to_a_store_once_that_has_all_files(tmp_path, model_store):
    old, new = model_store.bucket("old/chat"), model_store.bucket("new/chat")
    with Site(tmp_path, "ae") as site:
        old.configure(site["a"])
        new.configure(site["e"])
        ada, there = user_in(site.start(), "r"), chat_of(site, "ada", node="e")
        first, seq = send(ada, "r")
        advice(site, "has another store")
        model_store.copy("old/", "new/")
        second, _ = send(ada, "r")
        advice(site, "serves only downloads")
        assert read(there, "r", first) == PNG
        assert "lacks 1 of" in site.ctl("attachments", "adopt", "e", "--yes", code=1)
        assert check(site, "--node", "e", code=1)["missing"] == [f"1/{second}"]

        model_store.copy("old/", "new/")
        site.ctl("attachments", "adopt", "e", "--yes")
        assert ada.call("upload", room="r", **describe(PNG))["error"]["code"] == 18018
        third, _ = send(there, "r")
        ok(there, "erase", room="r", seq=seq)
        wait_until("the new store is swept", lambda: new.attachments() == {second, third})
        assert old.attachments() == {first, second} and check(site)["node"] == "e"


def test_an_erasure_removes_every_version_and_waits_for_a_lock(tmp_path, model_store):
    model_store.is_versioned = model_store.locks_new = True
    bucket = model_store.bucket()

    def stored():
        return {name.rsplit("/", 1)[1] for name in model_store.with_bytes() if "/files/1/" in name}

    with site_with(tmp_path, bucket) as site:
        ada = user_in(site.start(), "r")
        wait_until("the edge has probed", lambda: any("/owners/" in name for name in model_store.visible()))
        # More than a page of garbage.
        locked = dict(send(ada, "r") for _ in range(25))
        model_store.locks_new = False
        for seq in locked.values():
            ok(ada, "erase", room="r", seq=seq)
        remove_one(ada, bucket)
        wait_until("only the locked versions stay", lambda: stored() == set(locked))
        assert "403 AccessDenied" in advice(site, "the store keeps their versions")
        assert not bucket.objects()

        model_store.locked.clear()
        wait_until("all are gone", lambda: not stored() and not site["a"].metric("attachment_removals_waiting"))
        assert all(len(model_store.versions[f"chat/test/files/1/{it}"]) == 1 for it in locked)


def test_versions_that_cannot_be_listed_are_reported_until_they_are_accepted(tmp_path, model_store):
    model_store.is_versioned, model_store.denied = True, {"LIST"}
    with site_with(tmp_path, model_store.bucket(), "keep_versions = false") as site:
        attachment = remove_one(user_in(site.start(), "r"), model_store.bucket())
        assert "keep_versions" in advice(site, "the store keeps their versions")
        site.edit_all(lambda text: text.replace("keep_versions = false", "keep_versions = true"))
        wait_until("it is forgotten", lambda: not site["a"].metric("attachment_removals_waiting"))

        model_store.denied = set()
        site.edit_all(lambda text: text.replace("keep_versions = true", ""))
        # The shard remembers the upload until it is due, and the version is removed then.
        assert check(site)["ended"] == 1 and f"chat/test/files/1/{attachment}" in model_store.with_bytes()


def test_the_probe_reports_each_missing_right_and_a_public_bucket(tmp_path, model_store):
    with site_with(tmp_path, model_store.bucket()) as site:
        site.start()
        for method in ("GET", "PUT", "DELETE"):
            model_store.denied = {method}
            site["a"].reload()
            assert "403" in advice(site, f"store_failed: {method} s3://")

        model_store.denied, model_store.is_public = set(), True
        site["a"].reload()
        advice(site, "without a signature")
        assert site["a"].metric("attachment_store_failing") == 0


def test_a_delay_lets_a_backup_undo_a_deletion_but_no_erasure(tmp_path, model_store):
    bucket = model_store.bucket()
    with site_with(tmp_path / "old", bucket, 'keep_deleted = "7d"') as old:
        ada, backend = user_in(old.start(), "r", "team"), chat_of(old, "backend", "--server")
        (kept, _), (erased, seq) = send(ada, "team"), send(ada, "team")
        of_bob = send(chat_of(old, "bob"), "team")[0]
        old.ctl("backup", "--to", tmp_path / "backup")
        ok(ada, "erase", room="team", seq=seq)
        ok(backend, "room_delete", room="team")
        remove_one(ada, bucket)
        wait_until("the erased file is gone", lambda: bucket.attachments() == {kept, of_bob})
        ok(backend, "user_delete", user="bob", erase=True)
        wait_until("the erased user's file is gone", lambda: bucket.attachments() == {kept})
        assert old["a"].metric("missed_rows_total") == 0

    with restored(tmp_path, old, bucket) as new:
        assert read(chat_of(new.start(), "ada"), "team", kept) == PNG
        assert set(check(new, code=1)["missing"]) == {f"1/{erased}", f"1/{of_bob}"}


def test_erasing_an_expired_message_ends_the_delay(tmp_path, model_store):
    bucket = model_store.bucket()
    with site_with(tmp_path, bucket, 'keep_deleted = "7d"') as site:
        ada = user_in(site.start(), "r", "short")
        (erased, seq), (expired, _), (kept, _) = [send(ada, "short") for _ in range(3)]
        site.ctl("retention", "set", "--room", "short", "--messages", 1, "--yes")
        remove_one(ada, bucket)
        assert bucket.attachments() == {erased, expired, kept}
        site.ctl("erase", "--room", "short", "--seq", seq, "--now", "--yes")
        wait_until("its file is gone", lambda: bucket.attachments() == {expired, kept})
