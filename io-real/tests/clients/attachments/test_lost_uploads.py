"""The files of a global room whose uploads a restore has lost. The tests carry the relays' batches."""

import pytest

from relay.relays import Region
from relaying import caller, carry
from servers import wait_until
from stores import transfer
from test_attachments import PNG, chat_of, ok, send
from test_store_owners import check

ROOM = "world"
REMOVE = ("--remove-unknown", "--yes")


def start(region, bucket):
    bucket.configure(region["a"])
    region.start()
    wait_until("the shard has its newest rules", lambda: region.rows("members")[0]["release"] >= 4)
    return caller(region["a"])


def seq_of(region, attachment):
    return next(it["seq"] for it in region.merged(ROOM) if attachment in str(it.get("body")))


@pytest.mark.parametrize("loses_room", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_lost_upload_lasts_exactly_as_long_as_its_returned_message(tmp_path, model_store, loses_room):
    bucket = model_store.bucket()
    backup = tmp_path / "backup"
    with Region(tmp_path / "us", "us", ["eu"]) as us:
        peer = start(us, bucket)
        with Region(tmp_path / "old", "eu", ["us"]) as old:
            home = start(old, bucket)
            if loses_room:
                old.ctl("backup", "--to", backup)
            home("room_create", room=ROOM, regions=["eu", "us"], members=["ada", "bob"])
            carry(home, peer)
            if not loses_room:
                old.ctl("backup", "--to", backup)

            ada = chat_of(old, "ada")
            kept, erased_there, erased_here, removed = (send(ada, ROOM)[0] for _ in range(4))
            of_bob, _ = send(chat_of(old, "bob"), ROOM)
            carry(home, peer)
            send(ada, ROOM)

        there = chat_of(us, "ada")
        of_peer, _ = send(there, ROOM)
        ok(there, "erase", room=ROOM, seq=seq_of(us, erased_there))
        ok(there, "attachment_remove", room=ROOM, seq=seq_of(us, removed), attachment=removed)

        flags = ["--restore", backup, "--old-operator", old.folder / "operator"]
        with Region(tmp_path / "eu", "eu", ["us"], size=None, flags=flags) as eu:
            home = start(eu, bucket)
            eu.ctl("attachments", "take-over", "--from", old.id, "--yes")
            early = check(eu, *REMOVE, code=1)
            assert (early["global"], early["removed"]) == (6, 0)

            carry(peer, home)
            ada = chat_of(eu, "ada")
            ok(ada, "erase", room=ROOM, seq=seq_of(eu, erased_here))
            ok(ada, "publish", room=ROOM, body=f"a quote does not keep {erased_here}")
            assert check(eu, *REMOVE)["served"] == 2
            assert bucket.attachments() == {kept, of_bob, of_peer}
            assert transfer(ok(ada, "download", room=ROOM, attachment=kept)["url"])[2] == PNG
            wait_until("their bytes count", lambda: eu["a"].metric("attachment_bytes") == 2 * len(PNG))

            ok(ada, "erase", room=ROOM, seq=seq_of(eu, kept))
            wait_until("the erased file is gone", lambda: bucket.attachments() == {of_bob, of_peer})
            eu.ok("user_delete", user="bob", erase=True)
            wait_until("the deleted user's file is gone", lambda: bucket.attachments() == {of_peer})
