"""Reads of what the cluster serves: history, the change stream, search and files."""

import hashlib
import json
import ssl
import time
import urllib.error
import urllib.request
from collections import defaultdict

from rehearsal.expected import path_of
from rehearsal.observe.observed import Delivery, Entry, Hit, Message, Read
from rehearsal.record import File, Room, marker_in
from rehearsal.stage import Stage
from rehearsal.stage.backend import RETRY_SECONDS, Backend
from servers import PATIENCE
from stores import transfer

TEMPORARY_STATUSES = (429, 503)


def read_history(backend: Backend, room: Room) -> list[Entry]:
    entries: list[Entry] = []
    while True:
        position = {"from": entries[-1].seq + 1 if entries else 1}
        page = backend.call(room.tenant, "history", room=room.room, limit=200, consistency="linearizable", **position)
        entries += map(Entry.of, page["messages"])
        if not page["newer"] or not page["messages"]:
            return entries


def read_changes(stage: Stage, tenant: str) -> dict[str, list[Entry]]:
    entries = defaultdict(list)
    page: dict = {"cursor": "start", "more": True}
    deadline = time.monotonic() + 2 * PATIENCE

    while page.get("more") or page.get("partial"):
        assert time.monotonic() < deadline, f"not yet: the end of the change stream of {tenant}"
        page = stage.call(tenant, "changes", after=page["cursor"])
        for item in page["items"]:
            if "event" in item:
                entries[f"{tenant}/{item['room']}"].append(Entry.of(item["event"]))
    return dict(entries)


def read_webhooks(stage: Stage) -> dict[str, list[Delivery]]:
    deliveries = defaultdict(list)
    for webhook_id, request in list(stage.receiver.accepted):
        data = request["data"]
        if "event" in data:
            delivery = Delivery(webhook_id, Entry.of(data["event"]), request["arrived"])
            deliveries[f"{data['tenant']}/{data['room']}"].append(delivery)
    return dict(deliveries)


def search_page(stage: Stage, tenant: str, user: str | None, **fields: object) -> dict:
    """The first complete reply to a search through the proxy and an edge."""
    token = stage.token(tenant, user) if user else stage.token(tenant, "backend", server=True)
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    request = urllib.request.Request(f"{stage.url}/v1/search", json.dumps(fields).encode(), headers)
    context = ssl.create_default_context(cafile=stage.ca)

    deadline = time.monotonic() + PATIENCE
    while True:
        try:
            with urllib.request.urlopen(request, timeout=PATIENCE, context=context) as response:
                reply = json.load(response)
            if not reply.get("partial"):
                return reply
        except urllib.error.HTTPError as error:
            reply = error.read()
            assert error.code in TEMPORARY_STATUSES, reply

        assert time.monotonic() < deadline, f"not yet: a search is answered: {reply}"
        time.sleep(RETRY_SECONDS)


def search_room(stage: Stage, room: Room) -> list[Message]:
    hits = []
    page: dict = {"cursor": ""}
    while "cursor" in page:
        page = search_page(stage, room.tenant, None, rooms=[room.room], limit=100, cursor=page["cursor"])
        hits += [Message(int(hit["seq"]), marker_in(hit["body"])) for hit in page["hits"]]
    return sorted((hit for hit in hits if hit.marker), key=lambda hit: hit.seq)


def search_everywhere(stage: Stage, tenant: str, user: str) -> list[Hit]:
    """The newest messages that the user finds. A search without a query needs a filter, and this one passes all."""
    page = search_page(stage, tenant, user, since_time=1, limit=100)
    return [Hit(f"{tenant}/{hit['room']}", user, marker_in(hit.get("body"))) for hit in page["hits"]]


def try_reads(stage: Stage, room: Room, user: str) -> list[Read]:
    history = stage.ask(room.tenant, "history", user, room=room.room, limit=1, consistency="linearizable")
    hits = search_page(stage, room.tenant, user, rooms=[room.room], limit=1)["hits"]
    return [Read(path_of(room), user, "history", "history" in history), Read(path_of(room), user, "search", bool(hits))]


def download(stage: Stage, file: File, seq: int | None) -> str:
    """The digest of the file, or the reason why there is none."""
    position = {"seq": seq} if seq else {}
    reply = stage.ask(file.tenant, "download", room=file.room, attachment=file.id, **position)
    if "error" in reply:
        return reply["error"]["name"]

    status, _, content = transfer(reply["download"]["url"])
    return hashlib.sha256(content).hexdigest() if status == 200 else f"status {status}"
