"""Settings that differ between nodes and regions, as `status`, the region commands and the metrics report them."""

import json
import subprocess

from two_regions import MAIN, WEST, Regions

from configured import add_host, edit, key_table, refused, without
from operated import Site, make_key
from receiver import new_secret
from servers import PATIENCE, wait_until

WEBHOOK = "tenants.default.webhooks.test"


def differences(verdict):
    return {it["text"] for it in verdict["advice_findings"] if it["cause"] == "settings_differ"}


def expect(site, *texts):
    found = set()

    def is_reported():
        nonlocal found
        found = differences(site.status())
        return found == set(texts)

    try:
        wait_until("the differences are reported", is_reported)
    finally:
        assert found == set(texts)


def reload(site, names):
    for name in names:
        assert "configuration reloaded" in site[name].reload()


def set_in(site, name, section, line):
    edit(site, name, lambda text: text.replace(f"[{section}]\n", f"[{section}]\n{line}\n"))


def output(site, *arguments):
    done = subprocess.run(site.command(*arguments), capture_output=True, text=True, timeout=2 * PATIENCE, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


def test_an_edge_without_a_section_is_named_and_stays_ready(tmp_path, receiver):
    with Site(tmp_path, "ae") as site:
        # The store need not work for this.
        store = (
            f'location = "s3://chat/files"\nendpoint = "http://127.0.0.1:{receiver().port}"\ncredentials_file = "s3"'
        )
        site["a"].configure(f"[attachments]\n{store}\n", s3="aws_access_key_id = a\naws_secret_access_key = b\n")
        site["a"].configure('[global_rooms]\nregion = "eu"\n')
        site.start()
        settings = ("attachments.location", "attachments.endpoint", "global_rooms.region")
        texts = [f"{it} is set on a, but is not set on e" for it in settings]
        expect(site, *texts)
        assert f"advice: {texts[0]}" in site.ctl("status")
        wait_until("the edge reports it too", lambda: site["e"].metric("settings_differ") == 1)
        assert differences(json.loads(site["e"].admin("/health"))) == set(texts) and site["e"].admin("/readyz")

        set_in(site, "e", "node", 'may_differ = ["attachments", "global_rooms.region"]')
        reload(site, "e")
        expect(site)
        misspelt = "--set=node.may_differ=attachment"
        assert "18003" in refused("check-config", "--config", site["e"].folder / "tigerchat.toml", misspelt)


def test_the_values_in_force_are_compared_during_a_rolling_change(tmp_path):
    with Site(tmp_path) as site:
        set_in(site, "a", "edge", "max_body_bytes = 16384")
        for name, origins in zip("abc", ["12", "21", "212"], strict=True):
            site[name].configure(f"[http]\norigins = {[f'http://localhost:{port}' for port in origins]}\n")
        expect(site.start())

        for name, purge in zip("abc", ["2h", "120m", "7200s"], strict=True):
            set_in(site, name, "timeouts", f'purge = "{purge}"')
        reload(site, "abc")
        steps = {"a": ["a, but is not set on b and c"], "b": ["a and b, but is not set on c"], "c": []}
        for name, places in steps.items():
            site.stop(name)
            site.spawn(name)
            assert "healthy" in site.ctl("wait")
            expect(site, *(f"timeouts.purge is set on {it}" for it in places))


def test_secrets_that_differ_are_named_and_never_shown(tmp_path, receiver):
    target, weak = receiver(), "password" * 4
    with Site(tmp_path, "ae") as site:
        for node in site.nodes.values():
            target.register(node, 'headers_file = "headers"\n')
            node.configure(key_table("default", "shared", "shared", "HS256"), shared=weak, headers=f"Key: {weak}")
        site.start()

        site["e"].configure("", shared=weak.upper(), secret=new_secret(), headers="Key: other")
        site["e"].add_token("eve")
        reload(site, "e")
        names = ["tenants.default.keys.shared", f"{WEBHOOK}.secret_file", f"{WEBHOOK}.headers_file"]
        texts = [f"{name} has one value on a, and another on e" for name in names]
        expect(site, "edge.tokens_file is set on e, but is not set on a", *texts)
        shown = site.ctl("status", "--json") + site["a"].admin("/health") + site["a"].admin("/metrics")
        assert weak not in shown and target.secret not in shown

        site["e"].configure("", shared=weak + "\r\n", secret=f"# Ours.\n{target.secret}", tokens="")
        reload(site, "e")
        expect(site, texts[2])


def test_a_key_that_was_revoked_on_only_some_nodes_is_named(tmp_path):
    with Site(tmp_path, "ae") as site:
        site.add_operator("eve", "admin")
        public = make_key(tmp_path / "leaked")
        for node in site.nodes.values():
            node.configure(key_table("default", "leaked", "leaked"), leaked=public)
        expect(site.start())

        edit(site, "a", lambda text: without(text, "nodes.eve", "tenants.default.keys.leaked"))
        reload(site, "a")
        expect(site, *(f"{it} is set on e, but is not set on a" for it in ("nodes.eve", "tenants.default.keys.leaked")))


def test_what_comes_from_the_directory_agrees_with_files_that_have_the_same(tmp_path):
    with Site(tmp_path, "a", flags=("--shards", 1)) as site:
        site.start().ctl("tenant", "create", "acme")
        site.ctl("config", "import")
        add_host(site, "e", "edge")
        site.ctl("wait")
        site.ctl("node", "rotate-key", "a")
        expect(site)


def test_a_standby_without_the_webhook_is_named_before_and_after_a_switch(tmp_path, receiver):
    target = receiver()
    with Regions(tmp_path, shards=1) as site:
        target.register(site["a"])
        for name in MAIN:
            site[name].configure('[global_rooms]\nregion = "eu"\n')
        site.begin().install_west()

        place = "in the region main, but is not set on x, y and z in the region west"
        texts = [f"{WEBHOOK} is set on a {place}", f"global_rooms.region is set on a, b and c {place}"]
        added = output(site, "region", "add", "west")
        assert "tigerctl recover" not in added
        site.heals()
        assert len(site.copies()["differences"]) == 2
        shown = subprocess.run(site.command("region", "status"), stdout=subprocess.PIPE, text=True, check=False).stdout
        for printed in (added, shown, output(site, "region", "switch", "west")):
            assert all(f"warning: {text}" in printed for text in texts), printed

        assert f"all nodes are ready, but no edge sends the webhook {WEBHOOK}" in site.ctl("wait")
        status = site.status()
        assert status["state"] != "healthy" and "webhook_unsent" in [it["cause"] for it in status["findings"]]
        assert 'tigerchat_webhook_is_sender{tenant="default",webhook="test"} 0' in site["a"].admin("/metrics")

        site.publish_everywhere("three", 3, WEST[0])
        target.register(site["x"])
        reload(site, "x")
        for room in site.rooms.values():
            assert [it["event"]["body"] for it in target.wait_for(room, 3)] == ["one", "two", "three"]
        assert "healthy" in site.ctl("wait")
