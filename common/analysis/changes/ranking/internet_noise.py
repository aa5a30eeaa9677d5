"""Recognises the noise of the internet: refused logins, broken handshakes, and requests for pages that do not exist.

Scanners and password guessers cause such *refusals* on every public server, so ranking demotes findings about them. A
refusal stays important if the server is at fault, if the client is in the local network, or if a route that used to
work is now refused.
"""

import ipaddress
import math
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import lru_cache

from common.analysis.changes.baseline_periods import Timeline
from common.analysis.changes.ranking.message_kinds_behind_finding import is_due_to
from common.analysis.changes.service_series import ServiceSeries
from common.analysis.changes.time_series import Deviation, LineSeries, sum_steps
from common.error_tracking import merging_url_paths
from common.query.error_tracking import classify_record
from common.query.error_tracking.http_requests import Request
from common.query.error_tracking.wildcard_matching import ANY
from common.text.lazy_regex import lazy_regex

MIN_REQUESTS = 3  # Fewer show neither that a route worked, nor that it is refused.
MANY_BROKEN_LINKS = 20

# Only a server writes these, about a client that it has never let in. Each is long enough to mean nothing else.
_CLIENT_REJECTED = lazy_regex(
    r"(?i)\[preauth\]|(?:invalid|illegal) user .{0,40}from |failed (?:password|none|publickey|keyboard\S*) for"  # SSH
    r"|sshd:auth|\bpam \S+ more authentication|\) ignoring max retries|check pass; user unknown|break-in attempt"
    r"|identification string from|bad protocol version identification|authentication attempts exceeded for"
    r"|maxstartups|user \S+ from \S+ not allowed because|timeout before authentication"
    r"|\bufw block|fail2ban.{0,60}\] (?:found|ban|unban) |already banned"  # firewalls
    r"|lost connection after [^\d\s]+ (?:\(.{0,30}\) )?from |connect from unknown|non-smtp command"  # mail
    r"|hostname \S+ does not resolve to address|improper command pipelining|no auth attempts|ssl_accept(?: error|\()"
    r"|(?:too many errors|timeout) after [a-z-]+ (?:\(.{0,30}\) )?from \S+\[|illegal address syntax from"
    r"|connection (?:rate|concurrency) limit exceeded: \S+ from|(?:pregreet \S+|hangup) after \S+ from"
    r"|tls library problem.{0,100}(?:wrong version number|no shared cipher|(?:unknown|unsupported) protocol)"
    r"|(?:incomplete|invalid|length of) startup packet|unsupported frontend protocol|could not accept ssl"  # databases
    r"|no postgresql user name|\] bad handshake|got packets out of order|unauthenticated. host"
    r"|closed normally without authentication|which resembles \S+ itself"
    r"|(?:404|\b0) page not found:|\|page not found\||page not found: /|no route matches \["  # web
    r"|no route found for \W*(?:get|post|head)\b|actioncontroller::routingerror|(?:notfound|notallowed)httpexception"
    r"|disallowedhost|invalid http_host|not found or unable to stat|primary script unknown|client denied by server"
    r"|access forbidden by rule|directory index (?:of .{0,200} is )?forbidden|invalid (?:uri|method) in request"
    r"|invalid uri path|\[client .{0,80}file does not exist|no such file or directory\), client"
    r"|while ssl handshaking, client|provided via sni|bad request (?:version|syntax)|error parsing http request"
    r"|invalid http request received|client sent \S+ request without hostname|attempt to invoke directory as script"
    r"|(?:^|[^a-z] |warning |request )(?-i:Not Found): /(?!(?:etc|var|usr|opt|srv|mnt|run)/)"  # Django
)
# Clients write these too, such as a backup that cannot reach its server.
_BROKEN_SSH = lazy_regex(
    r"(?i)_exchange_identification|banner exchange|kex.protocol.error|protocol major versions|ssh_dispatch_run_fatal"
    r"|unable to negotiate with|bad packet length|received disconnect from|identification string"
    r"|(?:connection (?:closed|reset) by|disconnected from) \S+ port"
)
_SSH_SERVER = lazy_regex(r"(?i)sshd|^(?:(?:open)?ssh|sftp|auth|secure)(?:-server)?[ .@]")
# These may as well be about an application whose password is wrong, so the client's address decides.
_REFUSED_LOGIN = lazy_regex(
    r"(?i)\b(?:auth|authentication|log[io]n|sign.?in)(?: attempt)? (?:fail|refused|denied|rejected)|aborted login"
    r"|(?:failed|invalid|refused) (?:log[io]n|sign.?in)|(?:wrong|bad|invalid|incorrect) (?:password|credentials)"
    r"|access denied for user|no pg_hba|pg_hba.conf (?:rejects|line)|password (?:mismatch|does not match)"
    r"|is not allowed to connect|unknown user|authenticator failed for|relay access denied|noqueue: reject"
    r"|refused connect from|tls handshake error from|ip address \S+ could not be resolved: name or service not known"
)
_OUTGOING_CONNECTION = lazy_regex(
    r"(?i)(?:not|n't|unable to|failed to) (?:connect|send|authenticate to)|connect\w* to (?!this)|sqlstate|upstream"
    r"|\b(?:said|replied|responded|returned)\b|\brelay=|failed(?:;| on| at| to| for) (?:server|\W?https?:)|mysqli"
)
# With these, the server is at fault, whoever was refused.
_SERVER_FAULT = lazy_regex(
    r"(?i)no space left|too many open files|cannot allocate|out of memory|insufficient system storage"
    r"|server configuration (?:error|problem)|temporary (?:lookup|authentication) failure|target wsgi script"
    r"|certificate (?:has )?expired|expired certificate|cannot load certificate|no supported key exchange"
    r"|\[(?:crit|alert|emerg)\].{0,300}no such file|primary script unknown.{0,200}\"GET / "
)
# Scanners do not follow a page's links to its style sheets, scripts and images.
_LINKED_ASSET = lazy_regex(r"(?i)\.(?:css|js|png|jpe?g|gif|svg|webp|woff2?)[\",].{0,300}referr?er: ")
_ADDRESS = lazy_regex(r"(?<![\w.])\d{1,3}(?:\.\d{1,3}){3}\b|\b[23][0-9a-f]{3}:[0-9a-f]{1,4}:[0-9a-f:]{2,30}")
_LOOPBACK = lazy_regex(r"@'?localhost|\[local\]|(?<![\w:])::1\b")
_LOCAL_NETWORKS = tuple(
    map(ipaddress.ip_network, ("10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"))
)


