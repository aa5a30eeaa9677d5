"""Names the fields of the records that come from Sentry's SDKs.

The key of a web page is public, so anybody can send such a record. Everything that its sender chooses therefore lies
under PREFIX, where it cannot pass for a field that rules and views trust, such as `systemd.failed_unit`.
"""

PREFIX = "sentry."

# The only fields outside the prefix. The service comes from the key, and a key for web pages cannot name a host.
SERVICE = "service"
LEVEL = "level"
HOST = "host.name"
EXCEPTION_TYPE = "exception.type"
EXCEPTION_MESSAGE = "exception.message"
STACKTRACE = "exception.stacktrace"  # the whole chain of exceptions, as its platform would print it

# Each of these is a string that holds a JSON array of objects, the oldest first.
EXCEPTION = "sentry.exception"
BREADCRUMBS = "sentry.breadcrumbs"

# Source maps add these members to the frames in EXCEPTION. A mapped frame has only the first.
MINIFIED = "minified"  # the frame as it was sent, such as `https://shop.example/index.js:32:47842 in mj`
DEBUG_ID = "debug_id"
MAP_PROBLEM = "map_problem"

# These are derived when an event arrives, so that nodes can group it without decoding JSON.
FRAME = "sentry.frame"  # such as `cart.py:total`
FINGERPRINT = "sentry.fingerprint"  # Every event has one, and no log or check-in. By default it is `{{ default }}`.
TEMPLATE = "sentry.template"  # of a logger's call, such as `cannot sync %s`. It is stored only without an exception.

EVENT_ID = "sentry.event_id"
PLATFORM = "sentry.platform"
RELEASE = "sentry.release"
ENVIRONMENT = "sentry.environment"
TRACE_ID = "sentry.trace_id"
SPAN_ID = "sentry.span_id"
LOGGER = "sentry.logger"
TRANSACTION = "sentry.transaction"
SDK = "sentry.sdk"
SHORTENED = "sentry.shortened"  # the parts of the event that were cut to fit, separated by commas

USER_ID = "sentry.user.id"
USER_EMAIL = "sentry.user.email"
USER_NAME = "sentry.user.username"
REQUEST_METHOD = "sentry.request.method"
REQUEST_URL = "sentry.request.url"

# Each of these is followed by a dot and a name, as in `sentry.tags.plan`.
USER = "sentry.user"
REQUEST = "sentry.request"
TAGS = "sentry.tags"
EXTRA = "sentry.extra"
CONTEXTS = "sentry.contexts"
ATTRIBUTES = "sentry.attributes"  # of a log

# The fields of a cron job's check-in.
MONITOR = "sentry.monitor"
CHECK_IN_STATUS = "sentry.check_in.status"
CHECK_IN_ID = "sentry.check_in.id"
CHECK_IN_DURATION = "sentry.check_in.duration"  # in seconds
