"""Runs SQL in a real Spark. This file is also the program of its driver."""

import json
import os
import subprocess
import sys
from pathlib import Path

PROGRAM = "spark/deps/bin/spark-submit"  # below build/, where .ci/spark puts it
HOME = Path(__file__).parents[2] / "build" / "spark"
# A short session mostly loads classes. Each growth of their space would cause a full garbage collection, and compiling
# a method pays only if it is called very often.
JAVA_OPTIONS = (
    "-XX:TieredStopAtLevel=1 -XX:CompileThresholdScaling=4 -XX:+UseSerialGC -XX:MetaspaceSize=400m -Xmn200m "
    "-XX:-UsePerfData -Xverify:none"
)


def spark_sql(folder, statements):
    """The rows of each statement, by its name. The catalog `lake` is catalog.db in the folder."""
    (folder / "statements.json").write_text(json.dumps(statements))
    environ = {
        "SPARK_LOCAL_IP": "127.0.0.1",
        "SPARK_HOME": str(HOME / "deps"),
        "SPARK_SCALA_VERSION": "2.13",
        "PYTHONPATH": os.pathsep.join(map(str, [HOME, *HOME.glob("lib/py4j*.zip")])),
        "JAVA_TOOL_OPTIONS": JAVA_OPTIONS,
    }
    ended = subprocess.run(
        [sys.executable, "-P", __file__],
        cwd=folder,
        env=os.environ | environ,
        capture_output=True,
        text=True,
        check=False,
    )
    assert 0 == ended.returncode, ended.stderr[-8_000:]
    return json.loads((folder / "rows.json").read_text())


def _main():
    import pyspark.sql  # noqa: PLC0415 (only the driver has it on its path)

    settings = {
        "spark.master": "local-cluster[2,1,1024]",
        "spark.driver.host": "127.0.0.1",
        "spark.locality.wait": "0",
        "spark.ui.enabled": "false",
        "spark.sql.shuffle.partitions": "2",
        "spark.sql.codegen.factoryMode": "NO_CODEGEN",
        "spark.sql.adaptive.enabled": "false",
        "spark.sql.codegen.wholeStage": "false",
        "spark.sql.session.timeZone": "UTC",
        "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
        "spark.sql.catalog.lake": "org.apache.iceberg.spark.SparkCatalog",
        "spark.sql.catalog.lake.type": "jdbc",
        "spark.sql.catalog.lake.uri": f"jdbc:sqlite:{Path.cwd()}/catalog.db",
        "spark.sql.catalog.lake.clients": "1",
        "spark.sql.catalog.lake.warehouse": str(Path.cwd()),
    }
    statements = json.loads(Path("statements.json").read_text())
    with pyspark.sql.SparkSession.builder.config(map=settings).getOrCreate() as spark:
        rows = {name: spark.sql(statement).collect() for name, statement in statements.items()}
    Path("rows.json").write_text(json.dumps(rows))


if __name__ == "__main__":
    sys.exit(_main())
