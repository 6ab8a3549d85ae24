"""`init`, `check` and `run`, with two regions on loopback."""

import contextlib
import json
import re
import shutil
import socket
import subprocess
import threading
import time
from pathlib import Path

import pytest
from relays import Region, Relay, command, init
from websockets.exceptions import ConnectionClosed
from websockets.sync.server import serve

from clients import curl
from manual import Example
from servers import PATIENCE, ROOT, wait_until


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    folder = tmp_path_factory.mktemp("pair")
    with Region(folder / "eu", "eu", ["us"]) as eu:
        eu.start()
        with Region(folder / "us", "us", ["eu"], names="ea") as us:
            yield eu, us, init(folder / "relay", eu, [eu, us.start()], "--both-directions")


@pytest.fixture
def config(pair, tmp_path):
    """A copy to change. Its last table is that of us."""
    return shutil.copytree(pair[2].parent, tmp_path / "relay") / "relay.toml"


def edit(config, pattern, replacement):
    text, count = re.subn(pattern, replacement, config.read_text())
    assert count
    config.write_text(text)


def write_secret(path, text):
    path.with_suffix(".new").touch(0o600)
    path.with_suffix(".new").write_text(text)
    path.with_suffix(".new").rename(path)


def check(config, code=1):
    return command("check", "--config", config, code=code)


def carries(source, destination, room):
    source.ok("room_create", room=room, regions=["eu", "us"])
    source.ok("publish", room=room, body="private words")
    destination.await_room(room)
    wait_until("it has arrived", lambda: destination.merged(room, current=True))


def test_check_accepts_what_init_wrote_also_from_windows(config):
    for name, encoding in [("relay.toml", "utf-8-sig"), ("relay.key", "utf-16"), ("us-ca.pem", "utf-8-sig")]:
        config.with_name(name).write_text(config.with_name(name).read_text(), encoding, newline="\r\n")
    printed = check(config, code=0)
    assert "eu to us, us to eu" in printed and printed.count(": ok") == 3


def test_init_neither_overwrites_nor_leaves_files_after_a_failure(config, tmp_path):
    flags, before = ["--region=eu", "--url=eu=ws://localhost:1"], config.read_text()
    assert "18007" in command("init", config.parent, *flags, "--url=us=ws://localhost:2", code=1)
    assert "at least one peer" in command("init", tmp_path / "new", *flags, code=1)
    assert config.read_text() == before and not list(tmp_path.glob("new/*"))


@pytest.mark.parametrize(
    ("pattern", "replacement", "cause"),
    [
        ('"eu"', "hidden", "18001 .*line 2"),
        ('key_file = "relay.key"', 'token = "hidden"', "18002 .*unknown setting `token`.*token_file"),
        ("urls = .*", 'urls = "wss://a:hidden@b"', "18003 .*expected a list"),
        ("relay.key", "eyJhidden", "18003 .*name of a file"),
        ('"eu"', '"EU"', "18003 .*a-z"),
        ("127.0.0.1:7890", "7890", "18003 .*listen.admin"),
        (r"\Z", 'token_lifetime = "1d"', "18003 .*regions.us: token_lifetime"),
        ("key_file.*", "", "18004 .*key_file or token_file"),
        (r"\Z", 'token_file = "t"', "18005 .*excludes"),
        ("relay.key", "eu-ca.pem", "18010 .*Ed25519"),
        ("us-ca.pem", "relay.key", "18009 .*PEM"),
        ("us-ca.pem", "eu-ca.pem", "us at .*18009 .*ca_file"),
        ("ca_file.*", "", "eu at .*18009 .*ca_file"),
        ("regions.us", "regions.ap", "18005 .*no peer ap.*\n.*19002 .*expected the region ap, found us"),
        ('"default"', '"acme"', "10005 .*tenant"),
        (r"\Z", "claims = { relay = false }", "us at .*10006 .*claim `relay`"),
        (r"\Z", 'claims = { cap = { "*" = ["read"] } }', "us at .*10006 .*manage"),
    ],
)
def test_check_names_a_mistake_and_quotes_no_secret(config, pattern, replacement, cause):
    edit(config, pattern, replacement)
    printed = check(config)
    assert re.search(cause, printed) and "hidden" not in printed, printed