def is_about_refused_outsiders(finding: Deviation, example: str, service: ServiceSeries, timeline: Timeline) -> bool:
    """Check whether a finding is only internet noise: more or fewer scanners and password guessers were turned away.

    `example` is an example line of the finding, or "" if none was fetched.
    """
    pattern = finding.series.key  # what all its lines share, or None for a total such as "all errors"

    # A drop or a total is noise if the lines about refused clients alone explain it.
    if finding.is_fall or pattern is None:
        return is_due_to(is_refusal, finding, service, timeline)
    if request := classify_record.request_of(pattern):
        return _is_scanner_request(request, finding, service, timeline)

    # A refusal because of a full disk or an expired certificate is the server's fault.
    if _SERVER_FAULT.search(example or pattern):
        return False
    if any(_says_client_was_rejected(finding.series.service, text) for text in (pattern, example)):
        # Scanners do not follow a page's links, so many new refusals of linked images or scripts mean a broken site.
        is_site_broken = finding.type == "new" and finding.lines >= MANY_BROKEN_LINKS and _LINKED_ASSET.search(example)
        return not is_site_broken

    # The only other noise is failed logins from outside.
    if not is_refusal(finding.series):
        return False
    # If the login came from this machine, or from the service itself, an application probably has a wrong password.
    is_own_login = _LOOPBACK.search(example) or _OUTGOING_CONNECTION.search(example)
    return not is_own_login and _is_from_outside(example, service, timeline)


def _is_from_outside(text: str, service: ServiceSeries, timeline: Timeline) -> bool:
    """Check whether the client that was refused in the line `text` is probably outside the local network."""
    addresses = []
    for candidate in _ADDRESS.findall(text):
        with suppress(ValueError):
            addresses.append(ipaddress.ip_address(candidate))
    if addresses:
        return any(all(address not in network for network in _LOCAL_NETWORKS) for address in addresses)
    # Without an address, only refusals on several earlier days show that outsiders can reach the service.
    periods = {period for kind in service.kinds if is_refusal(kind) for period in kind.steps}
    return len(periods.intersection(timeline.days.values())) > 1


