"""Backups in a real SeaweedFS, and in a model of S3 that locks and fails."""

import os

import pytest

from accidents import Fragile
from model_store import ModelStore
from operated import tigerchat
from stores import SECRET
from test_backups import continues, fill, new_site, refused_init, restored_site


@pytest.fixture
def bucket(seaweed, monkeypatch, tmp_path):
    yield from in_environment(seaweed.bucket(), monkeypatch, tmp_path)


@pytest.fixture
def model(monkeypatch, tmp_path):
    with ModelStore() as store:
        yield from in_environment(store.bucket(), monkeypatch, tmp_path)


def in_environment(bucket, monkeypatch, tmp_path):
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    (tmp_path / "tmp").mkdir()
    for name, value in (bucket.environment() | {"TMPDIR": str(tmp_path / "tmp")}).items():
        monkeypatch.setenv(name, value)
    yield bucket
    assert not list((tmp_path / "tmp").iterdir())


def names(bucket):
    return sorted({name.split("/")[1] for name in bucket.objects()})


@pytest.mark.parametrize("shards", [pytest.param(None, marks=pytest.mark.slow), 2])
def test_the_newest_backups_are_kept_and_restored(tmp_path, bucket, shards):
    location, taken = f"s3://{bucket.name}/daily", []
    bucket.store.request("PUT", f"{bucket.name}/daily/notes/read-me", "--data=kept")
    with new_site(tmp_path / "old", shards, names="a") as old:
        old.start()
        for _ in range(3):
            histories = fill(old, shards)
            (done,) = old.rows("backup", "--to", location, "--keep", 2)
            taken.append((done["folder"], histories))
    assert done["removed"] == [taken[0][0]]
    assert [f"{location}/{name}" for name in names(bucket)] == [taken[1][0], taken[2][0], f"{location}/notes"]
    for at, (backup, histories) in enumerate([taken[1], (location, taken[2][1])]):
        with restored_site(tmp_path / f"new-{at}", backup, old, names="a") as new:
            continues(new, histories)

    flags = ["--old-operator", old.folder / "operator"]
    log = max(name for name in bucket.objects() if name.endswith("/log"))
    bucket.store.request("PUT", f"{bucket.name}/{log}", "--data=damaged")
    cause = refused_init(tmp_path / "damaged", location, *flags)
    assert f"17035 backup_incomplete: s3://{bucket.name}/{log} is missing or damaged" in cause and taken[1][0] in cause
    assert "17035" in refused_init(tmp_path / "none", f"{location}/notes", *flags)


def test_a_store_that_cannot_be_used_is_named_before_any_backup(tmp_path, bucket, monkeypatch):
    with new_site(tmp_path / "old", None, names="a") as old:
        old.start()
        assert "NoSuchBucket" in old.ctl("backup", "--to", "s3://missing", code=1)
        assert "18017" in old.ctl("backup", "--to", f"s3://{bucket.name}/a b", code=1)
        assert "--keep needs" in old.ctl("backup", "--to", tmp_path / "folder", "--keep", 1, code=1)
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET + "!")
        printed = old.ctl("backup", "--to", f"s3://{bucket.name}", code=1)
        assert "403 SignatureDoesNotMatch" in printed and SECRET not in printed
        monkeypatch.delenv("AWS_ENDPOINT_URL")
        assert "set AWS_ENDPOINT_URL" in old.ctl("backup", "--to", f"s3://{bucket.name}", code=1)
        assert not old.actions("a") and not bucket.objects()


