"""A user's share of a tenant's space for attachments, over several shards."""

from concurrent.futures import ThreadPoolExecutor

from clients import Chat
from operated import tigerchat
from servers import wait_until
from stores import describe, put, transfer
from test_attachments import PNG, chat_of, ok, refusal, site_with
from test_store_owners import advice, user_in

FILE = {"size": 25 << 20, "sha256": "0" * 64}
LIMITS = '[tenants.default]\nattachment_bytes = "0.2GiB"\nattachment_user_bytes = "50MiB"\n'


def await_files(site, count):
    wait_until(f"{count} files count", lambda: site["a"].metric("attachment_bytes") == count * FILE["size"])


def test_a_users_limit_holds_over_all_shards_and_a_deletion_frees_it(tmp_path, model_store):
    with site_with(tmp_path, model_store.bucket(), tables=LIMITS, flags=["--shards=4"]) as site:
        rooms = list(site.start().rooms_by_shard().values())
        ada = user_in(site, *rooms)
        for room in rooms[:2]:
            ok(ada, "upload", room=room, **FILE)
        for room in rooms:
            assert refusal(ada, "upload", room=room, **FILE)["limit"] == str(50 << 20)
        await_files(site, 2)

        backend = chat_of(site, "backend", "--server")
        ok(backend, "room_delete", room=rooms[0])
        await_files(site, 1)
        ok(backend, "user_delete", user="ada")
        await_files(site, 0)


def test_concurrent_uploads_stay_within_the_limit_of_unused_ones(tmp_path, model_store):
    tables = '[tenants.default]\nattachment_user_unused = "50MiB"\n'
    with site_with(tmp_path, model_store.bucket(), tables=tables, flags=["--shards=4"]) as site:
        rooms = 2 * list(site.start().rooms_by_shard().values())
        chats = [user_in(site, room) for room in rooms]
        with ThreadPoolExecutor(len(rooms)) as pool:
            replies = pool.map(lambda chat, room: chat.call("upload", room=room, **FILE), chats, rooms)
        granted = sum("upload" in reply for reply in replies)
        assert granted <= 2
        await_files(site, granted)


def test_without_shares_the_limit_is_that_of_each_shard_and_status_warns(tmp_path, model_store):
    with site_with(tmp_path, model_store.bucket(), tables=LIMITS, flags=["--shards=4"]) as site:
        site.edit_all(lambda text: text.replace("upload_shares = true", ""))
        assert "set upload_shares = true" in tigerchat("check-config", "--config", site["a"].folder / "tigerchat.toml")

        rooms = list(site.start().rooms_by_shard().values())
        ada = user_in(site, *rooms)
        for room in 2 * rooms:
            ok(ada, "upload", room=room, **FILE)
        assert "attachment_bytes" in advice(site, "80 % or more")


def test_uploads_continue_while_another_shard_is_down(tmp_path, model_store):
    with site_with(tmp_path, model_store.bucket(), tables=LIMITS, flags=["--shards=2"]) as site:
        room = site.start().rooms_by_shard()[1]
        site.stop("a")
        (file,) = (site["a"].folder / "data").glob("shard-2*.tigerchat")
        file.unlink()
        site.spawn("a")
        wait_until("shard 1 serves", lambda: site.status()["leaders"].get("1"))

        ada = Chat(site["a"].socket_url())
        ok(ada, "connect", token=site["a"].mint("ada"))
        ok(ada, "room_open", room=room)
        ok(ada, "upload", room=room, **FILE)
        assert ada.call("upload", room=room, **FILE)["error"]["temporary"]


def test_a_backend_reads_an_upload_and_a_cancellation_removes_it(tmp_path, seaweed):
    bucket = seaweed.bucket()
    with site_with(tmp_path, bucket) as site:
        ada = user_in(site.start(), "r")
        backend = chat_of(site, "backend", "--server")
        grant = ok(ada, "upload", room="r", **describe(PNG))
        file = {"room": "r", "attachment": grant["attachment"]}
        url = ok(backend, "download", **file)["url"]
        assert transfer(url)[0] == 404

        assert put(grant, PNG) == 200
        assert transfer(url)[2] == PNG
        ok(ada, "upload_cancel", **file)
        wait_until("the object is gone", lambda: not bucket.attachments())
