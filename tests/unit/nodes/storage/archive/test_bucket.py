"""Tests of the object store, on a folder and on an S3 mock that answers as real stores do."""

import random
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor

import pytest

from common.errors import StoreError
from nodes.storage.archive.bucket import ATTEMPTS, Bucket
from tests.support.s3 import PREFIX, Fault, s3_mock
from tests.support.selection.cases import quick_only

SECRET = "hunter2"  # noqa: S105
DATA = random.Random(0).randbytes(2_000_000)
OPERATIONS = {
    "get": lambda bucket: bucket.get("a"),
    "get_ranges": lambda bucket: bucket.get_ranges("a", [(0, 1)]),
    "size": lambda bucket: bucket.size("a"),
    "names": lambda bucket: bucket.names("history"),
    "create": lambda bucket: bucket.create("a", b"1"),
    "delete": lambda bucket: bucket.delete("a"),
    "probe": lambda bucket: bucket.probe(),
}
CONFLICT, INTERNAL = Fault(409, "ConditionalRequestConflict"), Fault(500, "InternalError")


@pytest.fixture(autouse=True)
def s3():
    """The mock, with dummy keys and its endpoint in the environment."""
    with s3_mock() as server, server.in_environment():
        yield server


@pytest.fixture
def bucket(s3):
    """A bucket in the mock."""
    return Bucket(s3.url)


@pytest.fixture(params=["s3", "folder"])
def any_bucket(request, s3, tmp_path):
    """A bucket of each kind."""
    return Bucket(s3.url if request.param == "s3" else f"file://{tmp_path}/bucket")


def error_of(operation, *arguments):
    """The message of the StoreError that a call raises. It is one line, and its traceback shows no secret."""
    with pytest.raises(StoreError) as raised:
        operation(*arguments)
    assert SECRET not in "".join(traceback.format_exception(raised.value))
    assert "\n" not in str(raised.value)
    return str(raised.value)


def has_checksum(request):
    """True if a request has a header that Object Lock accepts."""
    return any(name.lower().startswith(("content-md5", "x-amz-checksum-")) for name in request.headers)


@pytest.mark.slow
def test_objects_are_created_read_listed_and_deleted(any_bucket, s3):
    """A missing object is None, and deleting it is no error. A listing has all of its pages."""
    s3.page_size, names = 2, [f"history/{number}" for number in range(5)]
    assert all(any_bucket.create(name, b"abcdef") for name in [*names, "manifest/1"])

    assert names == sorted(any_bucket.names("history"))
    assert b"abcdef" == any_bucket.get(names[0])
    assert 6 == any_bucket.size(names[0])
    assert [b"ef", b"ab"] == any_bucket.get_ranges(names[0], [(4, 6), (0, 2)])
    for _ in range(2):
        any_bucket.delete(names[0])
    assert names[1:] == sorted(any_bucket.names("history"))
    assert [None] * 3 == [OPERATIONS[name](any_bucket) for name in ("get", "get_ranges", "size")]
    assert "" == any_bucket.failure


@pytest.mark.slow
def test_create_says_whether_the_object_has_our_bytes(any_bucket):
    """It can be repeated, and never overwrites. Of several writers exactly one wins."""
    assert [True, True, False] == [any_bucket.create("a", data) for data in (b"1", b"1", b"2")]
    assert b"1" == any_bucket.get("a")
    with ThreadPoolExecutor(16) as threads:
        created = list(threads.map(lambda number: any_bucket.create("b", b"%d" % number), range(16)))
    assert 1 == sum(created)
    assert b"%d" % created.index(True) == any_bucket.get("b")


@pytest.mark.slow
def test_the_counters_are_exact_with_many_threads(any_bucket):
    """Each range is a request."""
    any_bucket.create("a", b"abcdef")

    def read(_):
        return any_bucket.get("a"), any_bucket.get_ranges("a", [(0, 1), (3, 5)])

    with ThreadPoolExecutor(16) as threads:
        assert [(b"abcdef", [b"a", b"de"])] * 160 == list(threads.map(read, range(160)))
    assert 1 + 3 * 160 == any_bucket.requests
    assert 9 * 160 == any_bucket.received_bytes


