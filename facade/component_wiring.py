"""Builds all parts of a facade from its configuration, and wires them together.

Both the built-in server (`facade.__main__`) and the entry point for WSGI servers (`facade.wsgi`) use it.
"""

import os
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path

from prometheus_client.core import GaugeMetricFamily, Metric

from common import config, hostport
from common.client import token_cache_file
from common.client.log_client import RetryPolicy
from common.cluster.cluster_id_gate import PROFILE_S, BlockingGate, Gate
from common.cluster.host_roster import Roster, RosterFile
from common.cluster.peer_version_check import ReleaseCheckingTransport
from common.cluster.process_cluster_id import IdFollower
from common.cluster.registry_client import Registration
from common.config.notify_reloading import DestinationKinds, LiveConfig
from common.data_folder import copy_detection
from common.error_tracking.error_line_definition import ERRORS
from common.errors import OverloadError
from common.formats.lines.catalog import FormatCatalog
from common.rpc.client import PooledTransport, WaitingTransport
from common.runtime import memory_budget
from common.security import curve_keyring
from common.security.tokens import LINK_DIGEST, Scope, Token, TokenFile, Tokens
from facade.api.application import create_app
from facade.api.handler_dependencies import AdapterState, ClusterHttps
from facade.api.health_and_status import client_limits, facade_documents
from facade.api.responses import StreamSemaphore
from facade.api.running_queries import RunningQueries
from facade.api.web_ui_files import page_documents
from facade.auth import sign_outs
from facade.auth.access import Access
from facade.auth.cluster_token_sync import POLL_S, ClusterTokens
from facade.auth.cross_site_protection import Origins
from facade.auth.sign_outs import SignOuts
from facade.auth.sso import SingleSignOn
from facade.client.client import Client
from facade.client.declined_item_counts import SAVE_S, DeclinedCounts
from facade.feature_wiring import ROUTES, AllServices, adapter_states, start_background_work, status_parts
from facade.greenlet_scheduler import Event, Scheduler
from facade.ingest.api.http_upload_adapter import SinkIntake
from facade.ingest.encoding.message_maker import MessageMaker
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.metrics import dropped_records, unmatched_records
from facade.ingest.store_request_body import Sink
from facade.openapi import OPENAPI_DOCUMENTS
from facade.query.client.live_subscriptions import Subscriptions
from facade.query.migrations.search_owners import OwnerBinder
from facade.status.metrics import FacadeMetrics
from facade.status.status_collection import INTERVAL_S, StatusCollector
from facade.status.topics import cluster_command, plain_command

# At most this many requests to one address are unanswered. A node accepts 768 from all clients
# (nodes.logging_node.service.CLIENT_REQUESTS).
IN_FLIGHT = 512


