"""Global rooms in a cluster whose standby region is promoted."""

from test_regions import await_copy
from two_regions import MAIN, WEST, Regions

from relaying import caller, carry, merged, settings
from servers import Node


def test_rejoin_repeats_lost_erasures_and_bans_in_global_rooms(tmp_path):
    with (
        Node(tmp_path / "us", settings("us", "eu")) as peer,
        Regions(tmp_path / "eu", settings=settings("eu", "us")) as site,
    ):
        site.begin().install_west()
        site.region("add", "west")
        eu, us = caller(site["a"]), caller(peer)
        rooms = [("ours", eu, us), ("theirs", us, eu)]
        for room, home, other in rooms:
            home("room_create", room=room, regions=["eu", "us"])
            home("publish", room=room, body="secret")
            carry(home, other, room)
        await_copy(site, {1: int(eu("room_info", room="ours", consistency="linearizable")["op"])})

        site.kill(WEST)
        for room, home, _ in rooms:
            eu("publish", room=room, body="relayed")
            home("member_set", room=room, user="bob", role="member")
            carry(eu, us, room)
            home("member_set", room=room, user="bob", role="banned")
            carry(us, eu, room)
            eu("erase", room=room, seq=2)
        for room in ("new", "gone", "late"):
            eu("room_create", room=room, regions=["eu", "us"])
            seq = eu("publish", room=room, body="secret")["seq"]
            carry(eu, us, room)
            eu("erase", room=room, seq=seq)
        eu("member_set", room="new", user="bob", role="banned")
        eu("room_delete", room="gone")
        site.kill(MAIN)
        site.resume(WEST)
        site.await_mirrors()
        site.region("promote", "west", "--accept-loss")
        eu = caller(site["x"])
        # This brings back the role that the lost ban has replaced.
        carry(us, eu, "ours")
        carry(us, eu, "new")
        site.resume(MAIN)
        printed = site.region("rejoin", "main", "--out", tmp_path / "lost.jsonl", code=1)
        assert "ban bob in room ours of tenant 1: done" in printed, printed
        assert "ban bob in room theirs of tenant 1: done" in printed, printed
        assert "ban bob in room new of tenant 1: done" in printed, printed
        assert [body for _, body in merged(eu, "new")] == [None]
        assert "delete_room gone of tenant 1: NOT DONE" in printed, printed
        assert us("history", room="late")["messages"][1]["origin"]["id"] in printed, printed

        # The old files are kept until the relays have caught up.
        carry(us, eu, "late")
        site.region("rejoin", "main", "--out", tmp_path / "lost.jsonl", "--skip", "waiting")
        assert [body for _, body in merged(eu, "late")] == [None]

        for room, *_ in rooms:
            carry(us, eu, room)
            carry(eu, us, room)
            for region in (eu, us):
                assert [body for _, body in merged(region, room)] == [None, "relayed"]
                assert region("members", room=room, consistency="linearizable")["members"][0]["role"] == "banned"
