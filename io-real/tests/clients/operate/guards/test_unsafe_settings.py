"""The settings with which `init` makes a node refuse mistakes that leak or lose data."""

import os
import shutil
import time

import pytest
from websockets.exceptions import ConnectionClosed

from accidents import Fragile
from configured import config, edit, refused, without
from operated import Site, tigerchat
from servers import PATIENCE, wait_until

DAY = 86400


def provider(name, *lines):
    """No process fetches these keys: `check-config` connects to no provider, and the other commands refuse."""
    return "\n".join([f"\n[tenants.default.keys.{name}]", f'jwks_url = "https://{name}.invalid/keys"', *lines, ""])


BALANCER = '[http]\ntrusted_proxies = ["127.0.0.9/32"]\nproxy_protocol_from = ["127.0.0.9"]\n'
MISTAKES = {
    "set issuer under": lambda text: text + provider("one"),
    "name your client as azp": lambda text: text + provider("one", 'issuer = "1"', 'audience = "account"'),
    "give each a user_prefix": lambda text: text + provider("one", 'issuer = "1"') + provider("two", 'issuer = "2"'),
    "forge their addresses": lambda text: text + BALANCER,
    "a TCP balancer in trusted_proxies": lambda text: text + BALANCER.replace("127.0.0.9/32", "127.0.0.0/24"),
    "Redis is used without a login": lambda text: text + '[redis]\naddress = "redis.invalid:6379"\n',
    "use listen.line_tls": lambda text: text.replace("[listen]\n", '[listen]\nline = "0.0.0.0:7879"\n'),
    "has no TLS": lambda text: without(text, "tls").replace('clients = "127.0.0.1', 'clients = "0.0.0.0'),
}


@pytest.mark.parametrize("cause", MISTAKES)
def test_an_unsafe_setting_is_refused_unless_the_file_is_from_an_earlier_release(tmp_path, cause):
    site = Site(tmp_path, "a")
    check = ("check-config", "--config", config(site, "a"))
    edit(site, "a", MISTAKES[cause])
    refusal = refused(*check)
    assert "18005" in refusal and cause in refusal

    edit(site, "a", lambda text: text.replace("refuse_unsafe = true\n", ""))
    printed = tigerchat(*check)
    assert "is valid" in printed and cause in printed and "set refuse_unsafe = true" in printed


def test_a_reload_refuses_an_unsafe_setting_or_reports_it_until_it_is_accepted(tmp_path):
    with Fragile(tmp_path, names="a") as site:
        site.start()["a"].configure(BALANCER)
        assert "reload failed" in site["a"].reload()
        site.edit_all(lambda text: text.replace("refuse_unsafe = true", "# unset"))
        assert site.reports("on node a, a TCP balancer") == "healthy"
        site.edit_all(lambda text: text.replace("# unset", "refuse_unsafe = false"))
        wait_until("the advice ends", lambda: not site.status()["advice"])


def test_an_unsafe_key_does_not_reach_the_directory(tmp_path):
    with Site(tmp_path, "a", flags=("--shards", 1)) as site:
        # Without an edge, the cluster would not fetch the keys even if it took them.
        site.edit_all(lambda text: text.replace('["replica", "edge"]', '["replica"]'))
        site.spawn("a")
        site.ctl("wait", "a")
        edit(site, "operator", MISTAKES["set issuer under"])
        assert "set issuer under" in site.ctl("tenant", "update", "default", code=1)
        assert "one.invalid" not in site.ctl("config", "show")


def test_removing_a_static_token_closes_only_the_connections_of_its_user(tmp_path):
    with Site(tmp_path, "a") as site:
        node = site["a"]
        ada_token = node.add_token("ada")
        kept = (node.folder / "tokens").read_text()
        eve_token = node.add_token("eve")
        site.start()
        ada, eve = site.chat("a", token=ada_token), site.chat("a", token=eve_token)

        node.configure("", tokens=kept)
        node.reload()
        assert "16016" in eve.socket.recv(PATIENCE)
        with pytest.raises(ConnectionClosed):
            eve.socket.recv(PATIENCE)
        assert "whoami" in ada.call("whoami")


def reboot_later(site, name, days):
    """Leaves a node as it finds itself after a boot whose clock is that far ahead."""
    site.kill(name)
    (site[name].folder / "data/clock").unlink(missing_ok=True)
    for file in site.files(name, "audit/*"):
        os.utime(file, (time.time() - days * DAY,) * 2)


def test_after_a_long_stop_a_node_needs_the_clusters_time_or_a_confirmation(tmp_path):
    with Fragile(tmp_path) as site:
        site.begin()
        for name in "abc":
            reboot_later(site, name, 29 if name == "b" else 365)
        site.resume("b")
        for _ in range(2):
            refusal = refused("serve", "--config", config(site, "a"))
            assert "12009" in refusal and "365 days ago" in refusal

        site["a"].settings = site.settings | {"node.max_downtime": "forever"}
        site.resume("a")
        wait_until("the two have agreed", lambda: site.status()["nodes"][0]["status"]["clock"]["agreed"])
        site.resume("c")
        site.heals()
        site.expect("one", "two")


def test_without_an_audit_log_the_data_files_show_a_long_stop(tmp_path):
    with Site(tmp_path, "a") as site:
        site.start()

    data = site["a"].folder / "data"
    (data / "clock").unlink(missing_ok=True)
    shutil.rmtree(data / "audit")
    for file in data.glob("*.tigerchat"):
        os.utime(file, (time.time() - 365 * DAY,) * 2)

    refusal = refused("serve", "--config", config(site, "a"))
    assert "12009" in refusal and "365 days ago" in refusal


def test_a_node_that_is_added_to_an_earlier_cluster_gets_no_newer_setting(tmp_path):
    site = Site(tmp_path, "a")
    edit(site, "operator", lambda text: text.replace("refuse_unsafe = true\n", ""))
    tigerchat("init", site.folder, "--add", f"--node=b=127.0.0.1:{site['a'].port + 3}")
    for name in ("refuse_unsafe", "max_downtime", "close_removed_tokens"):
        assert name in config(site, "a").read_text() and name not in config(site, "b").read_text()
