"""An older copy of each service's data (docs/operating/search.md and matrix.md). A relay has no data."""

import contextlib
import shutil
import sqlite3
import time
from pathlib import Path
from random import Random

from bridges import Bridge
from rehearsal.record import MARKER, HomeserverLoss, Outage, Record
from rehearsal.stage import Stage
from rehearsal.steps.witness import USER, Message, Witness
from searches import Service
from servers import PATIENCE, wait_until

# The range of a copy's age when the accident happens.
AGE_SECONDS = (6, 12)
# These outages outlast the waiting times of their alerts.
SEARCH_DOWN_SECONDS = 40
BRIDGE_DOWN_SECONDS = 22
# A link carries its backlog one event at a time, and an overloaded Synapse takes seconds for each.
CROSSING_SECONDS = 240


def restore_index(stage: Stage, record: Record, random: Random) -> None:
    witness = Witness.in_new_room(stage, record, random.choice(stage.tenants), "witness-index")
    token = stage.token(witness.tenant, USER)
    erased = witness.send()
    wait_until("a message is indexed", lambda: stage.search.hits(token, erased.marker))
    copy = copy_data(stage.search)

    witness.erase(erased)
    later = witness.send()
    time.sleep(random.uniform(*AGE_SECONDS))

    began = time.time()
    restore_data(stage.search, copy, SEARCH_DOWN_SECONDS)
    record.add(Outage(name="the search service", began=began, alerts=["TigerChatSearchDown"]))

    assert not stage.search.hits(token, erased.marker), "the older index finds an erased message"
    wait_until("the older index has caught up", lambda: stage.search.hits(token, later.marker))


def restore_bridge(stage: Stage, record: Record, random: Random) -> None:
    witness = Witness.in_open_room(stage, record, "linked")
    copy = copy_data(stage.bridge)

    unknown_to_copy = send_across(stage, witness)
    time.sleep(random.uniform(*AGE_SECONDS))

    began = time.time()
    restore_data(stage.bridge, copy, BRIDGE_DOWN_SECONDS)
    record.add(Outage(name="the bridge", began=began, alerts=["TigerChatMatrixDown"]))

    witness.erase(unknown_to_copy)
    send_across(stage, witness)


def restore_homeserver(stage: Stage, record: Record, random: Random) -> None:
    homeserver = stage.homeserver
    database = homeserver.folder / "synapse.db"
    copy = homeserver.folder / "older.db"
    witness = Witness.in_open_room(stage, record, "linked")
    erased = send_across(stage, witness)

    began = time.time()
    with opened(database) as connection:
        connection.execute("VACUUM INTO ?", [str(copy)])

    witness.erase(erased)
    send_across(stage, witness)
    time.sleep(random.uniform(*AGE_SECONDS))

    homeserver.process.kill()
    homeserver.process.wait()
    record.add(loss_between(events_in(copy), events_in(database), began))
    for path in homeserver.folder.glob("synapse.db*"):
        path.unlink()
    copy.rename(database)

    homeserver.spawn().wait()
    stage.bridge.wait()
    send_across(stage, witness)


def copy_data(service: Service | Bridge) -> Path:
    """Copies the data folder while the service is stopped."""
    service.process.terminate()
    service.process.wait(PATIENCE)
    copy = service.folder / "older"
    shutil.copytree(service.folder / "data", copy, ignore=shutil.ignore_patterns("*.sock"))
    service.start()
    return copy


def restore_data(service: Service | Bridge, copy: Path, down_seconds: float) -> None:
    service.kill()
    shutil.rmtree(service.folder / "data")
    copy.rename(service.folder / "data")
    time.sleep(down_seconds)
    service.start()


def send_across(stage: Stage, witness: Witness) -> Message:
    """Sends a message to a linked room, and waits until the homeserver has it."""
    message = witness.send()
    database = stage.homeserver.folder / "synapse.db"

    deadline = time.monotonic() + CROSSING_SECONDS
    while not events_in(database, containing=message.marker):
        assert time.monotonic() < deadline, f"not yet: a message has reached Matrix: {stage.bridge.links()}"
        time.sleep(1)
    return message


def opened(database: Path) -> contextlib.closing[sqlite3.Connection]:
    return contextlib.closing(sqlite3.connect(database, timeout=PATIENCE))


def events_in(database: Path, containing: str = "") -> dict[str, str]:
    """The JSON of Synapse's events, by their ids."""
    with opened(database) as connection:
        return dict(connection.execute("SELECT event_id, json FROM event_json WHERE instr(json, ?)", [containing]))


def loss_between(older: dict[str, str], newer: dict[str, str], began: float) -> HomeserverLoss:
    markers = set(MARKER.findall(str(newer))) - set(MARKER.findall(str(older)))
    return HomeserverLoss(began=began, events=sorted(newer.keys() - older.keys()), markers=sorted(markers))
