"""Runs mrjob's example jobs with `-r hadoop`, and compares their output with that of mrjob's own runners.

The examples for Spark and Java classes are left out, and so is `mr_phone_to_url`, which needs Common Crawl's files.
"""

import json
import math
import sys
import sysconfig

import pytest

POEMS = f"{sysconfig.get_path('purelib')}/mrjob/examples/docs-to-classify"
ALL_POEMS, ONE_POEM = f"{POEMS}/to_[ft]*", f"$(ls {POEMS}/to_f* | head -1)"
# The inline runner cannot run shell commands.
JOBS = {
    "mr_word_freq_count": "inline",
    "mr_wc": "inline",
    "mr_count_lines_right": "inline",
    "mr_most_used_word": "inline",
    "mr_next_word_stats": "inline",
    "mr_text_classifier --min-df 1 --max-ngram-size 1 --no-test-set": "inline",
    "mr_log_sampler --sample-size 1000": "inline",
    "mr_grep -e the": "local",
    "mr_words_containing_u_freq_count": "local",
}


def command(job, runner, input=ALL_POEMS):
    # mrjob takes its home in the cluster from the login name.
    return f"LOGNAME=ann {sys.executable} -m mrjob.examples.{job} -r {runner} --no-conf --python-bin {sys.executable} {input}"


def is_close(a, b):
    """Sums of floats depend on the order of the values, which MapReduce leaves open."""
    if isinstance(a, dict) and isinstance(b, dict):
        return a.keys() == b.keys() and all(is_close(a[key], b[key]) for key in a)
    if isinstance(a, list) and isinstance(b, list):
        return len(a) == len(b) and all(map(is_close, sorted(a, key=str), sorted(b, key=str)))
    return math.isclose(a, b) if isinstance(a, float) else bool(a == b)


@pytest.mark.parametrize(("job", "input"), [
    # Without the bootstrap, the tasks use the installed mrjob instead of compiling a copy.
    pytest.param("mr_next_word_stats", f"--no-bootstrap-mrjob {ONE_POEM}", id="short"),
    *(pytest.param(job, ALL_POEMS, id=job.split()[0], marks=pytest.mark.long) for job in JOBS),
])
def test_the_output_is_that_of_mrjobs_own_runner(hadoop_user, job, input):
    outputs = (hadoop_user.shell(command(job, runner, input)) for runner in ("hadoop", JOBS[job]))
    # Like Hadoop, Quorate adds a TAB to a line that has none.
    ours, theirs = (sorted(line.removesuffix("\t") for line in output.splitlines()) for output in outputs)
    assert ours
    for a, b in zip(ours, theirs, strict=True):
        assert a == b or ("classifier" in job and all(map(is_close, map(json.loads, a.split("\t")), map(json.loads, b.split("\t")))))


@pytest.mark.long
def test_a_task_knows_its_input_file(hadoop_user):
    """The runners name different copies of the files."""
    ours, theirs = (hadoop_user.shell(command("mr_count_lines_by_file", runner) + " | sed 's|.*/||' | sort") for runner in ("hadoop", "inline"))
    assert ours == theirs != ""


@pytest.mark.long
def test_mrjob_reads_the_counters(hadoop_user):
    log = hadoop_user.shell(command("mr_wc", "hadoop") + " 2>&1")
    assert "Map input records=" + hadoop_user.shell(f"grep -h '' {ALL_POEMS} | wc -l") in log


def test_mrjob_finds_the_traceback_of_a_failed_task(hadoop_user):
    log = hadoop_user.fails(command("mr_boom", "hadoop", ONE_POEM) + " -D mapreduce.map.maxattempts=1", code=1)
    assert "raise Exception('BOOM')" in log.partition("Probable cause of failure")[2]