def is_refusal(kind: LineSeries) -> bool:
    """Check whether a kind of message says that a client was refused, and the server is not at fault.

    Examples are a 404 and a failed login. For HTTP requests the status decides. For other lines it is the wording of
    the key, which is the text that all lines of the kind share.
    """
    key = kind.key or ""
    if request := classify_record.request_of(key):
        # Of the 5xx statuses, only those that scanners typically provoke (501 and 505) are refusals.
        return request.status.startswith("4") or (
            request.status >= "5" and request.status in merging_url_paths.SCANNER_STATUSES
        )
    if _SERVER_FAULT.search(key):
        return False
    if _says_client_was_rejected(kind.service, key):
        return True

    # A failed login counts only in plain text ("pattern"), not in an exception, and not if this service was the client
    # whose login failed.
    return (
        classify_record.category_of(key) == "pattern"
        and bool(_REFUSED_LOGIN.search(key))
        and not _OUTGOING_CONNECTION.search(key)
    )


@lru_cache(8)  # Ranking asks about one finding several times in a row, and the expressions are slow.
def _says_client_was_rejected(service: str | None, text: str) -> bool:
    """Check whether `text`, from a line of `service`, is a server's report that it has turned a client away.

    SSH clients describe a broken connection in the same words as servers, so those words count only from a server.
    """
    if _CLIENT_REJECTED.search(text):
        return True
    return bool(_BROKEN_SSH.search(text) and _SSH_SERVER.search(f"{service} {text}"))


def _is_scanner_request(request: Request, finding: Deviation, service: ServiceSeries, timeline: Timeline) -> bool:
    """Check whether a finding about failed requests comes from scanners, and not from a route that has broken."""
    # A refused request is a scanner's, unless the same request used to succeed and no longer does.
    if is_refusal(finding.series):
        return not _has_ceased_to_work(_successful_requests_like(request, service), finding, timeline)

    # Some servers answer scanners with a 5xx. Assume that only if the path is a favourite of scanners, and no request
    # for it has succeeded (an empty `steps` means no lines).
    return merging_url_paths.is_probe(request) and not _successful_requests_like(request, service).steps


def _has_ceased_to_work(successes: LineSeries, finding: Deviation, timeline: Timeline) -> bool:
    """Check whether the refusals in `finding` have replaced the `successes` of the same route.

    If the route broke, its successful requests stop or drop significantly. Refused scanners leave them unchanged.
    """
    earlier = successes.total(*timeline.history)
    if min(earlier, finding.lines) < MIN_REQUESTS:
        return False

    rate = earlier / sum(period.length_ms for period in timeline.history)

    # If the successes have stopped altogether, it is enough that the range should have had one.
    if successes.last_ms_before(timeline.range.end_ms) <= finding.began_ms:
        return rate * timeline.range.length_ms >= 1

    # Otherwise the missing successes must reach half of the refusals (or of the expected successes, if those are
    # fewer), and two standard deviations of a Poisson count.
    expected = rate * (finding.end_ms - finding.start_ms)
    missing = expected - successes.lines_between(timeline.range, finding.start_ms, finding.end_ms)
    half_of_refusals = min(finding.lines, expected) / 2
    standard_deviation = math.sqrt(expected)
    return missing >= half_of_refusals and missing >= 2 * standard_deviation


def _successful_requests_like(failed: Request, service: ServiceSeries) -> LineSeries:
    """Return one series of all successful requests that have the method and the path of a failed request.

    The failed path may be a template with wildcards.
    """
    # Turn the path into a pattern for `fnmatchcase`: escape "[", and spell the wildcard as "*".
    route = failed.path.replace("[", "[[]").replace(ANY, "*")
    successful = []
    for kind in service.kinds:
        request = classify_record.request_of(kind.key or "")
        # The status is a string, so this comparison accepts 1xx, 2xx and 3xx.
        if request and request.method == failed.method and request.status < "4":
            # A series may merge several similar paths, its `members`. Only those that fit the route count.
            for member in kind.members or [kind]:
                visit = classify_record.request_of(member.key or "")
                if visit and fnmatchcase(visit.path, route):
                    successful.append(member.steps)
    return LineSeries(service.total.service, sum_steps(successful))