@pytest.mark.slow
def test_threads_do_not_wait_for_each_other(bucket, s3):
    """The store answers only when 16 requests are in flight."""
    bucket.create("a", b"1")
    barrier = threading.Barrier(16, timeout=30)
    s3.hook = lambda _request: (barrier.wait(), None)[1]
    with ThreadPoolExecutor(16) as threads:
        assert [b"1"] * 16 == list(threads.map(lambda _: bucket.get("a", timeout_s=90), range(16)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("variable", "value", "flaw"),
    [
        ("AWS_ENDPOINT_URL", "{address}", "http:// or https://"),
        ("AWS_ENDPOINT_URL", "ftp://{address}", "http:// or https://"),
        ("AWS_ENDPOINT_URL", "http://{address} ", "white space"),
        ("AWS_ENDPOINT_URL", " http://{address}", "white space"),
        ("AWS_ENDPOINT_URL", "http://{address}\n", "line break"),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:99999", "malformed"),
        ("AWS_ENDPOINT_URL", "http://{address}/?a", "malformed"),
        ("AWS_ENDPOINT_URL", f"http://user:{SECRET}@{{address}}", "malformed"),
        ("AWS_ENDPOINT_URL", "", "empty"),
        ("AWS_ENDPOINT_URL_S3", "{address}", "http:// or https://"),
        ("AWS_ACCESS_KEY_ID", f"{SECRET}\n", "line break"),
        ("AWS_ACCESS_KEY_ID", f"{SECRET}é", "invalid character"),
        ("AWS_SECRET_ACCESS_KEY", f"{SECRET}\r", "line break"),
        ("AWS_SECRET_ACCESS_KEY", f"{SECRET} ", "white space"),
        ("AWS_SESSION_TOKEN", f"{SECRET}\n{SECRET}", "line break"),
        ("AWS_SESSION_TOKEN", f"{SECRET}\x7f", "invalid character"),
        ("AWS_REGION", "us-east-1\n", "line break"),
        ("AWS_DEFAULT_REGION", "US East", "white space"),
    ],
)
def test_a_malformed_variable_is_named(bucket, s3, variable, value, flaw):
    """Every method says what is wrong and gives an example. Nothing is sent, and it works after a correction."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(variable, value.format(address=f"127.0.0.1:{s3.server_port}"))
        (message,) = {error_of(operation, bucket) for operation in OPERATIONS.values()}

    assert all(part in message for part in (f"{variable} ", flaw, "such as"))
    assert message == bucket.failure
    assert {} == s3.requests
    assert bucket.create("a", b"1")


@pytest.mark.parametrize(
    ("variable", "value"),
    [("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "maybe"), ("AWS_CHECKSUM_ALGORITHM", "md4"), ("AWS_REQUEST_PAYER", "me")],
)
def test_a_further_variable_that_obstore_rejects_is_named(bucket, monkeypatch, variable, value):
    """Its own message has only the value."""
    monkeypatch.setenv(variable, value)
    assert variable in error_of(bucket.get, "a")


def test_half_of_a_key_pair_names_the_other_half(bucket):
    """The role of the host is no substitute for it."""
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("AWS_SECRET_ACCESS_KEY")
        assert "AWS_SECRET_ACCESS_KEY is not set" in error_of(bucket.get, "a")


@pytest.mark.slow
def test_a_panic_of_obstore_is_a_store_error(bucket):
    """The address passes the validation, and obstore cannot parse it."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.256")
        assert "AWS_ENDPOINT_URL" in error_of(bucket.get, "a")


@pytest.mark.parametrize(
    "url",
    ["logs/a", "s3://", "s3://my logs/a", "s3://logs//a", "s3://logs/../a", f"s3://key:{SECRET}@logs", "file://a/b"],
)
def test_a_malformed_url_gets_an_example(url):
    """The message does not repeat it, because it may contain a password."""
    assert "file:///mnt/archive" in error_of(Bucket(url).get, "a")


