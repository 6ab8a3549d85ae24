"""Two federated Synapses. A matrix-nio user on the second chats with an SDK user through the first, while all is killed."""

import asyncio
import contextlib
import json
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from nio import AsyncClient, RoomRedactResponse, RoomSendResponse

from bridges import Bridged
from clients import Chat
from homeservers import Synapse, certificate
from servers import PATIENCE, wait_until

SDK = Path(__file__).parents[4] / "sdk/js"


async def write_with_nio(user, room, is_running):
    """Returns the texts that must remain."""
    client, written, count = AsyncClient(user.url), [], 0
    client.restore_login(user.id, "TEST", user.token)

    async def send(content):
        response = await client.room_send(room, "m.room.message", content)
        assert isinstance(response, RoomSendResponse), response
        return response.event_id

    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(client.close)
        while is_running():
            content = {"msgtype": "m.text", "body": f"bob {count}"}
            event = await send(content)
            await asyncio.sleep(0.3)
            if count % 3 == 1:
                content["body"] += " edited"
                relation = {"rel_type": "m.replace", "event_id": event}
                await send(content | {"m.new_content": content, "m.relates_to": relation})
            if count % 4 == 1:
                assert isinstance(await client.room_redact(room, event), RoomRedactResponse)
            else:
                written.append(content["body"])
            count += 1
    return written


def shown(user, room):
    """The messages as a Matrix client shows them, and the edits of ghosts whose originals are gone."""
    texts, leftovers = {}, []
    for event in user.events(room):
        content = event["content"]
        if content.get("msgtype") != "m.text":
            continue
        original = content.get("m.relates_to", {}).get("event_id")
        if original in texts or not original:
            texts[original or event["event_id"]] = content.get("m.new_content", content)["body"]
        elif event["sender"].startswith("@_tc_"):
            leftovers.append(content["body"])
    return [*texts.values(), *leftovers]


def test_both_sides_agree_after_each_party_was_killed(tmp_path):
    subprocess.run("npm ci --ignore-scripts --silent && npm run --silent build", shell=True, cwd=SDK, check=True)
    tls = certificate(tmp_path)
    first, second = Synapse(tmp_path / "first", tls), Synapse(tmp_path / "second", tls, offset=107)
    for server in (first, second):
        server.settings["federation_domain_whitelist"] = [first.name, second.name]
    with Bridged(tmp_path, first, names="abc") as site, second.spawn(), ThreadPoolExecutor() as pool:
        site.begin()
        second.wait()
        bob = second.user("bob")
        site.ok("room_create", "ada", room="team", members=[bob.id])
        there = site.bridge.link("team")
        wait_until("he can join", lambda: bob.request("POST", ["join", f"#tc_team:{first.name}"], {})[0] == 200)

        script = Path(__file__).with_name("sdk_user.js")
        ada = site.enter_context(
            subprocess.Popen(["node", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        )
        site.callback(ada.kill)
        urls = [node.socket_url() for node in site.nodes.values()]
        print(json.dumps({"urls": urls, "token": site["a"].mint("ada"), "room": "team"}), file=ada.stdin, flush=True)
        deadline = time.monotonic() + 10 * PATIENCE
        bobs = pool.submit(
            asyncio.run, write_with_nio(bob, there, lambda: not ada.stdin.closed and time.monotonic() < deadline)
        )
        try:
            kill_each_party(site)
        finally:
            adas = json.loads(ada.communicate(timeout=PATIENCE)[0])
        expected = {"ada": adas, "bob": bobs.result(PATIENCE)}
        site.backend = Chat(site["a"].socket_url(), site.token)

        def by_author(texts):
            return {name: [it for it in texts if it.startswith((name, f"* {name}"))] for name in expected}

        def sides():
            here = [it["body"]["text"] for it in site.entries("team", current=True) if not it.get("erased")]
            return [by_author(here), by_author(shown(bob, there))]

        assert read_until_settled(sides, [expected, expected]) == [expected, expected]
        assert min(map(len, expected.values())) > 20


def read_until_settled(read, expected):
    """Reads for as long as the result changes, because a slow homeserver has a backlog of minutes."""
    last, changed_at = read(), time.monotonic()
    while last != expected and time.monotonic() < changed_at + PATIENCE:
        # Each read takes the homeserver's time.
        time.sleep(5)
        current = read()
        if current != last:
            last, changed_at = current, time.monotonic()
    return last


def kill_each_party(site):
    def await_traffic():
        before = site.bridge.metric("matrix_carried_total")
        wait_until("messages cross", lambda: site.bridge.metric("matrix_carried_total") > before + 10)

    for _ in range(2):
        await_traffic()
        site.bridge.kill()
        site.bridge.start()
        await_traffic()
        site.homeserver.process.kill()
        site.homeserver.process.wait()
        site.homeserver.spawn().wait()
        await_traffic()
        primary = site.serving_status()["primary"]
        site.kill([primary])
        await_traffic()
        site.resume([primary])