class Assembly:
    """The parts of a facade, wired together. Their background work runs on the scheduler until `stop` is set.

    Args:
        stop: set when the facade begins to shut down.
        own: host:port at which it listens; None if a WSGI server decides that.
        tokens, keys: the credentials of clients and of processes; None: no authentication.
        warnings: about unprotected interfaces of this facade.
        hosts: the roster, if this facade belongs to a host of `threefold serve`.
        path: the configuration file, whose changes of `[notify]` are followed.
        ca_pem: the certificate of the cluster's CA, if this facade serves HTTPS with it.
        is_for_owner_only: without tokens, other accounts may only send. A sign-in link from `serve` implies that.

    Attributes:
        app: the WSGI application, which must be called in a greenlet of the scheduler.
        sink: stores uploads, for `app` and for any other listener.
        metrics: served at `/metrics`.
        pools: the connections to registries and nodes.
        subscriptions: feeds the event streams.
        look_up_early: see `SharedDiscovery`.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        settings: config.Config,
        stop: Event,
        *,
        own: str | None,
        tokens: Tokens | None,
        keys: curve_keyring.Keyring | None,
        warnings: Sequence[str],
        hosts: RosterFile | None = None,
        path: Path | None = None,
        ca_pem: str = "",
        is_for_owner_only: bool = False,
    ) -> None:
        # The client, through which all other parts reach the registries and the nodes.
        policy = RetryPolicy(settings.facade.attempt_timeout_s, settings.facade.deadline_s)
        self.pools = pools = PooledTransport(keys, scheduler.loop, in_flight=IN_FLIGHT)

        # `identity` learns the cluster's id, and the gate refuses calls to processes of another cluster. The inner
        # layers refuse requests that an outdated node cannot handle, and block only the calling greenlet.
        identity = IdFollower.of(settings, hosts, own or "")
        transport = ReleaseCheckingTransport(WaitingTransport(pools, scheduler.wait))
        client = Client(
            scheduler,
            BlockingGate(identity, transport, scheduler.all, PROFILE_S),
            settings.registry.addresses,
            policy,
            memory_bytes=memory_budget.shares(settings).server,
            reset_after_s=settings.storage.assemble_s,
            abandon=pools.abandon,
        )
        self.look_up_early = client.connection.discovery.look_up_early

        # A message becomes readable within twice the deadline of a write, so a resumed stream looks back that far.
        self.subscriptions = subscriptions = Subscriptions(client, max_store_ms=int(2_000 * policy.deadline_s))
        streams = StreamSemaphore(settings.facade.streams)

        # What the adapters keep, and the tokens that were added or revoked for the whole cluster.
        folder = path.parent / settings.storage.directory if path else None
        _ensure_temporary_folder(folder)
        states = adapter_states(client, settings, folder)
        start_background_work(client, states.values(), stop)
        link_tokens = None if settings.authenticates_clients else _tokens_of_link(is_for_owner_only=is_for_owner_only)
        tokens = tokens or link_tokens
        cluster_tokens, ended_sign_ins = (
            _follow_credentials(client, tokens, folder, stop, are_required=not link_tokens) if tokens else (None, None)
        )

        # The status of the cluster, and the metrics and documents that show it.
        listed_address = hosts.roster.own if hosts else own or ""  # The registries list this facade under it.
        filters = Filters(settings.filters, has_topics=bool(settings.topics))
        collector = StatusCollector(
            client,
            parts=status_parts(client),
            own=listed_address,
            settings=settings.shared(),
            warnings=warnings,
            config_warnings=filters.warnings,
            auth_warnings=partial(_credential_warnings, [cluster_tokens, ended_sign_ins, *states.values()]),
            command_of=partial(cluster_command, settings, path) if path else plain_command,
            is_single_host=lambda: bool(hosts and len(hosts.roster.hosts) == 1),
            roster=lambda: hosts.roster if hosts else None,
        )
        self.metrics = metrics = FacadeMetrics(collector)
        queries = RunningQueries()
        documents = facade_documents(
            client, collector, client_limits(settings), draining=stop.is_set, long_queries=queries.longest
        )

        # The parts that turn posted records into stored messages. `at_risk_until_ms` tells up to which time a topic's
        # size limit may soon remove messages.
        size_limited = {name for name, topic in settings.all_topics.items() if topic.retention_gb}
        maker = MessageMaker(
            settings.limits,
            retention_days=settings.storage.retention_days,
            topics=settings.topics,
            days_in_force=collector.retention_days,
            at_risk_until_ms=lambda topic: collector.at_risk_until_ms(topic) if topic in size_limited else 0,
        )
        formats = FormatCatalog(settings.formats, detects=settings.storage.detect_formats)
        self.sink = Sink(client, maker, filters, formats)
        declined = DeclinedCounts(client)
        scheduler.repeat(SAVE_S, declined.save, stop)

        # The application itself.
        services = AllServices(
            client=client,
            intake=SinkIntake(self.sink, settings.all_topics),
            subscriptions=subscriptions,
            streams=streams,
            documents=documents | page_documents(ERRORS) | OPENAPI_DOCUMENTS,
            metrics=metrics,
            queries=queries,
            cluster_tokens=cluster_tokens,
            sign_outs=ended_sign_ins,
            adapter_states=states,
            declined=declined,
            access=Access(
                tokens,
                settings.limits.client_rate,
                SingleSignOn(settings.sso, settings.roles.values()) if settings.sso.secret_sha256 else None,
                # If root runs the host, its files and its commands' sockets belong to the data folder's owner.
                owners={0, os.geteuid(), folder.stat().st_uid if folder else 0} if link_tokens else (),
                has_ended=ended_sign_ins.has_ended if ended_sign_ins else lambda _: False,
            ),
            maker=maker,
            sink=self.sink,
            cluster_id=lambda: identity.profile.cluster_id,
            backup_ms=lambda: collector.backup_ms,
            formats=formats,
            topics=settings.all_topics,
            destinations=DestinationKinds(LiveConfig(settings, path, os.environ)),
            # This is the reason why the data folder may be a copy, or "" if there is none.
            doubt=copy_detection.why_archive_is_read_only(folder, settings) if folder else "",
            cluster_https=ClusterHttps(ca_pem, hosts) if ca_pem and hosts else None,
            has_peers=lambda: bool(hosts and len(hosts.roster.active) > 1),
            host_entries=lambda: hosts.roster.entries if hosts else (),
        )
        self._abandoned_uploads = services.abandoned_uploads
        self.app = create_app(ROUTES, services, _origins(settings, own))
        metrics.add(partial(_open_streams, streams))
        metrics.add(partial(dropped_records, filters))
        metrics.add(partial(unmatched_records, self.sink.formats))

        # The background work.
        client.connection.watch(stop)
        scheduler.repeat(INTERVAL_S, collector.watch, stop)
        registration = None
        # A facade that listens on all interfaces, or wherever a WSGI server decides, has no address to register.
        if own and hostport.split(listed_address)[0] not in hostport.EVERYWHERE:
            registration = Registration(
                scheduler.loop, Gate(identity, pools), client.registries, name="facade", address=listed_address
            )

        def use_roster(roster: Roster) -> None:
            """Follow the hosts of the cluster as they are added or removed."""
            identity.use_roster(roster)
            client.connection.discovery.use_roster(roster)
            if registration:
                registration.use_registries(roster.registries)

        if hosts:
            use_roster(hosts.roster)
            scheduler.repeat(hosts.pause_s, partial(hosts.refresh, use_roster), stop)
        if registration:
            registration.renew()
            stop.then(registration.deregister)

    def refusal_of_batch(self, body_bytes: int, is_compressed: bool) -> OverloadError | None:
        """Return the error with which `app` would refuse any batch of this length now, or None."""
        if self._abandoned_uploads.awaits_retries:
            return None
        return self.sink.refusal_of(body_bytes, is_compressed=is_compressed)


def _origins(settings: config.Config, own: str | None) -> Origins:
    """Build the cross-origin policy of the facade that listens at `own` (host:port, or None if unknown).

    If clients must authenticate, any host name is accepted, because a page of another site has no credentials.
    """
    host, _port = hostport.split(own or settings.facade.address)
    known_hosts = None if settings.authenticates_clients else (host, *settings.facade.hosts)

    # A facade that is not bound to one IP address also answers browsers that address it by any IP address.
    return Origins(
        known_hosts,
        any_address=own is None or host in hostport.EVERYWHERE or hostport.is_name(host),
        allowed=settings.facade.cors_origins,
    )


def _tokens_of_link(*, is_for_owner_only: bool) -> Tokens | None:
    """Return the token of the sign-in link of a `threefold serve` without tokens, or None if this facade is open.

    A facade that `serve` has not started does not know the link, so it begins without any token.
    """
    if digest := os.environ.get(LINK_DIGEST):
        return Tokens(TokenFile((Token("sign-in-link", (Scope.ADMIN,), digest),)))
    return Tokens(TokenFile(())) if is_for_owner_only else None


def _ensure_temporary_folder(data_folder: Path | None) -> None:
    """Use the data folder for temporary files if no usual folder is writable, as in a read-only container.

    Large request bodies and loaded source maps need such files. They have no names, so none is left behind.
    """
    try:
        tempfile.gettempdir()
    except FileNotFoundError:
        if data_folder:
            tempfile.tempdir = str(data_folder.absolute())


def _follow_credentials(
    client: Client, tokens: Tokens, folder: Path | None, stop: Event, *, are_required: bool
) -> tuple[ClusterTokens, SignOuts]:
    """Start polling for the cluster's added and revoked tokens, which are applied to `tokens`, and for sign-outs.

    Polling ends when `stop` is set. Files in `folder` keep these changes across restarts. Unless tokens `are_required`,
    most hosts never see one, so polling begins with the first.
    """
    cluster_tokens = ClusterTokens(client, tokens, folder / token_cache_file.FILE if folder else None)
    ended_sign_ins = SignOuts(client, folder / sign_outs.FILE if folder else None)
    for credentials in (cluster_tokens, ended_sign_ins):
        client.scheduler.repeat(POLL_S, credentials.poll if are_required else credentials.poll_if_in_use, stop)
    if are_required:
        client.scheduler.repeat(POLL_S, OwnerBinder(client, cluster_tokens).poll, stop)
    return cluster_tokens, ended_sign_ins


def _credential_warnings(keepers: Iterable[ClusterTokens | SignOuts | AdapterState | None]) -> list[str]:
    """Return the warnings for the status if this facade might accept a revoked token, cookie or key."""
    return [warning for keeper in keepers if keeper for warning in keeper.warnings()]


def _open_streams(streams: StreamSemaphore) -> Iterator[Metric]:
    yield GaugeMetricFamily("threefold_streams_open", "Open streams", streams.open)
