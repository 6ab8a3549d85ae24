"""The outbox stores each message once and in order."""

import time

import pytest

from checks import assert_received, assert_stored, messages
from cluster import new_key, token, wait_until
from proxy import refusal


def test_bodies_and_rooms(cluster, client, room, user):
    other = f"{room}.other"
    client.call("room_open", room=other)
    client.subscribe(room)
    bodies = [{"text": 'é 🐯 <b>"\\\n\u2028'}, "", 0, None, False, [1.5, {"a": {}}], "x" * 16_000]
    sent, sent_to_other = {}, {}
    for body in bodies:
        sent |= client.publish(room, [body])
        sent_to_other |= client.publish(other, [body])
    assert_stored(cluster, client, room, user, sent)
    assert_stored(cluster, client, other, user, sent_to_other)
    assert_received(cluster, client, room)


def test_lost_replies(cluster, proxy, client, room, user):
    losses = {0, 10, 29}

    def lose(link, message):
        if "publish" in message and (body := link.commands[message["id"]]["publish"]["body"]) in losses:
            losses.remove(body)
            link.cut()
            return True

    proxy.on_frame = lose
    client.subscribe(room)
    assert_stored(cluster, client, room, user, client.publish(room, range(30)))
    assert_received(cluster, client, room)
    assert not losses


def test_outcome_unknown(cluster, proxy, client, room, user):
    hidden = []

    def hide_the_result(link, message):
        if "publish" in message and int(message["publish"]["seq"]) == 4 and len(hidden) < 2:
            hidden.append(message)
            link.send(refusal(message["id"], 12002, "outcome_unknown", retry_after_ms=20))
            return True

    proxy.on_frame = hide_the_result
    assert_stored(cluster, client, room, user, client.publish(room, range(6)))
    assert len(hidden) == 2


def test_order_in_slow_mode(cluster, client, room, user):
    cluster.call("room_update", room=room, slow_mode=1)
    assert_stored(cluster, client, room, user, client.publish(room, range(3)))


def test_order_across_a_rate_limit(cluster, proxy, client, room, user):
    """A token bucket can refuse one command and admit the next."""
    attempts = []

    def refuse_once(link, message):
        if message.get("publish", {}).get("body") == 10:
            attempts.append(time.monotonic())
            if len(attempts) == 1:
                link.send(refusal(message["id"], 11013, "rate_limited", retry_after_ms=400))
                return True

    proxy.on_command = refuse_once
    assert_stored(cluster, client, room, user, client.publish(room, range(30)))
    assert attempts[1] - attempts[0] >= 0.39


def test_refused_messages_do_not_block(cluster, client, room, user):
    sent = client.publish(room, ["before"])
    too_large, far_too_large = client.publish(room, ["x" * 20_000, "x" * 200_000])
    (nowhere,) = client.publish("no-such-room", ["lost"])
    sent |= client.publish(room, ["after"])
    assert client.error(too_large) == (11002, "body_too_large")
    assert client.error(far_too_large)[0] in (11001, 11002)
    assert client.error(nowhere) == (13001, "room_unknown")
    assert_stored(cluster, client, room, user, sent)


def test_restart_with_a_full_outbox(cluster, proxy, launch, room, user, tmp_path):
    def run(bodies):
        driver = launch()
        driver.send("connect", edges=proxy.urls, outbox=str(tmp_path / "outbox"))
        sent = driver.publish(room, bodies)
        driver.expect("queued", len(sent))
        return driver, sent

    # The first process has never seen the server's time.
    proxy.disconnect()
    run(range(100))[0].kill()
    # The second stores messages without learning of it.
    proxy.heal()
    proxy.on_frame = lambda link, message: "publish" in message and int(message["publish"]["seq"]) > 20
    second, _ = run(range(100, 200))
    wait_until("a reply is lost", lambda: len(messages(cluster, room, user)) >= 20)
    second.kill()
    proxy.heal()
    third, sent = run([200])
    third.result(*sent)
    assert [body for _, body in messages(cluster, room, user)] == list(range(201))

    third.process.stdin.close()
    third.process.wait()
    before = len(proxy.params("publish"))
    fourth, sent = run([201])
    fourth.result(*sent)
    assert [params["body"] for params in proxy.params("publish")[before:]] == [201]


def test_cancel(cluster, proxy, client, room, user):
    proxy.on_frame = lambda link, message: "publish" in message
    sent = client.publish(room, ["in doubt"])
    wait_until("its reply is lost", lambda: messages(cluster, room, user))
    client.take_offline(proxy)
    (unsent,) = client.publish(room, ["unsent"])
    client.expect("queued", 2)
    results = [client.result(client.start("cancel", target=target)) for target in (*sent, unsent)]
    assert [result["cancelled"] for result in results] == [False, True]
    assert client.error(unsent)[0] == 0
    proxy.heal()
    assert_stored(cluster, client, room, user, sent | client.publish(room, ["later"]))


def test_markers_and_mentions_survive_a_restart(cluster, proxy, launch, device, room, tmp_path):
    cluster.call("member_set", room=room, key=new_key(), user="bob")
    cluster.publish(room, "read", "read too", "unread")
    proxy.disconnect()
    first, second = launch(), launch()
    first.send("connect", edges=proxy.urls, outbox=str(tmp_path / "outbox"))
    first.start("read", room=room, seq="3")
    first.start("publish", room=room, body="look", mentions=["bob"])
    first.expect("queued")
    first.kill()
    proxy.heal()
    second.send("connect", edges=proxy.urls, outbox=str(tmp_path / "outbox"))
    wait_until("the marker has moved", lambda: device("room_info", room=room)["read"] == "3")
    wait_until("bob is mentioned", lambda: cluster.call("room_info", bearer=token("bob"), room=room).get("mentions"))
    second.result(second.start("read", room=room, seq="4"))
    assert device("room_info", room=room, consistency="linearizable")["read"] == "4"


