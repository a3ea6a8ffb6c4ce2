"""`quorate mr` as a user types it, with its messages and exit codes."""

import signal

import pytest

from tests.harness import eventually, tools, wait_until

COUNTS = "be\t2\nnot\t1\nor\t1\nto\t2\n"
FILES = {
    "text": "to be or\r\nnot to be\n",
    "a: 100% [odd] name?": "to be or\r\nnot to be\n",
    "scores": "a\t9\nb\t1\na\t10\n",
    "table.csv": 'name;n\r\n"a;b";10\r\nc;2\r\n',
    "titles.tsv": 'id\ttitle\n1\t"Heroes\n2\tSingle 12"\n',
    "turned.tsv": "title\tid\nLow\t3\n",
    "numbers": "1\ntwo\n3\nfour\nfive\n",
    "add.py": "import sys\nfor line in sys.stdin:\n    print('sum', int(line), sep='\\t')\n",
    "one.py": "print(1)\n",
    "jobs/two": "#!/bin/sh\nsed s/1/2/\n",
}
# The arguments of `quorate mr run`, and the output.
JOBS = {
    "an odd name": ("wordcount --input ./a:*", COUNTS),
    "a sort of nothing": ("sort --reduces 2 --input ./empty", ""),
    "a grep of nothing": ("grep --pattern x --input ./empty", ""),
    "a pipeline": (r"""--mapper "tr ' ' '\n' | sed 's/$/\t1/'" --combiner builtin:sum --reducer builtin:sum --total-order --reduces 2 --input ./text""", COUNTS),
    "a secondary sort": ("--mapper cat --reducer 'cut -f$N' --env N=2 --key-fields 2 --partition-by 1,1 --sort-by 2,2nr --reduces 2 --input ./scores", "1\n10\n9\n"),
    "local scripts": ("--mapper 'python3 -u one.py | ./jobs/two' --input ./text", "2\n"),
    "csv": ("sort --format csv --sort-by 2,2n --input ./table.csv", "c\t2\na;b\t10\n"),
    "tsv": ("sort --format csv --quoting none --input ./titles.tsv ./turned.tsv", '1\t"Heroes\n2\tSingle 12"\n3\tLow\n'),
    "bad records": ("--mapper 'python3 -S add.py' --reducer builtin:sum --input ./numbers --skip-bad-records 3", "sum\t4\n"),
}
NEVER = "run --input ./text --output never"


@pytest.fixture
def ann(hadoop_user, tmp_path):
    """No job may leave temporary files behind, and no failed job any output."""

    def check_leftovers():
        names = ann.shell("ls -A; quorate fs ls -R /user/ann")
        assert not any(name in names for name in ("_quorate-", ".output-", "never")), names

    ann = hadoop_user.but(home=tmp_path)
    ann.shell("mkdir empty jobs")
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    yield ann
    eventually(check_leftovers)


def check_both_ways(ann, command, expected):
    for flag in ("", "--local"):
        assert ann.shell(f"rm -rf out; {command} --output ./out {flag} >&2; cat out/*") == expected, flag


def last_job(ann):
    return ann.json("mr list")[-1]["id"]


@pytest.mark.parametrize(("arguments", "expected"), JOBS.values(), ids=JOBS.keys())
def test_a_job_gives_the_same_output_on_the_cluster_and_locally(ann, arguments, expected):
    """MR-7, MR-8"""
    check_both_ways(ann, f"quorate mr run {arguments}", expected)


@pytest.mark.needs(tools.WORDCOUNT)
def test_a_rust_program_submits_itself(ann):
    check_both_ways(ann, f"{tools.WORDCOUNT.path} --input ./text --total-order --reduces 2", COUNTS)
    assert ann.json(f"mr status {last_job(ann)}")["counters"]["Words"] == {"distinct": 4}


def test_appended_records_are_split_at_their_frames(ann):
    ann.quorate("fs append --records framed < text")
    check_both_ways(ann, "quorate mr run wordcount --format records --split-size 10 --input hdfs:/user/ann/framed", COUNTS)


@pytest.mark.parametrize("codec", ["DefaultCodec", "BZip2Codec", "GzipCodec"])
def test_output_is_compressed(ann, codec):
    ann.shell(f"mapred streaming -D mapred.output.compress=true -D mapred.output.compression.codec={codec} -input file:$PWD/text -output {codec}")
    assert ann.shell(f"hadoop fs -text '{codec}/part-*'") == "not to be\t\nto be or\t\n"


