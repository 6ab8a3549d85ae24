"""Timelines and the inbox show the server's state, and the user's unconfirmed messages."""

import pytest

from cluster import new_key, token, wait_until
from proxy import without_feature
from views import Inbox, Timeline, numbers


def totals(inbox):
    value = inbox.assert_current()
    return len(value["rooms"]), value["unread"], value["mentions"]


def test_pending_messages(cluster, proxy, client, device, room):
    timeline = Timeline(client, device, room)
    timeline.assert_current()
    client.take_offline(proxy)
    kept, cancelled = timeline.send("kept"), timeline.send("cancelled")
    timeline.expect(("kept", "pending"), ("cancelled", "pending"))
    assert timeline.cancel(cancelled)
    cluster.publish(room, "earlier")
    proxy.heal()
    assert timeline.expect(("earlier", "sent"), ("kept", "sent"))[1]["id"] == kept
    assert not timeline.cancel(kept)
    timeline.assert_current()


def test_failed_messages(cluster, client, device, room, user, bob):
    cluster.call("member_set", room=room, key=new_key(), user=user, role="reader")
    timeline = Timeline(client, device, room)
    retried, discarded = timeline.send("retried", mentions=["bob"]), timeline.send("discarded")
    failed = timeline.expect(("retried", "failed"), ("discarded", "failed"))
    assert int(failed[0]["code"]) == cluster.reply("publish", token(user), room=room, body=0)["error"]["code"]
    cluster.call("member_set", room=room, key=new_key(), user=user, role="member")
    cluster.settle()
    assert timeline.cancel(discarded)
    timeline.do("view_retry", message=retried)
    timeline.expect(("retried", "sent"))
    assert cluster.call("room_info", bearer=token("bob"), room=room, consistency="linearizable")["mentions"] == 1


def test_closing_the_last_view_unsubscribes(cluster, proxy, client, device, room):
    first, second = Timeline(client, device, room), Timeline(client, device, room)
    first.assert_current()
    first.do("view_close")
    cluster.publish(room, "later")
    second.expect(("later", "sent"))
    wait_until("the room is subscribed", lambda: len(proxy.params("subscribe")) > len(proxy.params("unsubscribe")))
    second.do("view_close")
    wait_until("the room is left", lambda: len(proxy.params("subscribe")) <= len(proxy.params("unsubscribe")))


def test_blocked_authors(cluster, proxy, client, device, room, bob):
    def marks():
        return [message["blocked"] for message in timeline.assert_current()]

    bob("before")
    cluster.publish(room, "of another user")
    timeline = Timeline(client, device, room)
    assert marks() == [False, False]
    device("block", user="bob")
    bob("after")
    assert marks() == [True, False, True]
    proxy.disconnect()
    device("unblock", user="bob")
    proxy.heal()
    assert marks() == [False, False, False]


def test_mentions_in_silenced_and_hidden_rooms(client, device, room, user, bob):
    bob("look", mentions=[user])
    inbox = Inbox(client, device)
    assert totals(inbox) == (1, 1, 1)
    client.call("inbox_set", room=room, silenced=True)
    assert totals(inbox) == (1, 0, 0)
    device("inbox_set", room=room, silenced=False, hidden=True, until_message=True)
    assert totals(inbox) == (0, 0, 0)
    bob("again")
    assert totals(inbox) == (1, 2, 1)
    timeline = Timeline(client, device, room)
    timeline.assert_current()
    timeline.do("view_read")
    inbox.wait(lambda value: numbers(value, "unread", "mentions") == {"unread": 0, "mentions": 0})
    assert totals(inbox) == (1, 0, 0)


def test_reading_on_another_device_while_offline(proxy, client, device, room, user, bob):
    bob("look", mentions=[user])
    inbox = Inbox(client, device)
    assert totals(inbox) == (1, 1, 1)
    proxy.disconnect()
    device("read", room=room)
    proxy.heal()
    assert totals(inbox) == (1, 0, 0)


@pytest.mark.parametrize("when", ["live", "offline"])
def test_views_of_a_replaced_room(cluster, proxy, client, device, room, user, when):
    cluster.publish(room, "old")
    timeline, inbox = Timeline(client, device, room), Inbox(client, device)
    timeline.assert_current()
    inbox.assert_current()
    if when == "offline":
        proxy.disconnect()
    cluster.call("room_delete", room=room)
    if when == "live":
        assert not timeline.wait(lambda value: value["status"] == "failed").get("messages")
    cluster.call("room_create", room=room, key=new_key(), members=[user])
    cluster.publish(room, "new")
    proxy.heal()
    timeline.expect(("new", "sent"))
    inbox.assert_current()


@pytest.mark.parametrize("missed", [0, 30])
def test_timeline_after_retention(cluster, proxy, client, device, room, missed):
    cluster.flood(room, ['"old"'] * 30)
    timeline = Timeline(client, device, room)
    timeline.assert_current()
    proxy.disconnect()
    cluster.flood(room, ['"missed"'] * missed)
    cluster.retain(room, 10)
    proxy.heal()
    assert len(timeline.assert_current()) < 30


def test_server_without_people(proxy, launch, device, room):
    proxy.on_frame = without_feature("people")
    driver = launch()
    driver.send("connect", edges=proxy.urls)
    assert driver.error(driver.start("publish", room=room, body="refused", mentions=["bob"]))[1] == "unsupported"
    timeline = Timeline(driver, device, room)
    timeline.send("plain")
    timeline.expect(("plain", "sent"), ("refused", "failed"))
    assert totals(Inbox(driver, device)) == (1, 0, 0)
    assert not proxy.params("blocks")
