"""Attachments whose rooms move to another shard or region, or are in two regions."""

from operate.regions.two_regions import WEST, Regions
from relay.relays import Region, Relay, init
from servers import PATIENCE, wait_until
from stores import describe, put, transfer
from test_attachments import PNG, chat_of, ok, refusal, send, site_with

# The first two are in the lower half of the buckets.
ROOMS = ["one", "two", "three", "lobby2"]


def read(chat, room, attachment, **members):
    return transfer(ok(chat, "download", room=room, attachment=attachment, **members)["url"])[2]


def test_a_split_keeps_every_object_and_each_shard_removes_its_own(tmp_path, seaweed):
    bucket = seaweed.bucket()
    with site_with(tmp_path, bucket, 'url_lifetime = "10s"\nkeep_unused = "40s"', names="abc") as site:
        ada = chat_of(site.start(), "ada")
        for room in ROOMS:
            ok(ada, "room_open", room=room)
        sent = {room: send(ada, room) for room in ROOMS}
        waiting = {room: ok(ada, "upload", room=room, **describe(PNG)) for room in ROOMS}
        assert all(put(grant, PNG) == 200 for grant in waiting.values())
        objects = bucket.attachments()

        site.ctl("tenant", "split", "default", "--shard", 1, "--timeout", f"{PATIENCE}s")
        for room, grant in waiting.items():
            ok(ada, "publish", room=room, body=1, attachments=[grant["attachment"]])
        # Each shard drops its copies of the other's uploads when they are due.
        wait_until("each counts once", lambda: site["a"].metric("attachment_bytes") == 8 * len(PNG))
        assert all(read(ada, room, sent[room][0]) == PNG for room in ROOMS)
        assert bucket.attachments() == objects
        for room in ROOMS:
            ok(ada, "erase", room=room, seq=sent[room][1])
        wait_until(
            "the erased ones are gone", lambda: bucket.attachments() == {it["attachment"] for it in waiting.values()}
        )
        wait_until("only the others count", lambda: site["a"].metric("attachment_bytes") == 4 * len(PNG))


def test_a_standby_region_serves_files_and_removes_them_once_it_is_active(tmp_path, seaweed):
    bucket = seaweed.bucket()
    with Regions(tmp_path) as site:
        site.begin().install_west()
        site.region("add", "west")
        for node in site.nodes.values():
            bucket.configure(node)
        site.edit_all(lambda text: text)
        ada = chat_of(site, "ada", node=WEST[0])
        attachment, seq = send(ada, "room")
        assert read(ada, "room", attachment, consistency="linearizable") == PNG
        site.region("switch", "west")
        site.kill("abc")
        ok(chat_of(site, "ada", node=WEST[0]), "erase", room="room", seq=seq)
        wait_until("the object is gone", lambda: not bucket.objects())


def test_a_global_room_serves_a_file_in_both_regions_until_either_erases_it(tmp_path, seaweed):
    bucket = seaweed.bucket()
    with Region(tmp_path / "eu", "eu", ["us"]) as eu:
        eu.start()
        with Region(tmp_path / "us", "us", ["eu"]) as us:
            for region in (eu, us.start()):
                bucket.configure(region["a"])
            with Relay(init(tmp_path / "relay", eu, [eu, us], "--both-directions")):
                for room in ("world", "other"):
                    eu.ok("room_create", room=room, regions=["eu", "us"], members=["ada"], idempotency_key=room)
                    us.await_room(room)
                there, (attachment, _) = chat_of(us, "ada"), send(chat_of(eu, "ada"), "world")
                (copy,) = wait_until("us has it", lambda: [it for it in us.merged("world") if it["kind"] == 1])
                assert read(there, "world", attachment, seq=copy["seq"]) == PNG

                quote = ok(there, "publish", room="other", body=copy["body"])["seq"]
                assert refusal(there, "download", room="other", attachment=attachment, seq=quote)["code"] == 13024
                ok(there, "erase", room="world", seq=copy["seq"])
                assert refusal(there, "download", room="world", attachment=attachment, seq=copy["seq"])["code"] == 13024
                wait_until("the object is gone", lambda: not bucket.objects())
