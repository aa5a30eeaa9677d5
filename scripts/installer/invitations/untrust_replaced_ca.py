"""Keeps a replaced CA of the cluster out of the certificates that a host's collector, and other clients, trust."""

import re

from cryptography import x509
from cryptography.x509.oid import NameOID

from common.cluster.host_roster import https_url
from common.security import certificate_authority
from scripts.client.connection import split_urls
from scripts.installer import collector_service
from scripts.machine.files_programs_systemd import Machine
from scripts.shared.local_systemd_service import SECRETS, LocalHost

_PEM = re.compile(r"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----\n?", re.DOTALL)


def with_cluster_ca(trusted: str, ca_pem: str) -> str:
    """Return the PEM certificates `trusted`, with every CA of a Threefold cluster removed and `ca_pem` put first."""
    return ca_pem + _PEM.sub(lambda block: "" if _is_cluster_ca(block[0]) else block[0], trusted)


def replace_cluster_ca(machine: Machine, host: LocalHost) -> None:
    """In the certificates that this machine's collector trusts, replace an earlier cluster CA with the current one.

    Nothing changes if the collector trusts no CA that Threefold has made, or if it sends to another cluster.
    """
    trusted = machine.read(collector_service.CERTIFICATES)
    trusts_cluster_ca = any(map(_is_cluster_ca, _PEM.findall(trusted)))
    if not trusts_cluster_ca or not _sends_to_own_cluster(machine, host):
        return
    updated = with_cluster_ca(trusted, certificate_authority.read_authority(machine.path(SECRETS)).pem)
    if updated != trusted:
        machine.write(collector_service.CERTIFICATES, updated)


def _sends_to_own_cluster(machine: Machine, host: LocalHost) -> bool:
    """Check whether this machine's collector sends to a host of this host's cluster.

    This is also true if no collector is configured, because then no other cluster depends on the trusted certificates.
    """
    roster = host.roster()
    if roster is None or not machine.has(f"{SECRETS}/{certificate_authority.CERTIFICATE}"):
        return False
    urls = collector_service.read_variables(machine).get("FACADE_URL")
    if not urls:
        return True
    own_urls = {host.load(host.served).facade.local_url, *map(https_url, roster.active)}
    return any(url.rstrip("/") in own_urls for url in split_urls(urls))


def _is_cluster_ca(pem: str) -> bool:
    """Check whether Threefold has made a certificate, judging by the organization in its subject."""
    try:
        subject = x509.load_pem_x509_certificate(pem.encode()).subject
    except ValueError:
        return False
    organizations = subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)
    return any(name.value == certificate_authority.ORGANIZATION for name in organizations)