def test_a_key_from_openssl_signs_unless_others_can_read_it(pair, config):
    key = config.with_name("relay.key")
    subprocess.run(["openssl", "genpkey", "-algorithm", "ed25519", "-out", key], check=True)
    assert "10005" in check(config)
    public = subprocess.check_output(["openssl", "pkey", "-pubout", "-in", key], text=True)
    table = f'\n[tenants.default.keys.pem]\nalgorithm = "EdDSA"\npublic_key = """{public}"""\nserver_tokens = true\n'
    pair[0].edit_all(lambda text: text + table)
    assert re.search("eu at .*: ok", check(config))
    key.chmod(0o644)
    assert "17004" in check(config)


@contextlib.contextmanager
def mock_edge(session):
    """Answers only `connect` and `ping`."""

    def answer(connection):
        with contextlib.suppress(ConnectionClosed):
            for frame in map(json.loads, connection):
                for method in frame.keys() & {"connect", "ping"}:
                    connection.send(json.dumps({"id": frame["id"], method: session}))

    with serve(answer, "127.0.0.1", 0, subprotocols=["tigerchat.v1.json"]) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"ws://localhost:{server.socket.getsockname()[1]}"


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        ({"features": ["changes"]}, "10007 .*feature `global`"),
        ({"region": None}, "18005 .*global_rooms.region"),
        ({"limits": {"frame": 20000, "body": 16384}}, "18005 .*max_frame_bytes"),
        ({"limits": {"frame": 65536, "body": 100}}, "18005 .*16384 in eu and 100 in us"),
        ({"server_time": f"{int(time.time()) - 90}000"}, r"12009 .*clock of eu is \d+ s ahead of that of us"),
        ({"limits": 1}, "19004"),
    ],
)
def test_check_and_run_name_an_unfit_cluster(pair, config, change, cause):
    with mock_edge(pair[1].ok("connect") | change) as url:
        edit(config, r"(regions.us.\nurls = ).*", rf'\1["{url}"]')
        assert re.search(cause, check(config))
        with Relay(config) as relay:
            relay.logs(cause)


def test_check_notices_two_clusters_under_one_name(pair, config):
    with mock_edge(pair[1].ok("connect") | {"cluster": "1"}) as url:
        edit(config, r"(regions.us.\nurls = .)", rf'\1"{url}", ')
        assert "lead to different clusters" in check(config)


def test_one_relay_carries_both_directions_and_logs_no_secret(pair, config):
    eu, us, _ = pair
    with Relay(config, TIGERCHAT_LOG_LEVEL="trace", TIGERCHAT_LOG_FORMAT="json") as relay:
        carries(eu, us, "there")
        carries(us, eu, "back")
        wait_until("the entries are counted", lambda: relay.metric("relay_entries_total") == 4)
        metrics = relay.admin("/metrics")
        relay.process.terminate()
        assert relay.process.wait(PATIENCE) == 0
    assert json.loads(relay.log.read_text().splitlines()[-1])["message"] == "the relay has stopped"
    assert not re.search("eyJ|private words|batch", relay.log.read_text())
    subprocess.run(["promtool", "check", "metrics"], input=metrics, text=True, check=True)
    names = set(re.findall(r"^tigerchat_relay_(\w+)", metrics, re.MULTILINE))
    assert names <= set(re.findall(r"`(\w+)`", (ROOT / "docs/operating/relay.md").read_text()))
    assert names >= set(re.findall(r"tigerchat_relay_(\w+)", (ROOT / "deploy/prometheus/alerts.yml").read_text()))


def test_the_example_of_the_manual(pair: tuple[Region, Region, Path], config: Path, project: Path) -> None:
    variables = {}
    for region in pair[:2]:
        variables[f"{region.name.upper()}_URL"] = f"http://127.0.0.1:{region['a'].port}"
        variables[f"{region.name.upper()}_TOKEN"] = region.token

    with Relay(config):
        Example.of("global-rooms.md").check(project, **variables)