def test_keys_use_the_time_of_the_server(cluster, proxy, launch, room):
    def set_the_clock_back(link, message):
        if session := message.get("connect"):
            session["server_time"] = str(int(session["server_time"]) - 30_000)
            link.send(message)
            return True

    proxy.on_frame = set_the_clock_back
    began, driver = time.time(), launch()
    driver.send("connect", edges=proxy.urls)
    driver.result(*driver.publish(room, ["hello"]))
    made = int(proxy.params("publish")[0]["key"].replace("-", "")[:12], 16) / 1000
    assert began - 31 <= made <= time.time() - 29


def strand(proxy, client, room, is_committed):
    """Sends three messages, and disconnects while the first one's outcome is unknown."""

    def disconnect(link, message):
        if "publish" in message:
            proxy.disconnect()
            return True

    setattr(proxy, "on_frame" if is_committed else "on_command", disconnect)
    sent = client.publish(room, ["first", "second", "third"])
    wait_until("the client is cut off", lambda: proxy.is_offline)
    return sent


@pytest.mark.parametrize("is_committed", [True, False], ids=["committed", "absent"])
@pytest.mark.parametrize("searcher", ["edge", "client"])
def test_key_behind_the_horizon(cluster, proxy, client, room, user, is_committed, searcher):
    # More than a page, so that a search has to continue.
    cluster.flood(room, ["0"] * 250)
    sent = strand(proxy, client, room, is_committed)
    key, answers = proxy.params("publish")[0]["key"], []
    cluster.forget_keys(user)

    def watch(link, message):
        if link.commands.get(message.get("id"), {}).get("publish", {}).get("key") == key:
            answers.append(message)
            if searcher == "client":
                # What an edge answers when the room has more entries than it searches.
                link.send(refusal(message["id"], 13003, "key_too_old"))
                return True

    proxy.heal(on_frame=watch)
    assert_stored(cluster, client, room, user, sent)
    assert answers[0]["publish"]["duplicate"] if is_committed else answers[0]["error"]["committed"] is False


def test_key_whose_evidence_is_removed(cluster, proxy, client, room, user):
    first, *others = strand(proxy, client, room, is_committed=True)
    cluster.flood(room, ["0"] * 100)
    retained = cluster.retain(room, 10)
    assert retained > 4
    cluster.forget_keys(user)
    proxy.heal()
    assert client.error(first)[1] in ("key_too_old", "outcome_unknown")
    for number in others:
        client.outcome(number)
    assert len({params["key"] for params in proxy.params("publish") if params["body"] == "first"}) == 1


def test_lost_reply_to_an_edit(cluster, proxy, client, room):
    seq = client.result(*client.publish(room, ["draft"]))["seq"]

    def lose_once(link, message):
        if "edit" in message and link is proxy.links[0]:
            link.cut()
            return True

    proxy.on_frame = lose_once
    edit = client.call("edit", room=room, seq=str(seq), body="final")
    assert [entry["seq"] for entry in cluster.history(room) if entry["kind"] == 3] == [str(edit["seq"])]


def test_key_of_the_caller_is_kept(client, room):
    key = new_key()
    first, second = (client.call("publish", room=room, key=key, body="once") for _ in range(2))
    assert (int(second["seq"]), second["duplicate"]) == (int(first["seq"]), True)


def replace(cluster, room):
    cluster.call("room_delete", room=room)
    cluster.call("room_open", room=room)


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
def test_queued_message_stays_out_of_a_later_room(cluster, proxy, launch, room, user, tmp_path, restarts):
    def start():
        driver = launch()
        driver.send("connect", edges=proxy.urls, outbox=str(tmp_path / "outbox"))
        return driver

    driver = start()
    driver.result(*driver.publish(room, ["first"]))
    proxy.disconnect()
    driver.publish(room, ["private"])
    driver.expect("queued", 2)
    if restarts:
        driver.kill()
        driver = start()
    replace(cluster, room)
    refusals = []
    proxy.heal(on_frame=lambda link, message: refusals.extend([message["error"]["code"]] if "error" in message else []))
    wait_until("the message is refused", lambda: 14002 in refusals)
    # Its reply shows that the client has handled the refusal.
    driver.call("whoami")
    driver.result(*driver.publish(room, ["later"]))
    assert [body for _, body in messages(cluster, room, user)] == ["later"]


def test_write_after_a_report(cluster, client, room, user):
    """The reply to a report has the epoch of `@reports`, to which no write of the reported room may be bound."""
    message = cluster.call("publish", room=room, key=new_key(), body="spam")
    report = client.call("report", room=room, seq=message["seq"])
    assert int(report["epoch"]) != int(message["epoch"])
    assert_stored(cluster, client, room, user, client.publish(room, ["after the report"]))


def test_lost_reply_to_a_deletion(cluster, proxy, client, room):
    def replace_and_lose(link, message):
        if "room_delete" in message and link is proxy.links[0]:
            cluster.call("room_open", room=room)
            link.cut()
            return True

    cluster.call("member_set", room=room, user=client.call("whoami")["user"], role="owner")
    proxy.on_frame = replace_and_lose
    deleted = client.call("room_delete", room=room)
    assert int(cluster.call("room_info", room=room, consistency="linearizable")["epoch"]) > int(deleted["epoch"])
