"""Markers of threads, mentions, and which views suppress notifications."""

import pytest

from cluster import new_key, token, wait_until
from proxy import without_feature
from views import Inbox, Timeline, View, messages_of, numbers


def unread_replies(timeline, count):
    timeline.wait(lambda value: [int(it.get("unread_replies") or 0) for it in messages_of(value)[:1]] == [count])


def test_reading_a_thread_marks_only_that_thread(client, device, room, user, bob):
    root = bob("root")["seq"]
    bob("look", mentions=[user])
    bob("reply", parent=root)
    timeline = Timeline(client, device, room, replies=False)
    unread_replies(timeline, 1)

    thread = Timeline(client, device, room, thread=root)
    thread.assert_current()
    thread.do("view_read")
    unread_replies(timeline, 0)
    info = device("room_info", room=room, consistency="linearizable")
    assert int(info["read"]) < int(root) and info["mentions"] == 1

    replies = [bob(number, parent=root)["seq"] for number in range(3)]
    unread_replies(timeline, 3)
    device("read", room=room, thread=root, seq=replies[0])
    unread_replies(timeline, 2)


def test_a_timeline_without_replies_clears_the_room_but_no_thread(client, device, room, bob):
    bob("reply", parent=bob("root")["seq"])
    timeline = Timeline(client, device, room, replies=False)
    unread_replies(timeline, 1)

    timeline.do("view_read")
    wait_until("the room is read", lambda: device("room_info", room=room, consistency="linearizable")["unread"] == 0)
    assert timeline.assert_current()[0]["unread_replies"] == 1


@pytest.fixture
def expect_badge(device, room):
    def badge():
        info = device("room_info", room=room, consistency="linearizable")
        return info["unread"], info.get("mentions", 0)

    return lambda unread, mentions: wait_until(
        f"{unread} unread with {mentions} mentions", lambda: badge() == (unread, mentions)
    )


@pytest.mark.parametrize("hidden", [False, True])
def test_a_mention_in_a_reply_lasts_until_its_thread_is_read(client, device, room, user, bob, expect_badge, hidden):
    roots = [bob("root", mentions=[user])["seq"] for _ in range(2)]
    for root in roots:
        bob("look", parent=root, mentions=[user])
    bob("last")
    device("inbox_set", room=room, hidden=hidden)
    timeline = Timeline(client, device, room, replies=False)
    timeline.assert_current()
    timeline.do("view_read")
    expect_badge(3, 2)

    thread = Timeline(client, device, room, thread=roots[0])
    thread.assert_current()
    thread.do("view_read")
    expect_badge(2, 1)
    device("read", room=room, thread=roots[1])
    expect_badge(0, 0)


@pytest.mark.parametrize("end", ["read offline", "erased"])
def test_a_live_mention_in_a_reply_holds_the_marker(cluster, proxy, client, device, room, user, bob, expect_badge, end):
    root = bob("root")["seq"]
    timeline = Timeline(client, device, room, replies=False)
    timeline.assert_current()
    timeline.do("view_read")
    expect_badge(0, 0)

    bob("chatter", parent=root)
    mention = bob("look", parent=root, mentions=[user])["seq"]
    bob("seen")
    timeline.assert_current()
    timeline.do("view_read")
    expect_badge(2, 1)

    bob("not seen")
    timeline.assert_current()
    if end == "erased":
        cluster.call("erase", room=room, key=new_key(), seq=mention)
    else:
        client.take_offline(proxy)
        device("read", room=room, thread=root)
        proxy.heal()
    expect_badge(1, 0)


def test_a_reply_of_a_blocked_user_counts_as_in_pages(client, device, room, bob):
    root = bob("root")["seq"]
    device("block", user="bob")
    timeline = Timeline(client, device, room)
    timeline.assert_current()

    # The second reply arrives after the reads that follow the subscription's start.
    for _ in range(2):
        bob("reply", parent=root)
        timeline.assert_current()


