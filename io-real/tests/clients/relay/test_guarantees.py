"""What global rooms guarantee as local ones do. The tests carry the batches, and so decide when a link is down."""

import concurrent.futures
import contextlib
import itertools

import pytest
from relays import Region, Relay, command, init

from relaying import caller, carry, merged
from servers import wait_until
from transports import Refused, Rest

NAMES = ["ap", "eu", "us"]


class Cluster(Region):
    def __init__(self, folder, name, **options):
        super().__init__(folder, name, [it for it in NAMES if it != name], **options)
        self.relay = caller(self["a"])

    def start(self):
        super().start()
        wait_until("the shard has its newest rules", lambda: self.rows("members")[0]["release"] >= 4)
        return self

    def user(self, name):
        return caller(self["a"], self["a"].mint(name))

    def info(self, room):
        return self.relay("room_info", room=room)

    def bodies(self, room):
        return [body for _, body in merged(self.relay, room)]

    def roles(self, room):
        return {it["user"]: it["role"] for it in self.relay("members", room=room)["members"]}

    def write(self, room, *bodies):
        return [self.relay("publish", room=room, body=body)["seq"] for body in bodies]

    def retain(self, room, count):
        self.ctl("retention", "set", "--room", room, "--messages", count, "--yes")

    @contextlib.contextmanager
    def restored(self, folder):
        """Another cluster that has this one's present state."""
        self.ctl("backup", "--to", folder / "backup")
        flags = ["--restore", folder / "backup", "--old-operator", self.folder / "operator"]
        with Cluster(folder / "restored", self.name, size=None, flags=flags) as copy:
            yield copy.start()


def cluster(name):
    @pytest.fixture(scope="module", name=name)
    def fixture(tmp_path_factory):
        with Cluster(tmp_path_factory.mktemp(name) / name, name) as it:
            yield it.start()

    return fixture


ap_cluster, eu_cluster, us_cluster = map(cluster, NAMES)


def heal(room, *clusters):
    for source, target in 2 * list(itertools.permutations(clusters, 2)):
        carry(source.relay, target.relay, room)


def create(home, room, **options):
    members = [{"user": "ada", "role": "owner"}, {"user": "mo", "role": "moderator"}, "bob", "eve"]
    home.relay("room_create", **{"room": room, "regions": ["eu", "us"], "members": members} | options)


def refusal(call, method, **fields):
    with pytest.raises(Refused) as refused:
        call(method, **fields)
    return str(refused.value)


def announce(source, target, room):
    target.relay("import", room=room, batch=source.relay("export", room=room, to=target.name)["batch"])


@pytest.fixture
def name(request):
    return request.node.name[5:60]


@pytest.fixture
def room(name, eu, us):
    create(eu, name, kind="open")
    heal(name, eu, us)
    return name


def test_retention_and_status_name_the_peer_that_is_waited_for(eu, us, room):
    eu.retain(room, 2)
    eu.write(room, *range(7))
    assert eu.bodies(room) == list(range(7))
    assert "5 expired entries are kept until region us has them" in eu.ctl("retention", "show", "--room", room)
    assert eu.rows("retention", "show")[0]["held_for"] == {"us": 5}
    wait_until("status names it", lambda: "region us holds back the retention" in eu.ctl("status"))

    heal(room, eu, us)
    assert (eu.bodies(room), us.bodies(room)) == ([5, 6], list(range(7)))
    assert "held_for" not in eu.rows("retention", "show")[0]


def test_a_clash_of_names_does_not_stop_retention(eu, us, name):
    us.relay("room_open", room=name)
    create(eu, name)
    eu.retain(name, 3)
    eu.write(name, *range(10))
    with pytest.raises(Refused, match="room_exists"):
        carry(eu.relay, us.relay, name)
    assert eu.bodies(name) == [7, 8, 9]
    wait_until("status names it", lambda: "region us has not received" in eu.ctl("status"))

    us.relay("room_delete", room=name)
    heal(name, eu, us)
    assert (us.bodies(name), us.roles(name)) == ([7, 8, 9], eu.roles(name))


def test_a_reserved_name_waits_for_its_global_room(eu, us):
    room, bob = "global:team", us.user("bob")
    assert "forbidden" in refusal(bob, "room_create", room=room, regions=["eu", "us"])
    create(eu, room)
    assert "room_unknown" in refusal(bob, "room_open", room=room)
    assert "room_name_invalid" in refusal(us.relay, "room_create", room=room)
    heal(room, eu, us)
    assert bob("room_open", room=room)["head"] == "1"


