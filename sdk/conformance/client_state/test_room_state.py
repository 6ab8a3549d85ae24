"""Views of a room's settings and members, and what blocks and erasures take out of the views."""

import pytest

from cluster import new_key, token
from views import Inbox, Timeline, View, messages_of


def test_settings_are_live(cluster, client, device, room, set_role):
    view = View(client, device, "room", room=room)
    inbox = Inbox(client, device)
    assert view.loaded()["info"]["role"] == "member"

    meta = {"icon": "🐯"}
    cluster.call("room_update", room=room, key=new_key(), title="Team", meta=meta)
    set_role("moderator")
    view.wait(
        lambda value: [value["info"].get(name) for name in ("title", "meta", "role")] == ["Team", meta, "moderator"]
    )
    assert inbox.assert_current()["rooms"][0]["meta"] == meta

    set_role("banned")
    view.wait(lambda value: value["status"] == "failed")


def test_members_are_paged_and_live(cluster, client, device, room, user, bob):
    def names(value):
        return [member["user"] for member in value.get("members") or []]

    cluster.settle()
    view = View(client, device, "members", room=room, page_size=1)
    value = view.loaded()
    assert (names(value), int(value["count"]), value["has_more"]) == ([user], 2, True)
    view.do("view_load", side="more")
    view.wait(lambda value: names(value) == [user, "bob"])

    cluster.call("member_remove", room=room, key=new_key(), user="bob")
    view.wait(lambda value: names(value) == [user] and int(value["count"]) == 1)


def test_notices_are_paged_and_live(cluster, client, device, room, bob):
    bob("first")
    cluster.call("room_update", room=room, key=new_key(), title="Team")
    bob("second")
    cluster.settle()
    timeline = Timeline(client, device, room, notices=True, page_size=1)
    timeline.loaded()
    timeline.load_newest()

    cluster.call("member_set", room=room, key=new_key(), user="cy")
    expected = ["room", "member", "first", "room", "second", "member"]
    value = timeline.wait(lambda value: [it.get("notice") or it["body"] for it in messages_of(value)] == expected)
    assert value["messages"][-1]["body"]["user"] == "cy"


@pytest.mark.parametrize("verify", [True, False], ids=["entries", "summaries"])
def test_reactions_of_a_blocked_user_are_left_out(cluster, proxy, launch, device, room, bob, verify):
    def react(emoji, **caller):
        cluster.call("react", room=room, key=new_key(), seq=seq, emoji=emoji, **caller)

    seq = device("publish", room=room, key=new_key(), body="mine")["seq"]
    react("before", bearer=token("bob"))
    driver = launch()
    driver.send("connect", edges=proxy.urls, verify=verify)
    timeline = Timeline(driver, device, room)
    assert timeline.assert_current()[0]["reactions"] == [("before", 1, False)]

    device("block", user="bob")
    assert timeline.assert_current()[0]["reactions"] == []
    react("after", bearer=token("bob"))
    react("👍")
    assert timeline.assert_current()[0]["reactions"] == [("👍", 1, False)]

    device("unblock", user="bob")
    assert len(timeline.assert_current()[0]["reactions"]) == 3


@pytest.mark.parametrize("replies", [True, False], ids=["listed", "left out"])
def test_an_erased_reply_does_not_count(cluster, client, device, room, bob, replies):
    root = bob("root")["seq"]
    reply = bob("reply", parent=root)["seq"]
    timeline = Timeline(client, device, room, replies=replies)
    inbox = Inbox(client, device)
    assert timeline.assert_current()[0]["replies"] == 1

    cluster.call("erase", room=room, key=new_key(), seq=reply)
    assert timeline.assert_current()[0]["replies"] == 0
    assert inbox.assert_current()["rooms"][0]["last"] == (int(root), "root")

    bob("another", parent=root)
    assert timeline.assert_current()[0]["replies"] == 1