def test_only_a_member_has_unread_replies(cluster, client, device, user):
    room = f"{user}.open"
    cluster.call("room_create", room=room, key=new_key(), kind="open")
    cluster.publish(room, "root")
    timeline = Timeline(client, device, room)
    timeline.assert_current()

    def reply():
        cluster.call("publish", room=room, key=new_key(), body="reply", parent="2")
        return timeline.assert_current()[0]["unread_replies"]

    assert [reply(), reply()] == [0, 0]
    cluster.call("member_set", room=room, key=new_key(), user=user)
    assert reply() == 1


def test_a_thread_that_was_read_elsewhere_while_offline(cluster, proxy, client, device, room, bob):
    root = bob("root")["seq"]
    reply = bob("reply", parent=root)["seq"]
    timeline = Timeline(client, device, room)
    unread_replies(timeline, 1)

    client.take_offline(proxy)
    device("read", room=room, thread=root, seq=reply)
    cluster.settle()
    proxy.heal()
    unread_replies(timeline, 0)


def test_a_thread_marks_nothing_on_an_earlier_server(proxy, start_app, device, room, bob):
    root = bob("root")["seq"]
    bob("reply", parent=root)
    proxy.on_frame = without_feature("attention")
    app = start_app()
    thread = Timeline(app, device, room, thread=root)
    thread.expect(("reply", "sent"))

    thread.do("view_read")
    app.do("read", room=room, seq="2")
    assert [int(params["seq"]) for params in proxy.params("read")] == [2]


@pytest.fixture
def expect_background(proxy):
    """Waits for the state of the room's subscription that the edge has accepted on the latest connection."""
    accepted = {}

    def on_frame(link, frame):
        for method in frame.keys() & {"subscribe", "attention"}:
            accepted[link] = bool(link.commands[frame["id"]][method].get("background"))

    proxy.on_frame = on_frame
    return lambda expected: wait_until(
        f"background is {expected}", lambda: not proxy.links[-1].is_closed and accepted.get(proxy.links[-1]) is expected
    )


def test_only_a_visible_timeline_suppresses_notifications(client, device, room, expect_background):
    View(client, device, "room", room=room).loaded()
    expect_background(True)
    timeline = Timeline(client, device, room)
    expect_background(False)

    for background in (True, False):
        timeline.do("view_background", background=background)
        expect_background(background)
    timeline.do("view_close")
    expect_background(True)


def test_a_client_in_the_background_stays_there_after_a_reconnect(proxy, client, device, room, expect_background):
    Timeline(client, device, room).loaded()
    client.do("background", background=True)
    expect_background(True)
    proxy.links[-1].cut()
    expect_background(True)

    client.do("background", background=False)
    expect_background(False)


def test_a_plain_subscription_suppresses_notifications(client, device, room, expect_background):
    Timeline(client, device, room, background=True).loaded()
    expect_background(True)
    client.subscribe(room)
    expect_background(False)


def test_a_room_that_notifies_only_of_mentions(cluster, client, device, room, user, bob):
    device("inbox_set", room=room, notify="mentions")
    inbox = Inbox(client, device)
    timeline = Timeline(client, device, room)
    timeline.loaded()

    bob("chatter")
    seq = bob("look", mentions=[user])["seq"]
    cluster.call("publish", room=room, key=new_key(), body="all", mention_room=True)
    assert [message["mentioned"] for message in timeline.assert_current()] == [False, True, True]
    value = inbox.assert_current()
    assert (value["mentions"], value["rooms"][0]["first_mention"]) == (2, int(seq))

    device("read", room=room, seq=seq)
    assert inbox.assert_current()["mentions"] == 1


def test_mentioning_the_room(cluster, client, device, room, bob, set_role):
    set_role("owner")
    timeline = Timeline(client, device, room)
    timeline.send("all", mention_room=True)
    timeline.expect(("all", "sent"))
    info = cluster.call("room_info", bearer=token("bob"), room=room, consistency="linearizable")
    assert numbers(info, "mentions") == {"mentions": 1}