@pytest.mark.slow
def test_a_large_backup_is_sent_in_parts_and_restored_on_a_host(tmp_path, bucket):
    with new_site(tmp_path / "old", None, names="a") as old:
        chat = old.start().chat("a", token=old["a"].mint("backend", "--server"))
        chat.call("room_open", room="r")
        for at in range(1_200):
            chat.socket.send(f'{{"id":{1000 + at},"publish":{{"room":"r","body":"{"x" * 16_000}"}}}}')
            if at % 50 == 49:
                assert all("publish" in chat.receive() for _ in range(50))
        (done,) = old.rows("backup", "--to", f"s3://{bucket.name}")
    assert done["shards"][0]["bytes"] > 17 << 20
    keys = ["--backup-key", old.folder / "operator/backup.key", "--signed-by", done["signed_by"]]
    with new_site(tmp_path / "new", None, names="a") as new:
        tigerchat("restore", "--from", f"s3://{bucket.name}", *keys, "--config", new["a"].folder / "tigerchat.toml")
        assert new.start().chat("a").call("room_open", room="r")["room_open"]["head"] == "1200"


def test_a_shared_prefix_restores_the_wanted_clusters_newest_backup(tmp_path, model):
    location = f"s3://{model.name}"
    with new_site(tmp_path / "old", None, names="a") as old:
        histories = fill(old.start(), None)
        (done,) = old.rows("backup", "--to", location)
    with restored_site(tmp_path / "copy", location, old, names="a") as copy:
        continues(copy, histories)
        assert copy.rows("backup", "--to", location, "--keep", 1)[0]["removed"] == []

    with restored_site(tmp_path / "new", location, old, names="a") as new:
        continues(new, histories)
    keys = ["--backup-key", old.folder / "operator/backup.key", "--signed-by", done["signed_by"]]
    restored = tigerchat("init", tmp_path / "by-key", "--node=a=127.0.0.1", "--restore", location, *keys)
    assert f"lineage 1, as of op {done['shards'][0]['head']}," in restored
    assert f"of cluster {new.id}" in refused_init(
        tmp_path / "none", location, "--old-operator", new.folder / "operator"
    )


def test_a_locked_backup_is_removed_once_its_lock_has_ended(tmp_path, model):
    store = model.store
    store.is_versioned = store.locks_new = True
    with new_site(tmp_path / "old", None, names="a") as old:
        old.start()

        def back_up(*flags):
            (done,) = old.rows("backup", "--to", f"s3://{model.name}", "--keep", 1, *flags)
            return done["folder"].removeprefix("s3://")

        def stored():
            return {name.rsplit("/", 1)[0] for name in store.with_bytes()}

        first = back_up()
        store.uploads.add(f"{first}/blocks")
        assert {first, back_up("--remove-versions")} == stored() and not store.uploads
        store.locked.clear()
        store.locks_new = False
        assert {first, back_up()} < stored()
        assert {back_up("--remove-versions")} == stored()


@pytest.mark.parametrize("failures", [2, pytest.param(6, marks=pytest.mark.slow)])
def test_a_backup_outlasts_an_outage_and_needs_no_tmp(tmp_path, model, monkeypatch, failures):
    with new_site(tmp_path / "old", None, names="a") as old:
        old.start()
        monkeypatch.setenv("TMPDIR", str(tmp_path / "absent"))
        model.store.failing_puts = failures
        printed = old.ctl("backup", "--to", f"s3://{model.name}")
    assert "verified" in printed and "a backup has no attachments" in printed
    assert model.store.failing_puts == 0 and any(name.endswith("/SHA256SUMS") for name in model.objects())


@pytest.mark.slow
def test_a_backup_of_a_survivor_that_is_behind_removes_no_earlier_one(tmp_path, model):
    back_up = ("backup", "--to", f"s3://{model.name}", "--keep", 1)
    with Fragile(tmp_path / "site") as site:
        site.begin().kill("c")
        site.publish_everywhere("three", 3)
        (earlier,) = site.rows(*back_up)
        site.kill("ab")
        site.wipe("ab")
        site.resume("c")

        (later,) = site.rows(*back_up)
        assert not later["shards"][0]["current"] and not later.get("removed")
        site.resume("ab")
        site.ctl("recover", "--from", earlier["folder"], "--yes")
        site.expect("one", "two", "three")
