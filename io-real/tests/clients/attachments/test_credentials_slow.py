"""The sources of a store's credentials, and their renewal. All services are models on loopback."""

import os
import subprocess
from datetime import timedelta
from urllib.parse import parse_qsl, urlsplit

import pytest

from role_service import RoleService
from servers import BINARY, PATIENCE, wait_until
from stores import KEY, SECRET, describe
from test_attachments import PNG, ok, send, site_with
from test_store_owners import advice, user_in


@pytest.fixture
def site(tmp_path, model_store, monkeypatch):
    """Its node has no source of credentials yet."""
    for name in [it for it in os.environ if it.startswith("AWS_")]:
        monkeypatch.delenv(name)
    with site_with(tmp_path / "site", model_store.bucket()) as site:
        site.edit_all(lambda text: text.replace('credentials_file = "s3"', ""))
        yield site


@pytest.fixture(params=["sts", "container"])
def roles(request, site, tmp_path, monkeypatch):
    (tmp_path / "token").write_text("first+1\n")
    with RoleService() as service:
        for name, value in service.variables(request.param, tmp_path / "token").items():
            monkeypatch.setenv(name, str(value))
        yield service


def check_config(site):
    command = [BINARY, "check-config", "--config", site["a"].folder / "tigerchat.toml"]
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)


def query(grant):
    return dict(parse_qsl(urlsplit(grant["url"]).query))


def signing_key(chat):
    grant = ok(chat, "upload", room="r", **describe(PNG))
    ok(chat, "upload_cancel", room="r", attachment=grant["attachment"])
    return query(grant)["X-Amz-Credential"].split("/")[0]


def test_a_node_starts_during_an_outage_and_renews_its_role_with_the_current_token(site, roles, tmp_path):
    roles.is_down = True
    roles.lifetime = timedelta(seconds=4)
    ada = user_in(site.start(), "r")
    assert "503" in advice(site, "cannot renew its credentials")

    roles.is_down = False
    wait_until("it has a key", lambda: signing_key(ada) == "key-first+1")
    (tmp_path / "token").write_text("second")
    wait_until("the key is renewed", lambda: signing_key(ada) == "key-second")
    assert not [secret for secret in (SECRET, "first+1") if secret in site["a"].log.read_text()]


def test_a_roles_key_outlasts_a_reload_and_limits_the_lifetime_of_urls(site, roles):
    ada = user_in(site.start(), "r")
    wait_until("it has a key", lambda: signing_key(ada))
    roles.is_down = True
    assert "reloaded" in site["a"].reload()

    signed = query(ok(ada, "download", room="r", attachment=send(ada, "r")[0], lifetime=7200))
    assert signed["X-Amz-Security-Token"] == "session"
    assert 300 < int(signed["X-Amz-Expires"]) <= 3600


def test_a_backup_uses_a_role(site, roles, model_store, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", model_store.url)
    site.start().ctl("backup", "--to", "s3://chat/backups")
    assert model_store.bucket("chat/backups").objects()


def test_a_changed_file_is_read_without_a_signal_and_a_broken_one_keeps_the_key(site, monkeypatch):
    file = site["a"].folder / "s3"
    text = file.read_text()
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(file))
    ada = user_in(site.start(), "r")

    file.write_text("")
    advice(site, "cannot renew its credentials")
    assert signing_key(ada) == KEY

    file.write_text(text.replace("default", "other") + text.replace(KEY, "renewed"))
    wait_until("the default profile is used", lambda: signing_key(ada) == "renewed")


def test_a_file_with_several_profiles_needs_the_name_of_one(site, monkeypatch):
    file = site["a"].folder / "s3"
    file.write_text("".join(file.read_text().replace("default", name) for name in ("one", "two")))
    assert "the store needs credentials" in check_config(site).stderr

    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(file))
    assert "found one, two: set AWS_PROFILE" in check_config(site).stderr
    monkeypatch.setenv("AWS_PROFILE", "two")
    assert "is valid" in check_config(site).stdout
