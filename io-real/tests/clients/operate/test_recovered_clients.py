"""What each transport shows of a recovery, by docs/clients/recovery.md."""

import contextlib
import json

import pytest

from accidents import Fragile
from transports import Binary, Grpc, Json, Refused, Rest

GOING_AWAY = 12004


def refusal(action, *arguments, **members):
    with pytest.raises(Refused) as caught:
        action(*arguments, **members)
    return caught.value.args


def test_no_transport_continues_across_a_lost_suffix(tmp_path):
    with Fragile(tmp_path / "cluster", shards=2, names="abce") as site:
        room, token = site.begin().rooms[2], site["a"].mint("ada")

        def client(kind):
            return site.enter_context(contextlib.closing(kind(site["e"], token)))

        site.kill("a")
        site.publish(room, "lost", node="e")
        lost = site.call("e", "history", room=room, consistency="linearizable")["history"]["messages"][-1]
        positions = {kind: {} for kind in (Json, Binary, Rest, Grpc)}
        streams = {kind: client(kind).follow(room, position) for kind, position in positions.items()}
        assert all((3, "lost") in stream for stream in streams.values())
        site.kill("bc")
        site.resume("a")
        site.ctl("recover", "--yes")

        ends = {kind: refusal(next, stream) for kind, stream in streams.items()}
        assert [code for code, _ in ends.values()] == [GOING_AWAY, GOING_AWAY, GOING_AWAY, 14008]
        assert site.publish(room, "three", node="e") == 3
        site.publish(site.rooms[1], "three", node="e")
        cluster = client(Grpc).call("Status").cluster
        assert cluster != site.id
        assert json.loads(dict(ends[Grpc][1].trailing_metadata())["tigerchat-forks"])

        code, error = refusal(next, client(Rest).follow(room, positions[Rest]))
        forks = {fork["shard"]: int(fork["op"]) for fork in error["forks"]}
        assert (code, error["cluster"]) == (14008, cluster) and forks[2] < int(lost["op"])
        _, error = refusal(client(Binary).call, "connect", token=token, cluster=site.id)
        assert (error.cluster, {fork.shard: fork.op for fork in error.forks}) == (cluster, forks)

        since = {"seq": 3, "chain": bytes.fromhex(lost["chain"])}
        assert refusal(next, client(Grpc).follow(room, since))[0] == 14011
        assert refusal(client(Binary).follow, room, since | {"cluster": site.id})[0] == 14010
        path = f"/rooms/{room}/events?cluster={site.id}&since="
        code, error = refusal(client(Rest).events, f"{path}3&chain={lost['chain']}")
        assert code == 14010
        events = client(Rest).events(f"{path}{int(error['seq']) - 1}")
        assert next(it["id"] for it in events if '"three"' in it.get("data", "")) == f"3-{lost['epoch']}-{cluster}"