def test_a_tenant_overrides_the_restrictions_of_the_edge(tmp_path):
    with Cluster(tmp_path / "eu", "eu") as eu:
        table = '[tenants.default]\nglobal_rooms = "user"\nglobal_prefix = "all-"\n[tenants.default.keys'
        eu.edit_all(lambda text: text.replace("[tenants.default]\n", "").replace("[tenants.default.keys", table, 1))
        bob = eu.start().user("bob")
        assert "room_unknown" in refusal(bob, "room_open", room="all-hands")
        bob("room_create", room="all-hands", regions=["eu", "us"])
        bob("room_open", room="global:free")


def test_equal_creations_merge_and_are_deleted_together(ap, eu, us, name):
    create(eu, name, regions=NAMES, title="first")
    eu.relay("member_set", room=name, user="eve", role="banned")
    eu.relay("room_update", room=name, title="second")
    eu.write(name, "of eu")
    carry(eu.relay, ap.relay, name)
    create(us, name, regions=NAMES, title="first")
    us.write(name, "of us")

    heal(name, us, ap, eu)
    for it in (ap, eu, us):
        assert it.bodies(name) == ["of eu", "of us"]
        assert (it.roles(name)["eve"], it.info(name)["title"], it.info(name)["home"]) == ("banned", "second", "us")

    us.relay("room_delete", room=name)
    for it in (ap, eu):
        announce(us, it, name)
        assert "room_unknown" in refusal(it.relay, "room_info", room=name)


@pytest.mark.parametrize("other", [{"kind": "open"}, {"members": ["mallory"]}, {"retain_bytes": 1000}])
def test_other_creations_stay_apart(eu, us, other):
    name = f"other-{next(iter(other))}"
    create(eu, name)
    create(us, name, **other)
    with pytest.raises(Refused, match="room_exists"):
        carry(eu.relay, us.relay, name)


def test_a_room_does_not_merge_with_its_deleted_predecessor(ap, eu, us, name):
    create(eu, name, regions=NAMES)
    carry(eu.relay, us.relay, name)
    eu.relay("room_delete", room=name)
    create(eu, name, regions=NAMES)
    carry(eu.relay, ap.relay, name)
    with pytest.raises(Refused, match="room_exists"):
        carry(us.relay, ap.relay, name)


def test_users_leave_and_moderate_away_from_the_home(eu, us, room):
    mo = us.user("mo")
    mo("member_set", room=room, user="eve", role="banned")
    mo("member_set", room=room, user="bob", muted=True)
    mo("room_update", room=room, slow_mode=5)
    mo("member_remove", room=room, user="mo")
    assert "banned" in refusal(us.user("eve"), "history", room=room)
    assert "not_home" in refusal(us.user("ada"), "member_set", room=room, user="bob", role="owner")

    heal(room, eu, us)
    assert eu.roles(room) == us.roles(room) == {"ada": "owner", "bob": "member", "eve": "banned"}
    assert "muted" in refusal(eu.user("bob"), "publish", room=room, body=1)
    assert eu.info(room)["slow_mode"] == 5


def test_leaving_and_joining_do_not_undo_a_concurrent_ban(eu, us, room):
    for user, banning, other in [("eve", eu, us), ("bob", us, eu)]:
        banning.user("mo")("member_set", room=room, user=user, role="banned")
        other.user(user)("member_remove", room=room, user=user)
        other.user(user)("member_set", room=room, user=user)
        heal(room, eu, us)
        assert eu.roles(room)[user] == us.roles(room)[user] == "banned"


def test_a_room_gains_a_region_with_its_history(ap, eu, us, room):
    us.write(room, "old")
    eu.relay("member_set", room=room, user="eve", role="banned")
    assert "forbidden" in refusal(eu.user("ada"), "room_update", room=room, regions=NAMES)
    assert "not_home" in refusal(us.relay, "room_update", room=room, regions=NAMES)
    for wrong in (["eu", "ap"], [*NAMES, "moon"]):
        assert "region_invalid" in refusal(eu.relay, "room_update", room=room, regions=wrong)
    assert [eu.relay("room_update", room=room, regions=NAMES)["duplicate"] for _ in "12"] == [False, True]

    carry(eu.relay, ap.relay, room)
    ap.write(room, "new")
    heal(room, ap, us, eu)
    for it in (ap, eu, us):
        entries = it.merged(room, current=True)
        assert [(entry["origin"]["region"], entry["body"]) for entry in entries] == [("us", "old"), ("ap", "new")]
        assert (it.roles(room)["eve"], [peer["lag"] for peer in it.info(room)["peers"]]) == ("banned", [0, 0])


def test_a_new_region_replaces_a_detached_one(ap, us, room):
    us.write(room, "kept")
    us.relay("room_update", room=room, detach="eu", home="us")
    assert "region_invalid" in refusal(us.relay, "room_update", room=room, regions=NAMES)
    us.relay("room_update", room=room, regions=["us", "ap"])
    heal(room, us, ap)
    assert (ap.bodies(room), ap.info(room)["home"]) == (["kept"], "us")


