"""The manual's recipes with the token shapes of their providers, and the settings that they use."""

import json
import re
import time

import pytest

from issuers import Key
from logins import accepted, add_key, chat, command, configure, replace, url_table, whoami
from servers import ROOT

UUID = "7e37ee4c-0000-4000-8000-54ecf727bdaa"
MANUAL = (ROOT / "docs/operating/identity-providers.md").read_text()
RECIPES = dict(re.findall(r"^## (\w+)\n.*?```toml\n(.*?)```", MANUAL, re.DOTALL | re.MULTILINE))
# The lifetime and claims of a login, and changes that must each be refused.
SHAPES = {
    "Auth0": (
        86_400,
        {
            "iss": "https://DOMAIN/",
            "sub": f"samlp|corporate-directory|{UUID}@example.com",
            "aud": ["API_IDENTIFIER", "https://DOMAIN/userinfo"],
            "azp": "web",
            "scope": "openid profile",
        },
        [{"aud": "web"}],
    ),
    "Cognito": (
        3_600,
        {
            "iss": "https://cognito-idp.REGION.amazonaws.com/POOL_ID",
            "sub": UUID,
            "client_id": "MOBILE_CLIENT_ID",
            "token_use": "access",
            "cognito:groups": ["staff"],
        },
        [{"client_id": "other"}, {"client_id": None}, {"aud": "other"}, {"aud": "WEB_CLIENT_ID", "token_use": "id"}],
    ),
    "Entra": (
        86_400,
        {
            "iss": "https://login.microsoftonline.com/DIRECTORY_ID/v2.0",
            "sub": "pairwise",
            "oid": UUID,
            "aud": "API_CLIENT_ID",
            "scp": "files chat",
            "groups": [UUID] * 200,
        },
        [{"scp": "chat.admin"}, {"scp": None}, {"aud": "other"}],
    ),
    "Firebase": (
        3_600,
        {
            "iss": "https://securetoken.google.com/PROJECT_ID",
            "sub": "u" * 128,
            "aud": "PROJECT_ID",
            "firebase": {"identities": {}, "sign_in_provider": "google.com"},
        },
        [{"firebase": {"sign_in_provider": "anonymous"}}, {"aud": "other"}],
    ),
    "Keycloak": (
        300,
        {
            "iss": "https://HOST/realms/REALM",
            "sub": f"f:{UUID}:{UUID}",
            "aud": "account",
            "azp": "CLIENT_ID",
            "typ": "Bearer",
        },
        [{"azp": "other"}, {"azp": "other CLIENT_ID"}, {"typ": "ID"}, {"events": {"backchannel-logout": {}}}],
    ),
    "Clerk": (
        60,
        {
            "iss": "https://FRONTEND_API",
            "sub": "user_2abc",
            "azp": "https://APP_HOST",
            "sid": "sess_1",
            "sts": "active",
        },
        [{"azp": "https://other"}, {"sts": "pending"}],
    ),
    "Supabase": (
        3_600,
        {
            "iss": "https://PROJECT_REF.supabase.co/auth/v1",
            "sub": UUID,
            "aud": "authenticated",
            "role": "authenticated",
            "is_anonymous": False,
        },
        [{"is_anonymous": True}, {"is_anonymous": None}, {"aud": "anon"}],
    ),
}


@pytest.mark.parametrize("provider", sorted(RECIPES | SHAPES))
def test_a_recipe_admits_only_the_users_of_its_application(serve, issuer, provider):
    node, key = serve(), Key("ES256" if provider == "Supabase" else "RS256", "k1")
    recipe, hosts = re.subn(r'(?<=jwks_url = ")https://[^/]+', issuer([key]).url, RECIPES[provider])
    assert hosts == 1
    assert "reloaded" in configure(node, recipe)
    (lifetime, claims, wrong), now = SHAPES[provider], int(time.time())
    claims = claims | {"iat": now - 300 * (provider == "Entra"), "exp": now + lifetime}
    assert accepted(node, key.sign(**claims)) == claims.get("oid", claims["sub"])
    assert "publish" in chat(node, key.sign(**claims)).join("general").call("publish", room="general", body=1)
    for change in [*wrong, {"iss": "https://other"}]:
        assert whoami(node, key.sign(**claims | change)) == 10005, change
    assert "under [tenants" not in command(node, "check-config")


