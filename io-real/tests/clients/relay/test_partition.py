"""Three regions in network namespaces, under load."""

import pytest
from mesh import Mesh

from operated import Reader, Writer
from servers import wait_until

ROOM = "world"


def seq_of(region, body):
    found = wait_until(
        f"{region.name} has {body}", lambda: [it for it in region.merged(ROOM) if it.get("body") == body]
    )
    return found[0]["seq"]


def conflict(eu, us, ap):
    """Writes that contradict each other, while ap is cut off."""
    eu.ok("erase", room=ROOM, seq=seq_of(eu, "secret"))
    for method, more in [("react", {"emoji": "👍"}), ("edit", {"body": "secret, edited"})]:
        ap.ok(method, room=ROOM, seq=seq_of(ap, "secret"), **more)
    ap.ok("erase", room=ROOM, seq=ap.ok("publish", room=ROOM, body="secret of ap")["seq"])
    for region in (us, ap):
        draft = seq_of(region, "draft")
        region.ok("edit", room=ROOM, seq=draft, body=f"edited in {region.name}")
        region.ok("publish", room=ROOM, parent=draft, body=f"reply in {region.name}")
    eu.ok("member_set", room=ROOM, user="ada", role="banned")
    assert "publish" in ap.call("a", "publish", room=ROOM, body="before the ban arrived")
    assert ap.call("a", "room_delete", ap.token, room=ROOM)["error"]["home"] == "eu"


def drill(mesh, during_cut=lambda: None):
    eu, us, ap = regions = mesh.regions.values()
    mesh.add_relay("ap").wait()
    mesh.create_room(eu, ROOM, kind="open", members=["ada"])
    for body in ("secret", "draft"):
        eu.ok("publish", room=ROOM, body=body)
    seq_of(ap, "draft")
    writers = [Writer(region, f"writer-{region.name}", 0, 0.02, ROOM) for region in regions]
    readers = [Reader(region, "reader", 0, ROOM) for region in regions]
    for client in writers + readers:
        client.start()
        mesh.callback(setattr, client, "is_done", lambda: True)
    seq_of(eu, ["writer-ap", 5])

    mesh.cut("ap")
    conflict(eu, us, ap)
    during_cut()
    for writer in writers:
        writer.advances()
    seq_of(eu, "reply in us")
    assert ap.lag(ROOM) > 0 and "reply in ap" not in str(eu.merged(ROOM))
    # Entries now travel through us.
    mesh.cut("ap", "eu")
    seq_of(eu, "reply in ap")
    mesh.relays["ap"].process.kill()
    mesh.cut()
    for writer in writers:
        writer.advances()
        writer.finish()

    messages = mesh.converged(ROOM)
    for writer in writers:
        sent = [[writer.user, count] for count in range(len(writer.seqs))]
        assert [it["body"] for it in messages if it["author"] == writer.user] == sent
    others = [it["body"] for it in messages if not it["author"].startswith("writer")]
    assert others == [None, "edited in ap", None, "reply in us", "reply in ap", "before the ban arrived"]
    for region, reader in zip(regions, readers, strict=True):
        entries = region.merged(ROOM)
        assert "secret" not in str(entries)
        assert region.call("a", "publish", room=ROOM, body="x")["error"]["name"] == "banned"
        wait_until("the reader has everything", lambda it=reader, n=entries: it.error or len(it.events) >= len(n))
        reader.finish()
        assert [int(it["seq"]) for it in reader.events] == list(range(1, len(entries) + 1))


@pytest.mark.slow
def test_all_copies_agree_after_a_partition_and_the_death_of_a_relay(tmp_path):
    with Mesh(tmp_path) as mesh:
        mesh.start(0.020, eu="a", us="a", ap="a")
        drill(mesh)