def while_carrying(room, clusters, work):
    with concurrent.futures.ThreadPoolExecutor() as pool:
        result = pool.submit(work)
        wait_until("it has ended", lambda: heal(room, *clusters) or result.done())
        return result.result()


def test_erase_now_waits_for_the_peers_or_names_them(eu, us, room):
    [seq] = eu.write(room, "secret")
    heal(room, eu, us)
    erase = ["erase", "--yes", "--room", room, "--seq", seq]
    assert "is served in us until" in eu.ctl(*erase)
    assert "not confirmed by us" in eu.ctl(*erase, "--now", "--peer-timeout=0s", code=1)
    assert us.bodies(room) == ["secret"]

    assert "no longer served in us" in while_carrying(room, [eu, us], lambda: eu.ctl(*erase, "--now"))
    assert us.bodies(room) == [None]


def test_erase_now_fails_for_an_entry_that_only_a_peer_retains(eu, us, room):
    eu.retain(room, 1)
    seq, _ = eu.write(room, "secret", "later")
    heal(room, eu, us)
    erase = ["erase", "--yes", "--room", room, "--seq", seq, "--now"]
    assert "does not reach us" in while_carrying(room, [eu, us], lambda: eu.ctl(*erase, code=1))


def test_immutable_is_confirmed_only_when_no_peer_can_change_the_room(eu, us, room):
    first, second = eu.write(room, "one", "two")
    heal(room, eu, us)
    us.relay("edit", room=room, seq=first, body="edited")
    update = {"immutable": True, "idempotency_key": "hold"}
    reply = Rest(eu["a"], eu["a"].mint("relay", "--relay")).request("PATCH", f"/rooms/{room}", update)[2]
    assert reply["error"]["name"] == "outcome_unknown"
    carry(eu.relay, us.relay, room)
    assert not eu.info(room)["immutable"]

    carry(us.relay, eu.relay, room)
    assert eu.relay("room_update", room=room, **update)["duplicate"]
    for it in (eu, us):
        assert (it.bodies(room), it.info(room)["immutable"]) == (["edited", "two"], True)
        assert "room_immutable" in refusal(it.relay, "erase", room=room, seq=second)


def test_a_restored_region_cannot_change_or_delete_an_immutable_room(eu, us, room, tmp_path):
    first, second = eu.write(room, "one", "two")
    heal(room, eu, us)
    with us.restored(tmp_path / "us") as peer, eu.restored(tmp_path / "eu") as home:
        while_carrying(room, [eu, us], lambda: eu.relay("room_update", room=room, immutable=True))
        peer.relay("edit", room=room, seq=first, body="edited")
        peer.relay("erase", room=room, seq=second)
        heal(room, peer, eu)
        home.relay("room_delete", room=room)
        announce(home, us, room)
    assert eu.bodies(room) == us.bodies(room) == ["one", "two"]


def test_a_restored_copy_learns_of_an_erasure_that_has_expired(eu, us, room, tmp_path):
    _, seq = eu.write(room, "kept", "secret")
    eu.relay("edit", room=room, seq=seq, body="secret too")
    heal(room, eu, us)
    with us.restored(tmp_path) as copy:
        eu.relay("erase", room=room, seq=seq)
        eu.retain(room, 1)
        [last] = eu.write(room, "last")
        heal(room, eu, us)
        assert eu.info(room)["first"] == last

        carry(eu.relay, copy.relay, room)
        assert copy.bodies(room) == ["kept", None, "last"]
        assert "secret" not in str(copy.merged(room))


def test_a_lost_erasure_returns_from_a_peer_that_had_no_entry_to_erase(eu, us, room, tmp_path):
    us.retain(room, 1)
    seq, _ = eu.write(room, "secret", "last")
    heal(room, eu, us)
    with eu.restored(tmp_path) as copy:
        eu.relay("erase", room=room, seq=seq)
        assert carry(eu.relay, us.relay, room) == 0
        heal(room, copy, us)
        assert copy.bodies(room) == [None, "last"]


def test_detach_refuses_a_living_region_whose_entries_would_be_lost(tmp_path):
    with contextlib.ExitStack() as stack:
        eu, us = (stack.enter_context(Cluster(tmp_path / name, name)).start() for name in ("eu", "us"))
        config = init(tmp_path / "relay", eu, [eu, us], "--both-directions")
        create(us, "world")
        assert "us still answers" in command("detach", "us", "--config", config, "--yes", code=1)
        assert "from 0 rooms" in command("detach", "us", "--config", config, "--yes", "--accept-loss")
        with Relay(config):
            wait_until("all is carried", lambda: not us.lag("world"))
        assert "from 1 rooms" in command("detach", "us", "--config", config, "--yes")
