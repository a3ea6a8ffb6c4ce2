"""Runs mrjob's example jobs with `-r hadoop`, and compares their output with that of mrjob's own runners.

The examples for Spark and Java classes are left out, and so is `mr_phone_to_url`, which needs Common Crawl's files.
"""

import json
import math
import sys
import sysconfig
from functools import partial
from pathlib import Path
from typing import Any

from job_user import User, arguments, run_cases, session

EXAMPLES = Path(sysconfig.get_path("purelib"), "mrjob/examples")
POEMS = f"{EXAMPLES}/docs-to-classify/to_[ft]*"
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


def command(job: str, runner: str) -> str:
    return f"{sys.executable} -m mrjob.examples.{job} -r {runner} --no-conf --python-bin {sys.executable} {POEMS}"


def is_close(a: Any, b: Any) -> bool:
    """Sums of floats depend on the order of the values, which MapReduce leaves open."""
    if isinstance(a, dict) and isinstance(b, dict):
        return a.keys() == b.keys() and all(is_close(a[key], b[key]) for key in a)
    if isinstance(a, list) and isinstance(b, list):
        return len(a) == len(b) and all(map(is_close, sorted(a, key=str), sorted(b, key=str)))
    return math.isclose(a, b) if isinstance(a, float) else bool(a == b)


def same_output(job: str, user: User) -> str:
    # Like Hadoop, Quorate adds a TAB to a line that has none.
    ours, theirs = (sorted(line.removesuffix("\t") for line in user.run(command(job, runner)).splitlines()) for runner in ("hadoop", JOBS[job]))
    assert ours
    for a, b in zip(ours, theirs, strict=True):
        assert a == b or ("classifier" in job and all(map(is_close, map(json.loads, a.split("\t")), map(json.loads, b.split("\t"))))), (a, b)
    return f"{len(ours)} lines"


def lines_by_file(user: User) -> None:
    """The runners name different copies of the files."""
    ours, theirs = (user.run(command("mr_count_lines_by_file", runner) + " | sed 's|.*/||' | sort") for runner in ("hadoop", "inline"))
    assert ours == theirs != "", (ours, theirs)


def counters(user: User) -> None:
    log = user.run(command("mr_wc", "hadoop") + " 2>&1")
    assert "Map input records=" + user.run(f"grep -h '' {POEMS} | wc -l") in log, log


def traceback(user: User) -> None:
    log = user.run(command("mr_boom", "hadoop") + " -D mapreduce.map.maxattempts=1", 1)
    assert "raise Exception('BOOM')" in log.partition("Probable cause of failure")[2], log


def main() -> int:
    options = arguments(__doc__).parse_args()
    compared = [(job.split()[0], partial(same_output, job)) for job in JOBS]
    others = [("mr_count_lines_by_file", lines_by_file), ("mrjob reads the counters", counters), ("mr_boom shows its traceback", traceback)]
    with session(options.quorate) as user:
        return run_cases(user, [*compared, *others], options.only)


if __name__ == "__main__":
    sys.exit(main())
