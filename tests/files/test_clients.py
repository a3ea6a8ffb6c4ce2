"""Stock clients of WebHDFS, and their own test suites (GFS-10). The programs send no credentials, so they need `LocalCluster`."""

import getpass
import os
import re
from functools import partial
from pathlib import Path

import pytest

from tests.harness import TARGET, LocalCluster, tools

from . import hadoop_script

pytestmark = pytest.mark.long
PROGRAMS, INSTALLED = Path(__file__).with_name("clients"), Path(os.environ.get("FILE_ENGINES", TARGET / "file-engines"))
PYTEST = "bin/python -B -m pytest -q --tb=short -p no:cacheprovider"


def needs(name, *base):
    return pytest.mark.needs(tools.Script(f"tests/files/setup-engines {name}", base))


SPARKS = [pytest.param(INSTALLED / name, id=name, marks=needs(name, "java")) for name in ("spark-3.5", "spark-4.3")]


@pytest.fixture
def user():
    with LocalCluster() as cluster:
        yield cluster.admin.but(variables={"WEBHDFS": cluster[2].address("webhdfs"), **hadoop_script.JAVA})


@pytest.mark.parametrize("spark", SPARKS)
def test_hadoops_shell_prints_what_it_prints_with_hdfs(user, spark):
    assert hadoop_script.transcript(partial(hadoop_script.shell_of_spark, spark, user.variables["WEBHDFS"])) == hadoop_script.SCRIPT.read_text()


@pytest.mark.parametrize("spark", SPARKS)
def test_spark_reads_back_text_and_parquet(user, spark):
    variables = f"SPARK_LOCAL_IP=127.0.0.1 SPARK_LOCAL_HOSTNAME=localhost PYSPARK_PYTHON={spark}/bin/python"
    user.shell(f"{variables} {spark}/bin/python {PROGRAMS}/spark_job.py $WEBHDFS", timeout=1800)


@needs("duckdb")
def test_duckdb_reads_back_csv_and_parquet(user):
    user.shell(f"{INSTALLED}/duckdb/bin/python {PROGRAMS}/duckdb_job.py $WEBHDFS")


@needs("opendal", "cargo")
@pytest.mark.parametrize("setting", ["", "disable_list_batch=true", f"user_name={getpass.getuser()}"], ids=["default", "unbatched", "user"])
def test_our_cases_for_opendal_pass(user, setting):
    assert " passed, 0 failed" in user.shell(f"{INSTALLED}/opendal/debug/opendal-webhdfs $WEBHDFS {setting}")


@pytest.mark.release
@needs("fsspec")
def test_the_suite_of_fsspec_passes_as_with_hdfs(user):
    # The copy is out of the reach of our own pytest.ini.
    print(user.shell(f"cp {PROGRAMS}/fsspec_* .; {INSTALLED}/fsspec/{PYTEST} fsspec_suite.py"))


@needs("hdfs")
def test_the_suite_of_hdfs_passes(user):
    user.shell(f"cp -r {INSTALLED}/hdfs/test .; touch test/__init__.py; cp {PROGRAMS}/hdfs_util.py test/util.py")
    user.shell(f"{INSTALLED}/hdfs/bin/python test/util.py")
    # The other files use no server, except for test_examples.py, whose example programs are not in the package.
    print(report := user.shell(f"{INSTALLED}/hdfs/{PYTEST} test/test_{{client,main,ext_avro,ext_dataframe}}.py", timeout=1800))
    # Its authors have disabled three tests. Others skip themselves if a module or a feature of the server is missing.
    assert re.search(r"\b3 skipped", report)
