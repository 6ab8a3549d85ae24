"""What a user wrote is committed, or shows as pending or failed until they retry or cancel."""

import pytest

from checks import messages
from cluster import token, wait_until
from proxy import event_of
from views import Timeline, message_essence, messages_of

ERASURE = 2


def changes(message):
    return [(change["method"], change["status"]) for change in message.get("changes") or []]


def test_a_message_that_is_refused_without_a_view_stays(cluster, proxy, client, device, room, user, set_role):
    client.take_offline(proxy)
    timeline = Timeline(client, device, room)
    timeline.send("refused")
    timeline.do("view_close")
    set_role("reader")
    proxy.heal()

    (entry,) = wait_until("the message has failed", client.failed)
    assert (entry["room"], entry["body"]) == (room, "refused")
    timelines = [Timeline(client, device, room) for _ in range(2)]
    for timeline in timelines:
        timeline.expect(("refused", "failed"))

    set_role("member")
    client.do("failed_retry", entry=entry["id"])
    for timeline in timelines:
        timeline.expect(("refused", "sent"))
    assert not client.failed()
    assert len(messages(cluster, room, user)) == 1


def test_a_failed_message_survives_restarts_unsent_until_it_is_cancelled(proxy, start_app, device, room):
    paste = "x" * 17_000
    first = start_app()
    Timeline(first, device, room).send(paste)
    wait_until("the message has failed", first.failed)
    # A client may list a failure before its store has it. After a kill at that moment, the message is still pending.
    first.close()
    attempts = len(proxy.params("publish"))

    proxy.disconnect()
    second = start_app()
    timeline = Timeline(second, device, room)
    assert int(timeline.expect((paste, "failed"))[0]["code"]) == 11002
    proxy.heal()
    timeline.send("later")
    timeline.expect(("later", "sent"), (paste, "failed"))
    assert [params["body"] for params in proxy.params("publish")[attempts:]] == ["later"]

    second.do("failed_cancel", entry=second.failed()[0]["id"])
    timeline.expect(("later", "sent"))
    second.kill()
    assert not start_app().failed()


def test_a_timeline_without_access_shows_its_failed_message(client, device, room, set_role):
    set_role("banned")
    timeline = Timeline(client, device, room)
    timeline.wait(lambda value: value["status"] == "failed")
    timeline.send("refused")
    timeline.expect(("refused", "failed"))


@pytest.mark.parametrize("when", ["live", "offline"])
def test_a_new_token_keeps_the_outbox_and_the_views(proxy, client, device, room, user, when):
    timeline = Timeline(client, device, room)
    timeline.loaded()
    if when == "offline":
        client.take_offline(proxy)
    sent = timeline.send("kept")

    renewed = token(user)
    client.do("set_token", token=renewed)
    proxy.heal()
    assert timeline.expect(("kept", "sent"))[0]["id"] == sent
    wait_until(
        "it is used", lambda: renewed in [it["token"] for it in proxy.params("connect") + proxy.params("refresh")]
    )


@pytest.mark.parametrize("outcome", ["committed", "refused"])
def test_pending_changes_show_at_once(proxy, start_app, device, room, set_role, outcome):
    app = start_app()
    seq = app.result(*app.publish(room, ["draft"]))["seq"]
    timeline = Timeline(app, device, room)
    timeline.loaded()
    app.take_offline(proxy)
    app.change("edit", room, seq, body="final")
    app.change("react", room, seq, emoji="👍")

    def wait_for(status):
        expected = [("edit", status), ("react", status)] if status else []
        value = timeline.wait(lambda value: list(map(changes, messages_of(value))) == [expected])
        message = message_essence(value["messages"][0])
        return message["body"], message["reactions"]

    changed = ("final", [("👍", 1, True)])
    assert wait_for("pending") == changed
    app.close()
    timeline = Timeline(start_app(), device, room)
    assert wait_for("pending") == changed

    if outcome == "refused":
        set_role("reader")
    proxy.heal()
    if outcome == "refused":
        assert wait_for("failed") == ("draft", [])
    else:
        wait_for(None)
        message = timeline.assert_current()[0]
        assert (message["body"], message["reactions"]) == changed


def test_an_acknowledged_erasure_shows_before_its_entry(proxy, client, device, room):
    timeline = Timeline(client, device, room)
    timeline.loaded()
    timeline.send("draft")
    (message,) = timeline.expect(("draft", "sent"))

    proxy.on_frame = lambda link, frame: (event_of(frame) or {}).get("kind") == ERASURE
    client.result(client.change("erase", room, message["seq"]))
    assert timeline.expect((None, "sent"))[0]["erased"]