def test_conditions_choose_among_the_tables_of_one_url(serve, issuer):
    node, key = serve(), Key("EdDSA", "a")
    url, staff = issuer([key]).url, '{ "https://app.test/access".roles = ["staff", 7] }'
    configure(node, url_table(url, f"required_claims = {staff}"))
    member, visitor = (key.sign(**{"https://app.test/access": {"roles": ["x", role]}}) for role in (7, "y"))
    accepted(node, member)
    assert "required_claims" in chat(node).call("connect", token=visitor)["error"]["message"]
    configure(node, url_table(url, f"refused_claims = {staff}\ndefault_cap = {{}}", name="visitors"))
    assert ["error" in chat(node, token).call("room_open", room="a") for token in (member, visitor)] == [False, True]
    assert "set issuer under [tenants.default.keys.idp]" in command(node, "check-config")


def test_unusable_rules_are_refused(serve):
    node, key = serve(), Key("EdDSA")
    add_key(node, key)
    for line in [
        "audience = []",
        'required_claims = ["azp"]',
        "required_claims = { a = {} }",
        "refused_claims = { a = [] }",
        'iat_offset = "1h"',
    ]:
        assert "18003" in configure(node, line + "\n"), line
        replace(node, line)
    node.configure('audience = ["a", "b"]\n[tenants.acme]\nid = 2\naudience = ["c", "b"]\n')
    assert "the same key" in add_key(node, key, "acme")


def test_renamed_claims_leave_their_usual_names_to_the_provider(serve):
    node, key = serve(), Key("ES256")
    add_key(node, key, text=key.private)
    foreign = {"tenant": {"id": 1}, "cap": 7, "server": "eu-1"}
    assert "`cap` must be" in chat(node).call("connect", token=key.sign(**foreign))["error"]["message"]
    configure(node, "".join(f'{name}_claim = "chat.{name}"\n' for name in foreign))
    own = [{}, {"tenant": "default"}, {"tenant": "acme"}, {"server": True}]
    assert [whoami(node, key.sign(**foreign, chat=it)) for it in own] == ["ada", "ada", 10005, 10005]
    configure(node, "required_claims = { a.b = true }\n")
    minted = command(node, "token", "ada", "--key", "default_es256", "--cap", "a=read,write")
    assert chat(node, minted).join("a").call("room_open", room="b")["error"]["code"] == 10006


def test_a_revocation_separates_tokens_whose_iat_is_set_back(serve):
    node, key = serve(), Key("ES256")
    add_key(node, key)
    configure(node, 'iat_offset = "5m"\n')
    revoked = int(chat(node, node.mint("app", "--server")).call("revoke", user="ada")["revoke"]["before"]) / 1000
    assert [whoami(node, key.sign(iat=revoked + shift)) for shift in (-301, -299, -1)] == [10015, "ada", 10015]


def test_a_fetched_key_has_one_algorithm(serve, issuer):
    node, named, unnamed, curve = serve(), Key("PS256", "a"), Key("RS512", "b"), Key("ES384", "c")
    server = issuer([])
    server.body = json.dumps({"keys": [named.jwk() | {"alg": "PS256"}, unnamed.jwk(), curve.jwk()]}).encode()
    configure(node, url_table(server.url))
    assert accepted(node, named.sign()) == accepted(node, curve.sign()) and whoami(node, unnamed.sign()) == 10005
    configure(node, 'algorithm = "RS512"\n')
    named.algorithm = "RS512"
    assert [whoami(node, key.sign()) for key in (named, unnamed, curve)] == [10005, "ada", 10005]
