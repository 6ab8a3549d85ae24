"""A restored copy of a global room withholds its text until it has the erasures of its peers."""

import pytest
from test_guarantees import announce, cluster, create, heal

from clients import Chat
from relaying import carry
from servers import wait_until

pytestmark = pytest.mark.slow

eu_cluster, us_cluster = map(cluster, ["eu", "us"])


def is_withheld(region, method, **fields):
    def outcome():
        chat = Chat(region["a"].socket_url())
        with chat.socket:
            if "error" in chat.call("connect", token=region.token):
                return None
            error = chat.call(method, **fields).get("error", {"name": "none", "temporary": False})
        return (error["name"] == "peers_awaited" or not error["temporary"]) and error["name"]

    return wait_until(f"{method} is answered", outcome) == "peers_awaited"


def changes(region, cursor=None):
    """All items as text, and the cursor after them."""
    page, items = {"more": True, "cursor": cursor}, []
    while page["more"] or page.get("partial"):
        page = region.relay("changes", after=page["cursor"])
        items += page["items"]
    return str(items), page["cursor"]


def test_no_read_shows_erased_text_before_or_after_the_peer_is_compared(eu, us, tmp_path):
    create(eu, "world", title="the title")
    eu.write("world", "the rest")
    seq = eu.user("bob")("publish", room="world", body="the secret")["seq"]
    heal("world", eu, us)
    with us.restored(tmp_path) as copy:
        eu.relay("erase", room="world", seq=seq)
        copy.relay("room_open", room="local")
        copy.write("local", "the local one")
        copy.write("world", "the new one")

        for fields in ({}, {"order": "merged", "current": True}, {"thread": seq}):
            assert is_withheld(copy, "history", room="world", **fields)
        assert is_withheld(copy, "subscribe", room="world")
        assert is_withheld(copy, "user_export", user="bob")
        assert not is_withheld(copy, "history", room="local")
        listed = str([copy.user("bob")("rooms"), copy.info("world")])
        assert "world" in listed and "the title" not in listed and "the new one" not in listed
        items, cursor = changes(copy)
        assert "the local one" in items and "world" not in items
        wait_until("status names the peer", lambda: "the erasures of region eu" in copy.ctl("status"))

        carry(eu.relay, copy.relay, "world")
        assert copy.bodies("world") == ["the rest", None, "the new one"]
        assert copy.info("world")["title"] == "the title"
        items, _ = changes(copy, cursor)
        assert [items.count(text) for text in ("the rest", "the secret", "the local one")] == [1, 0, 0]


def test_two_restored_regions_catch_up_or_detach_room_by_room(eu, us, tmp_path):
    for room in ("idle", "drill"):
        create(eu, room)
        eu.write(room, "one", "two")
        heal(room, eu, us)
    with eu.restored(tmp_path / "eu") as home, us.restored(tmp_path / "us") as peer:
        heal("idle", home, peer)
        assert home.bodies("idle") == peer.bodies("idle") == ["one", "two"]

        assert is_withheld(home, "history", room="drill")
        assert "two" in home.ctl("tail", "drill", "--no-follow", "--json")
        home.relay("erase", room="drill", seq=2)
        home.relay("room_update", room="drill", detach="us")
        assert home.bodies("drill") == [None, "two"]


def test_the_wait_includes_an_erasure_that_left_no_entry_at_the_peer(eu, us, tmp_path):
    create(eu, "short")
    heal("short", eu, us)
    us.retain("short", 1)
    seq, _ = eu.write("short", "secret", "last")
    heal("short", eu, us)
    with eu.restored(tmp_path) as copy:
        eu.relay("erase", room="short", seq=seq)
        assert carry(eu.relay, us.relay, "short") == 0
        carry(us.relay, copy.relay, "short")
        assert copy.bodies("short") == [None, "last"]


def test_a_restored_copy_that_learns_of_its_detachment_still_withholds_erased_text(eu, us, tmp_path):
    create(eu, "parted")
    [seq] = eu.write("parted", "secret")
    heal("parted", eu, us)
    with us.restored(tmp_path) as copy:
        eu.relay("erase", room="parted", seq=seq)
        heal("parted", eu, us)
        eu.relay("room_update", room="parted", detach="us")

        announce(eu, copy, "parted")
        assert copy.info("parted")["detached"]
        assert is_withheld(copy, "history", room="parted")
        wait_until("status gives the cause", lambda: "this region was detached" in copy.ctl("status"))

        copy.relay("room_delete", room="parted")
        wait_until("the advice has ended", lambda: "this region was detached" not in copy.ctl("status"))
