"""The stages of an operator: starts, checks, keys, backups and a restore."""

from tests.bench.growth.host import TimedHost
from tests.bench.growth.reading import DAY, SOME
from tests.bench.growth.works import Request, Stage, command, given, series, untimed, work
from tests.bench.measure.host import check

DATA = "--data $data"
CONFIG = "--config $data/serve.toml"
SERVE = work("threefold serve", TimedHost.serve)
CHART = DAY | {"q": "@service=booking", "step": "15m", "by": "@level"}


def _check_restored(host):
    check("the restored log has all lines", expected=True, actual=host.stored() >= host.facts["lines"])


STARTS = Stage(
    [],
    [
        series(
            untimed(TimedHost.stop),
            SERVE,
            work("a trace id after a start", Request("GET /v1/messages", "$trace_id", {"q": "$trace_id"})),
            work("a number after a start", Request("GET /v1/messages", "$number", {"q": "$number"})),
            work("one service's chart after a start", Request("GET /v1/counts", SOME, CHART)),
            rounds=2,
        )
    ],
)
TOOLS = Stage(
    [],
    [
        command("status", r"\w"),
        command("top", r"\w", "--seconds 0.1"),
        command("help", "Usage", "read"),
        command("completion", "complete", "bash"),
        command("formats", "nginx"),
        command("config check", "", DATA),
        command("config show", "ops", DATA),
        command("config keys", "mask_secrets"),
        command("config init", "", "--config $folder/new$turn.toml"),
        command("cluster status", "ready", DATA),
        command("cluster received", r"\w", DATA),
        command("cluster verify", "", DATA),
        series(
            given(secrets="$folder/secrets$turn"),
            command("keys init", r"\w", "$secrets"),
            command("keys ca", "CERTIFICATE", "$secrets"),
        ),
        series(
            command("keys make", "", f"127.0.0.1:1 {CONFIG}"),
            command("keys list", "127.0.0.1:1", CONFIG),
            command("keys remove", "", f"127.0.0.1:1 {CONFIG}"),
        ),
        series(
            command("export", "$trace_id", DATA, keep="$folder/export"),
            command("import", "", DATA, stdin="$folder/export", label="of what is there"),
            rounds=1,
        ),
    ],
)
RECOVERY = Stage(
    [],
    [
        series(
            command("backup", "", f"$folder/backup {DATA}"),
            command("backup", "", f"$folder/backup {DATA}", label="again"),
            command("backup", "", "$folder/backup --verify", label="--verify"),
            untimed(TimedHost.stop),
            command("repair", "", f"--dry-run {DATA}"),
            command("cluster wipe", "", f"--yes {DATA}"),
            command("restore", "", f"$folder/backup {DATA}"),
            work("a start after a restore", TimedHost.serve),
            untimed(_check_restored),
            rounds=1,
        )
    ],
)