def test_signed_tokens_and_a_token_file_are_renewed(pair, config):
    eu, us, _ = pair
    edit(config, 'key_file.*(?=\nca_file = "eu)', 'token_file = "token"')
    edit(config, r"\Z", 'token_lifetime = "3s"')

    def replace_token():
        write_secret(config.with_name("token"), eu["a"].mint("relay", "--relay", "--lifetime=3s"))

    def is_extended(region):
        replace_token()
        ports = "|".join(str(node.port) for node in region.nodes.values())
        return len(set(re.findall(rf"renewed the token.*:(?:{ports})/.*=(\d+)", relay.log.read_text()))) > 1

    replace_token()
    with Relay(config, TIGERCHAT_LOG_LEVEL="debug") as relay:
        wait_until("both tokens are extended", lambda: is_extended(eu) and is_extended(us))
        write_secret(config.with_name("token"), eu["a"].mint("relay", "--relay"))
        carries(eu, us, "renewed")


def test_a_room_whose_name_is_taken_is_reported_until_the_other_is_deleted(pair, config):
    eu, us, _ = pair
    us.ok("room_create", room="taken")
    eu.ok("room_create", room="taken", regions=["eu", "us"])
    with Relay(config) as relay:
        relay.logs('a room is blocked.*room="taken".*13010')
        assert relay.metric("relay_rooms_blocked") == 1
        us.ok("room_delete", room="taken")
        relay.logs('a room has resumed.*room="taken"')
        wait_until("nothing lags", lambda: eu.lag("taken") == 0)


def test_probes_and_systemd_name_a_problem_until_a_reload_corrects_it(config, tmp_path, monkeypatch):
    valid = config.read_text()
    edit(config, "regions.us", "regions.ap")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(PATIENCE)
        with Relay(config, NOTIFY_SOCKET=systemd.getsockname()) as relay:
            assert systemd.recv(4096).startswith(b"READY=1\nWATCHDOG=1\nSTATUS=eu to ap: ")
            wait_until("the probe has the cause", lambda: "no peer ap" in curl(relay.url("/readyz")))
            assert relay.admin("/healthz") and not relay.admin("/readyz") and relay.metric("relay_up") == 0
            config.write_text("[")
            assert "reload failed" in relay.reload()
            monkeypatch.setenv("NOTIFY_SOCKET", systemd.getsockname())
            command("run", "--config", config, code=78)
            config.write_text(valid)
            assert "reloaded" in relay.reload()
            relay.wait()
            assert relay.metric("relay_up") == 2


def test_a_relay_moves_to_the_next_address_when_an_edge_stops(pair, config):
    eu, us, _ = pair
    with Relay(config) as relay:
        relay.wait()
        us.stop("e")
        carries(eu, us, "moved")
        relay.logs("12004")
    assert re.search("us at .*19011 .*refused.*\nus at .*: ok", check(config))
    us.resume("e")


def test_detach_takes_a_region_out_of_all_rooms(tmp_path):
    with Region(tmp_path / "eu", "eu", ["us", "ap"]) as eu:
        eu.start()
        with Region(tmp_path / "us", "us", ["eu"]) as us:
            config = init(tmp_path / "relay", eu, [eu, us.start()], "--both-directions")
            with Relay(config):
                carries(us, eu, "theirs")
        for room, peer in [("ours", "us"), ("other", "ap"), ("gone", "us")]:
            eu.ok("room_create", room=room, regions=["eu", peer])
        eu.ok("room_delete", room="gone")
        assert "is in 2 rooms, and the home of 1" in command("detach", "us", "--config", config)
        assert eu.ok("room_info", room="theirs")["home"] == "us"
        assert "from 2 rooms" in command("detach", "us", "--config", config, "--yes")
        assert "from 0 rooms" in command("detach", "us", "--config", config, "--yes")
        infos = [eu.ok("room_info", room=room) for room in ("ours", "theirs", "other")]
        assert [(it["home"], "detached" in it["peers"][0]) for it in infos] == [
            ("eu", True),
            ("eu", True),
            ("eu", False),
        ]
        assert "no peer usa" in command("detach", "usa", "--config", config, code=1)
