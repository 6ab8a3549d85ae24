"""Timelines ask for no presence and for totals of reactions, and still show the server's state."""

import pytest

from cluster import new_key, token, wait_until
from proxy import client_frame, event_of, forward, refusal
from views import Timeline

REACTION = 4
# The room's entries are its creation, three messages and two members.
FIRST, LAST = 2, 4


@pytest.fixture
def react(cluster, room):
    cluster.publish(room, "a", "b", "c")
    for name in ("bob", "cy"):
        cluster.call("member_set", room=room, key=new_key(), user=name)
    cluster.settle()

    return lambda user, emoji="👍", seq=LAST, **more: cluster.call(
        "react", bearer=token(user), room=room, key=new_key(), seq=seq, emoji=emoji, **more
    )


@pytest.fixture
def timeline(client, device, room, react):
    """It has been scrolled back by two pages."""
    timeline = Timeline(client, device, room, page_size=1)
    timeline.assert_current()
    return timeline


def without_summaries(link, message):
    return "summary" in message.get("push", {})


def as_earlier_server(link, message):
    """A hook for commands."""
    if not (params := message.get("subscribe")):
        return False

    if params.get("presence") == "none":
        link.send(refusal(message["id"], 10001, "malformed", member="presence"))
    else:
        known = {name: value for name, value in params.items() if name not in ("reactions", "counted")}
        link.server.sendall(client_frame(message | {"subscribe": known}))
    return True


def test_totals_replace_the_reactions_of_others(proxy, timeline, react, user):
    frames = []
    proxy.on_frame = lambda link, message: frames.append(message)
    for name in ("bob", user, "cy"):
        react(name)
    react("bob", "🐯")
    assert timeline.assert_current()[-1]["reactions"] == [("🐯", 1, False), ("👍", 3, True)]

    react(user, remove=True)
    react("bob", "🐯", remove=True)
    assert timeline.assert_current()[-1]["reactions"] == [("👍", 2, False)]

    assert {event["author"] for event in map(event_of, frames) if event and event["kind"] == REACTION} == {user}
    assert [(params["presence"], params["reactions"]) for params in proxy.params("subscribe")] == [("none", "counts")]
    assert not any("history" in frame for frame in frames)


@pytest.mark.parametrize("cause", ["reconnect", "earlier server", "plain subscription"])
def test_totals_that_are_due_survive_a_new_subscription(cluster, proxy, client, room, timeline, react, cause):
    proxy.on_frame = without_summaries
    react("bob", seq=FIRST)
    react("bob")
    cluster.publish(room, "d")
    timeline.expect(*((body, "sent") for body in "abcd"))

    if cause == "plain subscription":
        client.subscribe(room, last=1)
    else:
        proxy.disconnect()
        proxy.heal(on_command=as_earlier_server if cause == "earlier server" else forward)
    timeline.wait(lambda value: [len(it.get("reactions") or []) for it in value["messages"]] == [1, 0, 1, 0])

    entry = react("cy")
    timeline.assert_current()
    if cause == "plain subscription":
        client.wait_for_entry(room, entry["seq"])


def test_a_summary_moves_the_position_and_the_floor(proxy, timeline, react):
    entry = react("bob")
    timeline.assert_current()

    proxy.links[-1].cut()
    wait_until("the client resumes", lambda: len(proxy.params("subscribe")) > 1)
    assert proxy.params("subscribe")[-1]["since"]["seq"] == entry["seq"]
    assert int(proxy.params("connect")[-1]["floors"]["1"]) >= int(entry["op"])


def fill_list(cluster, room, react):
    """Gives the last message 32 emoji, each from two users."""
    for number in range(8):
        cluster.call("member_set", room=room, key=new_key(), user=f"fan{number}")
        for emoji in range(8):
            react(f"fan{number}", f"e{number // 2}{emoji}")


@pytest.mark.parametrize("is_live", [False, True])
def test_an_own_reaction_enters_a_full_list(cluster, room, client, device, react, user, is_live):
    if is_live:
        timeline = Timeline(client, device, room)
        timeline.assert_current()
    fill_list(cluster, room, react)
    react(user)
    if not is_live:
        timeline = Timeline(client, device, room)
    assert not any(own for _, _, own in timeline.assert_current()[-1]["reactions"])

    react("bob")
    react("cy")
    assert ("👍", 3, True) in timeline.assert_current()[-1]["reactions"]


def test_a_full_list_that_hides_no_own_reaction_changes_without_a_read(cluster, proxy, room, timeline, react, user):
    react(user, "e00")
    fill_list(cluster, room, react)
    timeline.assert_current()

    reads = len(proxy.params("history"))
    for name in ("bob", "cy", "fan0"):
        react(name)
    assert {("👍", 3, False), ("e00", 3, True)} <= set(timeline.assert_current()[-1]["reactions"])
    assert len(proxy.params("history")) == reads
