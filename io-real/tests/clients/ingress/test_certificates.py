"""Renewal and expiry of an edge's certificate."""

import contextlib
import shutil
import socket
import ssl
import subprocess
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from clients import Chat
from proxies import stop
from servers import BINARY, PATIENCE, Node, free_ports, init, wait_until
from transports import Quic

Serve = Callable[..., Node]
PEM, EXPIRY = serialization.Encoding.PEM, "certificate_expiry_timestamp_seconds"


def issue(folder: Path, days_left: int) -> x509.Certificate:
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=other")
    end = datetime.now(UTC) + timedelta(days_left)
    builder = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
    identifier = x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key())
    builder = builder.add_extension(identifier, critical=False)
    certificate = builder.not_valid_before(end - timedelta(90)).not_valid_after(end).sign(key, hashes.SHA256())
    folder.mkdir(exist_ok=True)
    (folder / "tls.pem").write_bytes(certificate.public_bytes(PEM))
    (folder / "tls.key").write_bytes(
        key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    return certificate


def served(port: int) -> x509.Certificate:
    return x509.load_pem_x509_certificate(ssl.get_server_certificate(("127.0.0.1", port), timeout=PATIENCE).encode())


def run(*arguments: object) -> subprocess.CompletedProcess[str]:
    return subprocess.run([BINARY, *map(str, arguments)], capture_output=True, text=True, timeout=PATIENCE, check=False)


def test_a_secret_that_is_swapped_as_by_a_kubelet_is_served_on_each_port(serve: Serve, tmp_path: Path) -> None:
    _, new = issue(tmp_path / "old", 10), issue(tmp_path / "new", 80)
    for link, target in {"..data": "old", "..next": "new", "crt": "..data/tls.pem", "key": "..data/tls.key"}.items():
        (tmp_path / link).symlink_to(target)
    node = serve({"tls.certificate_file": tmp_path / "crt", "tls.key_file": tmp_path / "key", "http.http3": "true"})
    node.ca = tmp_path / "crt"
    before = Chat(f"wss://localhost:{node.port}/v1/ws", node.tokens["ada"], ssl=node.tls())
    (tmp_path / "..next").replace(tmp_path / "..data")
    wait_until("the new one is served", lambda: served(node.port) == new)
    assert served(node.line_tls_port) == new
    with contextlib.closing(Quic(node, node.tokens["ada"])) as client:
        assert client("GET", "/me") == before.call("whoami")["whoami"]
    assert node.metric(EXPIRY) == new.not_valid_after_utc.timestamp()
    assert node.metric("certificate_lifetime_seconds") == 90 * 86400


def test_an_expired_certificate_is_reported_and_replaces_no_valid_one(serve: Serve) -> None:
    node = serve()
    valid, expired = served(node.port), issue(node.folder, -1)
    cause = f"the certificate expired at {expired.not_valid_after_utc:%FT%TZ}"
    assert cause in run("check-config", "--config", node.folder / "tigerchat.toml").stdout
    assert cause in (log := node.reload()) and "configuration reloaded" in log
    assert (served(node.port), node.metric(EXPIRY)) == (valid, valid.not_valid_after_utc.timestamp())
    stop(node)
    node.start()
    assert "clients refuse the certificate in use: 18009" in node.log.read_text()
    assert node.metric(EXPIRY) == expired.not_valid_after_utc.timestamp()


def test_a_certificate_expires_with_its_issuer_and_status_says_so(serve: Serve, tmp_path: Path) -> None:
    node = serve()
    valid, chain = served(node.port), [issue(tmp_path / "new", 30), issue(tmp_path / "issuer", -1)]
    (node.folder / "tls.pem").write_bytes(b"".join(it.public_bytes(PEM) for it in chain))
    shutil.copyfile(tmp_path / "new/tls.key", node.folder / "tls.key")
    status = ["ctl", "status", "--config", tmp_path / "operator/tigerchat.toml"]
    wait_until("status names it", lambda: "the certificate expired at" in run(*status).stdout)
    assert served(node.port) == valid


def test_the_certificate_of_init_suits_apple_and_is_renewed_under_its_authority(serve: Serve, tmp_path: Path) -> None:
    node = serve()
    old = served(node.port)
    (node.folder / "tls.pem").chmod(0o440)
    assert "tls.pem: renewed" in run("renew-certificates", tmp_path).stdout
    wait_until("the new one is served", lambda: served(node.port) != old)
    new = served(node.port)
    assert new.serial_number != old.serial_number and (node.folder / "tls.pem").stat().st_mode & 0o777 == 0o440
    assert all(it.not_valid_after_utc - it.not_valid_before_utc < timedelta(825) for it in (old, new))
    node.tls().wrap_socket(socket.create_connection(("127.0.0.1", node.port)), server_hostname="localhost").close()


def test_renewal_keeps_other_certificates_and_makes_no_authority(tmp_path: Path) -> None:
    first = free_ports(8)
    init(tmp_path, a=first, b=first + 4)
    other = issue(tmp_path / "a", 10)
    shutil.rmtree(tmp_path / "b")
    assert "b/tls.pem: issued" in run("renew-certificates", tmp_path).stdout
    assert (tmp_path / "a/tls.pem").read_bytes() == other.public_bytes(PEM)
    assert 'found "z"' in run("renew-certificates", tmp_path, "z").stderr
    for name in ("ca.pem", "ca.key"):
        (tmp_path / "operator" / name).unlink()
    assert "ca.key" in run("renew-certificates", tmp_path).stderr and not (tmp_path / "operator/ca.key").exists()