def test_unusual_but_valid_settings_work(s3):
    """A secret may have spaces inside, a token may be empty, and a variable with lower precedence is ignored."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_ENDPOINT_URL_S3", f"{s3.environ['AWS_ENDPOINT_URL']}/")
        patch.setenv("AWS_ENDPOINT_URL", "")
        patch.setenv("AWS_SECRET_ACCESS_KEY", "a dummy é")
        patch.setenv("AWS_SESSION_TOKEN", "")
        assert all(Bucket(url).create("a", b"1") for url in ("s3://logs", "s3://logs/my logs/2026/"))
    assert {"a", "my logs/2026/a"} == s3.objects.keys()


@pytest.mark.sampled
@pytest.mark.parametrize(
    "fault",
    [
        Fault(503, "SlowDown"),
        Fault(),
        pytest.param(Fault(stall_after=0), marks=pytest.mark.slow),
        Fault(stall_after=100_000),
    ],
)
def test_a_failed_or_stalled_download_is_retried(bucket, s3, fault):
    """The caller notices nothing."""
    bucket.create("a", DATA)
    s3.fail_next("GET", fault)

    assert DATA == bucket.get("a", timeout_s=3)
    assert s3.requests["GET"] > 1
    assert "" == bucket.failure


@pytest.mark.slow
def test_a_range_without_a_response_is_retried(bucket, s3):
    """The other ranges are not fetched again."""
    bucket.create("a", b"abcdef")
    stalls = iter([True])
    s3.hook = lambda _request: s3.pause() if next(stalls, False) else None

    assert [b"a", b"c", b"e"] == bucket.get_ranges("a", [(0, 1), (2, 3), (4, 5)])
    assert 4 == s3.requests["GET"]


@pytest.mark.slow
def test_a_slow_download_outlasts_its_timeout(bucket, s3):
    """The timeout applies to silence. Even a stall after that time is retried."""
    bucket.create("a", DATA)
    s3.bytes_per_s = len(DATA) / 4
    s3.fail_next("GET", Fault(stall_after=len(DATA) - 1_000))

    assert DATA == bucket.get("a", timeout_s=3)


@pytest.mark.slow
def test_a_silent_store_times_out(bucket, s3):
    """Only a failed read is noted in `failure`."""
    s3.hook = lambda _request: Fault(403, "AccessDenied")
    error_of(bucket.create, "a", b"1")
    assert "" == bucket.failure
    s3.hook = lambda _request: s3.pause()

    assert "does not answer in time" in error_of(lambda: bucket.get("a", timeout_s=0.3))
    assert "does not answer in time" in bucket.failure


@pytest.mark.sampled
@pytest.mark.parametrize(
    "faults",
    [
        [CONFLICT, CONFLICT],
        [INTERNAL],
        [INTERNAL._replace(applied=True)],
        [INTERNAL._replace(applied=True)] * ATTEMPTS,
        [Fault(applied=True)],
    ],
    ids=["conflicts", "500", "500 after storing", "only 500 after storing", "lost response"],
)
def test_create_succeeds_despite_faults(bucket, s3, faults):
    """A 409 does not mean that the name is taken, and the 412 of a retry may be caused by the first attempt."""
    s3.fail_next("PUT", *faults)
    assert bucket.create("a", b"ours") is True
    assert b"ours" == bucket.get("a")


@pytest.mark.sampled
@pytest.mark.parametrize("fault", [CONFLICT, INTERNAL])
def test_create_loses_to_another_writer_despite_faults(bucket, s3, fault):
    """Their object has the same size."""
    s3.objects[f"{PREFIX}/a"] = b"them"
    s3.fail_next("PUT", fault)
    assert bucket.create("a", b"ours") is False
    assert b"them" == bucket.get("a")


@pytest.mark.parametrize(
    ("fault", "cause"), [pytest.param(CONFLICT, "conflict", marks=pytest.mark.slow), (INTERNAL, "InternalError")]
)
def test_create_fails_if_nobody_stores_the_object(bucket, s3, fault, cause):
    """False would say that it exists."""
    s3.hook = lambda request: fault if request.method == "PUT" else None
    assert cause in error_of(bucket.create, "a", b"1")


@pytest.mark.slow
def test_the_probe_detects_a_store_that_overwrites(bucket, s3):
    """It does so at each start, and accepts the store once that is repaired. It also needs the right to write."""
    s3.hook = lambda request: request.headers.__delitem__("If-None-Match")
    assert all("ignores conditional puts" in error_of(bucket.probe) for _ in range(2))
    s3.hook = lambda _request: None
    bucket.probe()
    s3.hook = lambda request: Fault(403, "AccessDenied") if request.method == "PUT" else None
    assert "refuses the credentials" in error_of(bucket.probe)


@pytest.mark.slow
@pytest.mark.parametrize("code", ["InvalidRequest", "MissingContentMD5"])
def test_a_bucket_with_object_lock_gets_checksums(bucket, s3, code):
    """Only the first put is sent twice."""
    s3.hook = lambda request: Fault(400, code) if request.method == "PUT" and not has_checksum(request) else None

    assert [True, True, False] == [bucket.create(name, data) for name, data in (("a", DATA), ("b", b"1"), ("b", b"2"))]
    assert 4 == s3.requests["PUT"]
    Bucket(s3.url).probe()


def test_a_store_without_checksums_and_bulk_deletes_works(bucket, s3):
    """An unrelated refusal does not turn checksums on."""

    def minimal_store(request):
        if has_checksum(request) or request.method == "POST":
            return Fault(400, "InvalidArgument")
        return Fault(400, "InvalidRequest") if request.key.endswith("refused") else None

    s3.hook = minimal_store
    error_of(bucket.create, "refused", b"1")
    assert bucket.create("a", b"1")
    bucket.delete("a")
    assert {} == s3.objects


@pytest.mark.sampled
@pytest.mark.parametrize("operation", quick_only(["get", "create"], OPERATIONS))
@pytest.mark.parametrize(
    ("fault", "cause"),
    [
        (Fault(301, "PermanentRedirect"), "AWS_REGION"),
        (Fault(400, "AuthorizationHeaderMalformed"), "AWS_REGION"),
        (Fault(400, "ExpiredToken", SECRET), "renew AWS_SESSION_TOKEN"),
        (Fault(403, "RequestTimeTooSkewed"), "clock"),
        (Fault(403, "SignatureDoesNotMatch", SECRET), "refuses the credentials"),
    ],
)
def test_a_refusal_names_its_cause(bucket, s3, operation, fault, cause):
    s3.hook = lambda _request: fault
    assert cause in error_of(OPERATIONS[operation], bucket)


def test_no_operation_takes_a_missing_bucket_for_a_missing_object(bucket, s3):
    s3.hook = lambda _request: Fault(404, "NoSuchBucket")
    for name, operation in OPERATIONS.items():
        assert "bucket that does not exist" in error_of(operation, bucket), name


def test_dropped_connections_are_named(bucket, s3):
    """A proxy whose store is down may close them."""
    s3.is_down = True
    assert "closes connections" in error_of(bucket.get, "a")


def test_a_store_without_conditional_puts_is_named(bucket, s3):
    """Some stores answer If-None-Match with 501."""
    s3.hook = lambda request: Fault(501, "NotImplemented") if "If-None-Match" in request.headers else None
    assert "does not implement conditional puts" in error_of(bucket.probe)


def test_an_unknown_response_is_quoted_without_secrets(bucket, s3):
    """A proxy may repeat the headers of the request."""
    s3.hook = lambda request: Fault(400, "", f"bad token {request.headers['x-amz-security-token']}")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_SESSION_TOKEN", SECRET)
        assert "bad token" in error_of(bucket.get, "a")


@pytest.mark.parametrize("operation", OPERATIONS)
def test_a_folder_that_disappears_is_not_an_empty_store(tmp_path, operation):
    """Its disk may be unmounted."""
    (tmp_path / "disk").mkdir()
    bucket = Bucket(f"file://{tmp_path}/disk/bucket")
    OPERATIONS[operation](bucket)
    (tmp_path / "disk").rename(tmp_path / "unmounted")

    assert "No such file" in error_of(OPERATIONS[operation], bucket)


def test_each_request_and_each_received_byte_is_counted(tmp_path):
    bucket = Bucket(f"file://{tmp_path}")
    bucket.create("a", b"abcdef")
    bucket.get("a")
    bucket.get_ranges("a", [(0, 1), (3, 5)])

    assert 4 == bucket.requests
    assert 9 == bucket.received_bytes


def test_the_folders_of_an_archive_are_private(tmp_path):
    Bucket(f"file://{tmp_path}/bucket").create("history/a", b"1")

    assert [0o700, 0o700] == [(tmp_path / name).stat().st_mode & 0o777 for name in ("bucket", "bucket/history")]


@pytest.mark.parametrize(("operation", "is_noted"), [("get", True), ("create", False), ("delete", False)])
def test_only_a_failed_read_keeps_other_reads_from_trying(tmp_path, operation, is_noted):
    bucket = Bucket(f"file://{tmp_path}/unmounted/bucket")
    message = error_of(OPERATIONS[operation], bucket)

    assert (message if is_noted else "") == bucket.failure


def test_a_range_beyond_the_end_of_a_truncated_object_is_no_failure_of_the_bucket(tmp_path):
    bucket = Bucket(f"file://{tmp_path}")
    bucket.create("a", b"ab")

    assert [b""] == bucket.get_ranges("a", [(4, 6)])
    assert b"" == bucket.get_ranges("a", [(0, 1), (4, 6)])[1]
    assert "" == bucket.failure
