"""Recent views show at once, and a store's content belongs to one user."""

import contextlib

import pytest

from checks import messages
from cluster import new_key, wait_until
from views import Inbox, Timeline, messages_of


def visit(app, device, room):
    for view in (Timeline(app, device, room), Inbox(app, device)):
        view.assert_current()
        view.do("view_close")


def has_private_text(folder):
    # A running client may replace a file during the search, which must then be repeated.
    with contextlib.suppress(FileNotFoundError):
        return any(b"private:" in path.read_bytes() for path in folder.rglob("*") if path.is_file())
    return True


def assert_nothing_shows(app, device, room):
    # The answer also means that the store is loaded.
    assert not app.failed()
    for view in (Timeline(app, device, room), Inbox(app, device)):
        value = view.do("view_get")
        assert value["status"] == "loading" and not messages_of(value) and not value.get("rooms")


@pytest.fixture
def used_app(cluster, proxy, start_app, device, room):
    """It is offline, with recent views, a failed message and a pending one."""
    cluster.publish(room, "private: read")
    app = start_app()
    visit(app, device, room)
    Timeline(app, device, "no-such-room").send("private: failed")
    wait_until("the message has failed", app.failed)
    app.take_offline(proxy)
    Timeline(app, device, room).send("private: pending")
    return app


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
def test_recent_views_show_offline_and_catch_up(cluster, proxy, start_app, device, room, restarts):
    cluster.publish(room, "draft", "mistake")
    app = start_app()
    visit(app, device, room)
    app.take_offline(proxy)
    if restarts:
        app.close()
        app = start_app()

    timeline = Timeline(app, device, room)
    inbox = Inbox(app, device)
    timeline.expect(("draft", "sent"), ("mistake", "sent"))
    inbox.wait(lambda value: [item["room"] for item in value.get("rooms") or []] == [room])
    for view in (timeline, inbox):
        view.wait(lambda value: value["status"] == "ready" and value.get("cached"))

    cluster.call("edit", room=room, key=new_key(), seq="2", body="final")
    cluster.call("erase", room=room, key=new_key(), seq="3")
    proxy.heal()
    assert [message["body"] for message in timeline.assert_current()] == ["final", None]
    inbox.assert_current()


def test_lost_access_drops_the_recent_copy(proxy, start_app, cluster, device, room, set_role):
    cluster.publish(room, "private")
    app = start_app()
    visit(app, device, room)
    app.close()
    set_role("banned")

    app = start_app()
    assert not messages_of(Timeline(app, device, room).wait(lambda value: value["status"] == "failed"))
    app.close()

    proxy.disconnect()
    app = start_app()
    assert not app.failed()
    assert not messages_of(Timeline(app, device, room).do("view_get"))


def test_an_own_erasure_leaves_no_text_in_the_store(start_app, device, room, tmp_path):
    app = start_app()
    timeline = Timeline(app, device, room)
    timeline.send("private: mistake")
    timeline.expect(("private: mistake", "sent"))
    (message,) = timeline.assert_current()

    app.result(app.change("erase", room, message["seq"]))
    wait_until("the text has left the store", lambda: not has_private_text(tmp_path))


def test_copies_catch_up_without_a_view(cluster, proxy, driver_command, start_app, device, room, user, tmp_path):
    if driver_command[0] == "node":
        pytest.skip("TypeScript waits for an hour, so its own tests check this with another clock")

    lost = f"{room}.lost"
    cluster.call("room_create", room=lost, key=new_key(), members=[user])
    cluster.publish(lost, "private: lost")
    cluster.publish(room, "kept", "private: erased")
    app = start_app()
    visit(app, device, room)
    visit(app, device, lost)
    app.close()
    assert has_private_text(tmp_path)

    cluster.call("erase", room=room, key=new_key(), seq="3")
    cluster.call("member_set", room=lost, key=new_key(), user=user, role="banned")
    cluster.settle()
    app = start_app()
    wait_until("the text has left the store", lambda: not has_private_text(tmp_path))

    app.take_offline(proxy)
    Timeline(app, device, room).expect(("kept", "sent"), (None, "sent"))
    Inbox(app, device).wait(lambda value: [item["room"] for item in value.get("rooms") or []] == [room])


@pytest.mark.parametrize("names_user", [True, False], ids=["named", "unnamed"])
def test_another_user_leaves_the_store_alone(cluster, proxy, start_app, device, room, bob, used_app, names_user):
    used_app.close()
    other = start_app("bob", names_user)
    if names_user:
        assert_nothing_shows(other, device, room)
    proxy.heal()
    other.result(*other.publish(room, ["of bob"]))
    assert [body for _, body in messages(cluster, room, "bob")] == ["of bob"]
    assert not other.failed()
    other.do("logout")
    other.close()

    app = start_app()
    Timeline(app, device, room).expect(("private: read", "sent"), ("of bob", "sent"), ("private: pending", "sent"))
    assert [entry["body"] for entry in app.failed()] == ["private: failed"]


def test_the_first_login_claims_what_was_written_before(cluster, proxy, start_app, device, room, user, bob):
    slow = f"{room}.slow"
    cluster.call("room_create", room=slow, key=new_key(), members=[user, "bob"], slow_mode=3600)
    proxy.disconnect()
    app = start_app(user, False)
    timeline = Timeline(app, device, slow)
    for body in ("first", "delayed", "behind it"):
        timeline.send(body)

    proxy.heal()
    timeline.expect(("first", "sent"), ("delayed", "pending"), ("behind it", "pending"))
    app.close()

    cluster.call("room_update", room=slow, key=new_key(), slow_mode=0)
    other = start_app("bob")
    other.result(*other.publish(slow, ["of bob"]))
    assert [body for _, body in messages(cluster, slow, "bob")] == ["of bob"]


def test_a_first_token_of_another_user_sends_nothing(proxy, start_app, device, room, bob):
    proxy.disconnect()
    app = start_app(token_user="bob")
    Timeline(app, device, room).send("of ada")
    proxy.heal()
    app.expect("state", state="closed")
    assert not proxy.params("publish")


def test_signing_out_clears_the_store(start_app, device, room, used_app, tmp_path):
    used_app.do("logout")
    used_app.close()
    assert not has_private_text(tmp_path)
    assert_nothing_shows(start_app(), device, room)
