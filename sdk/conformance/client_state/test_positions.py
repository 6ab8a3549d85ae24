"""A timeline reaches any place of a room with one read."""

import contextlib

import pytest

from cluster import new_key
from proxy import event_of, without_feature
from views import Timeline, seqs


@contextlib.contextmanager
def one_read(proxy):
    def count():
        return len(proxy.params("history") + proxy.params("room_info"))

    before = count()
    yield
    assert count() - before == 1, proxy.params("history")


def fill(cluster, room, count):
    cluster.flood(room, ["0"] * count)
    cluster.settle()


def test_one_read_reaches_any_of_3000_messages(cluster, proxy, client, device, room):
    fill(cluster, room, 3000)
    device("read", room=room, seq="1500")
    cluster.settle()

    with one_read(proxy):
        timeline = Timeline(client, device, room, at="100")
        value = timeline.loaded()
    assert 100 in seqs(value) and value["has_older"] and value["has_newer"]

    for at, seq in [("end", 3001), ("unread", 1501), ("100", 100)]:
        with one_read(proxy):
            timeline.do("view_jump", at=at)
            timeline.wait(lambda value, seq=seq: seq in seqs(value))


def test_a_user_who_sends_from_an_old_page_sees_the_message(cluster, client, device, room):
    fill(cluster, room, 30)
    timeline = Timeline(client, device, room, at="5", page_size=4)
    assert timeline.loaded()["has_newer"]

    sent = timeline.send("mine")
    value = timeline.wait(lambda value: not value.get("has_newer") and seqs(value)[-2:] == [31, 32])
    assert value["messages"][-1]["id"] == sent


@pytest.fixture(params=["current server", "earlier server"])
def any_client(request, proxy, launch):
    if request.param == "earlier server":
        proxy.on_frame = without_feature("attention")
    driver = launch()
    driver.send("connect", edges=proxy.urls)
    return driver


def test_opening_at_the_first_unread_message(cluster, any_client, device, room):
    fill(cluster, room, 30)
    device("read", room=room, seq="10")
    cluster.settle()

    value = Timeline(any_client, device, room, at="unread", page_size=6).loaded()
    assert int(value["first_unread"]) == 11
    assert 11 in seqs(value) and value["has_newer"]


def test_a_timeline_without_replies(cluster, any_client, device, room, bob):
    root = bob("root")["seq"]
    for number in range(5):
        bob(number, parent=root)
    timeline = Timeline(any_client, device, room, replies=False, page_size=3)
    timeline.expect(("root", "sent"))

    bob("live reply", parent=root)
    bob("next")
    assert int(timeline.expect(("root", "sent"), ("next", "sent"))[0]["replies"]) == 6


def test_opening_a_thread_at_a_reply(cluster, client, device, room, bob):
    root = bob("root")["seq"]
    replies = [bob(number, parent=root)["seq"] for number in range(9)]
    cluster.settle()

    value = Timeline(client, device, room, thread=root, at=replies[3], page_size=3).loaded()
    assert int(replies[3]) in seqs(value) and value["has_older"] and value["has_newer"]


def test_a_position_outside_the_room_opens_the_nearest_page(cluster, client, device, room):
    fill(cluster, room, 40)
    first = cluster.retain(room, 10)
    assert seqs(Timeline(client, device, room, at="2", page_size=3).loaded())[0] == first
    assert seqs(Timeline(client, device, room, at="999", page_size=3).loaded())[-1] == 41


def test_a_long_gap_costs_one_page(cluster, proxy, client, device, room):
    timeline = Timeline(client, device, room)
    timeline.loaded()
    client.take_offline(proxy)
    fill(cluster, room, 600)

    frames = []
    proxy.heal(on_frame=lambda link, frame: frames.append(frame))
    value = timeline.wait(lambda value: seqs(value)[-1:] == [601])
    assert seqs(value) == list(range(552, 602)) and value["has_older"]

    cluster.call("publish", room=room, key=new_key(), body="live")
    timeline.wait(lambda value: seqs(value)[-1:] == [602])
    assert [event["seq"] for event in map(event_of, frames) if event] == ["602"]
    assert sum(len(frame["history"]["messages"]) for frame in frames if "history" in frame) <= 52