def test_a_broken_pipeline_needs_a_flag_and_an_unknown_setting_gives_a_warning(ann):
    broken = "quorate mr run --mapper 'python3 add.py | cat' --input ./numbers"
    ann.fails(f"{broken} --attempts 1 --output never", "`python3 add.py` exited with code 1", "--no-pipefail", code=1)
    said = ann.run(f"{broken} --no-pipefail --output partial", 0).stderr
    assert "warning: `python3 add.py` in a pipeline exited with code 1" in said
    said = ann.shell("mapred streaming -D mapreduce.job.reduce=2 -input partial -output warned 2>&1")
    assert "WARN streaming.StreamJob: the setting mapreduce.job.reduce has no effect" in said


def test_a_flaw_of_the_input_needs_a_flag(ann):
    ann.shell(r"printf 'a\t900\nb\t1,200\n' > prices")
    command = "quorate mr run sort --sort-by 2,2n --input ./prices"
    for flag in ("", "--local"):
        ann.fails(f"{command} --output ./never {flag} >/dev/null", "line 2 of", "prices", "--accept odd-number", code=1)
    check_both_ways(ann, f"{command} --accept odd-number,total-row", "b\t1,200\na\t900\n")


def test_a_task_writes_a_side_file(ann):
    mapper = "$HADOOP fs -put - $mapreduce_task_output_dir/copy"
    ann.quorate(f"mr run --mapper '{mapper}' --env HADOOP=$HADOOP_HOME/bin/hadoop --reduces 0 --input ./text --output side")
    assert ann.shell("hadoop fs -cat side/copy") == "to be or\nnot to be\n"


def test_a_failing_mapper_is_explained(ann):
    """MR-8, MR-9"""
    for flag in ("--attempts 1", "--local"):
        command = f"quorate mr run --mapper 'python3 add.py' --reducer builtin:sum --input ./numbers --output ./never {flag} >/dev/null"
        ann.fails(command, "`python3 add.py` exited with code 1", "map 0", "numbers:0+", "ValueError", code=1)
    job = last_job(ann)
    assert all("Traceback" in ann.quorate(f"mr logs {of}") for of in (job, f"{job}-map-0.0"))
    ann.fails(f"quorate mr status {job} >/dev/null", "ValueError", code=1)


@pytest.mark.parametrize(("command", "code", "causes"), [
    ("run sort --input text --output never", 65, ["/user/ann/text does not exist", "./"]),
    ("run sort --input ./text --output ./numbers", 1, ["already exists"]),
    (f"{NEVER} grep --pattern '('", 64, ["unclosed group"]),
    (f"{NEVER} sort --limit 3", 64, ["--limit"]),
    (f"{NEVER} sort --attempts 9999", 1, ["attempts"]),
    (f"{NEVER} --program /bin/true --attempts 1", 1, ["quorate_mapreduce::main"]),
    (f"{NEVER} --mapper 'sleep 600' --timeout 1 --attempts 1", 1, ["map 0"]),
    ("status 9999", 1, ["9999"]),
])
def test_a_mistake_is_explained(ann, command, code, causes):
    ann.fails(f"quorate mr {command} >/dev/null", *causes, code=code)


def test_a_job_ends_with_kill_or_ctrl_c(ann):
    endless = f"quorate mr {NEVER} --mapper 'sleep 600'"
    job = int(ann.shell(f"{endless} --detach"))
    assert "running" in ann.quorate("mr list")
    ann.quorate(f"mr kill {job}")
    ann.fails(f"quorate mr status {job} --wait --attempts", "stopped", code=1)
    process = ann.spawn(endless)
    wait_until("the second job", lambda: last_job(ann) > job)
    process.send_signal(signal.SIGINT)
    assert "was killed" in process.communicate()[0]
    assert [it["state"] for it in ann.json("mr list")[-2:]] == ["killed", "killed"]


def test_the_token_decides_the_user_whatever_the_login_name_is(ann):
    as_bob = "unset HADOOP_USER_NAME; USER=bob quorate"
    ann.shell(f"{as_bob} mr run wordcount --input file://$PWD/text --output hdfs:/user/ann/mine")
    assert ann.shell(f"{as_bob} fs cat mine/part-00000") == COUNTS
