"""MR-8, MR-9: `quorate mr` as a user types it, with its messages and exit codes."""

import signal
import sys
from functools import partial
from pathlib import Path

from job_user import User, arguments, run_cases, session, wait_until

COUNTS = "be\t2\nnot\t1\nor\t1\nto\t2\n"
NUMBERS = "import sys\nfor line in sys.stdin:\n    print('sum', int(line), sep='\\t')\n"


def both_ways(user: User, command: str, expected: str) -> None:
    for flag in ("", "--local"):
        found = user.run(f"rm -rf out; {command} --output ./out {flag} >&2; cat out/*")
        assert found == expected, (flag, found)


def local_files(user: User) -> None:
    user.run("cp text 'a: 100% [odd] name?'; mkdir empty")
    both_ways(user, "quorate mr run wordcount --input ./a:*", COUNTS)
    both_ways(user, "quorate mr run sort --reduces 2 --input ./empty", "")
    both_ways(user, "quorate mr run grep --pattern x --input ./empty", "")


def shell_commands(user: User) -> None:
    mapper = r"""--mapper "tr ' ' '\n' | sed 's/$/\t1/'" """
    both_ways(user, f"quorate mr run {mapper} --combiner builtin:sum --reducer builtin:sum --total-order --reduces 2 --input ./text", COUNTS)
    user.write("scores", "a\t9\nb\t1\na\t10\n")
    secondary = "--key-fields 2 --partition-by 1,1 --sort-by 2,2nr --reduces 2"
    both_ways(user, f"quorate mr run --mapper cat --reducer 'cut -f$N' --env N=2 {secondary} --input ./scores", "1\n10\n9\n")


def scripts(user: User) -> None:
    user.run("mkdir -p jobs; echo 'print(1)' > one.py; printf '#!/bin/sh\\nsed s/1/2/\\n' > jobs/two")
    both_ways(user, "quorate mr run --mapper 'python3 -u one.py | ./jobs/two' --input ./text", "2\n")


def formats(user: User) -> None:
    user.write("table.csv", 'name;n\r\n"a;b";10\r\nc;2\r\n')
    both_ways(user, "quorate mr run sort --format csv --sort-by 2,2n --input ./table.csv", "c\t2\na;b\t10\n")
    for codec in ("DefaultCodec", "BZip2Codec", "GzipCodec"):
        options = f"-D mapred.output.compress=true -D mapred.output.compression.codec={codec} -input file:$PWD/text -output /{codec}"
        assert user.run(f"mapred streaming {options}; hadoop fs -text '/{codec}/part-*'") == "not to be\t\nto be or\t\n"


def warnings(user: User) -> None:
    said = user.run("quorate mr run --mapper 'python3 add.py | cat' --input ./numbers --output /partial 2>&1 >/dev/null")
    assert "warning: `python3 add.py` in a pipeline exited with code 1" in said, said
    said = user.run("mapred streaming -D mapreduce.job.reduce=2 -input /partial -output /warned 2>&1")
    assert "WARN streaming.StreamJob: the setting mapreduce.job.reduce has no effect" in said, said


def rust_program(program: Path, user: User) -> None:
    both_ways(user, f"{program} --input ./text --total-order --reduces 2", COUNTS)
    assert user.ask(f"status {user.ask('list')[-1]['id']}")["counters"]["Words"] == {"distinct": 4}


def framed_records(user: User) -> None:
    user.run("quorate fs append --records /framed < text")
    both_ways(user, "quorate mr run wordcount --format records --split-size 10 --input hdfs:/framed", COUNTS)


def side_output(user: User) -> None:
    mapper = "$HADOOP fs -put - $mapreduce_task_output_dir/copy"
    user.run(f"quorate mr run --mapper '{mapper}' --env HADOOP=$HADOOP_HOME/bin/hadoop --reduces 0 --input ./text --output /side")
    assert user.run("hadoop fs -cat /side/copy") == "to be or\nnot to be\n"


def failing_mapper(user: User) -> None:
    command = "quorate mr run --mapper 'python3 add.py' --reducer builtin:sum --input ./numbers"
    for flag in ("--attempts 1", "--local"):
        user.fails(f"{command} --output ./never {flag}", 1, "`python3 add.py` exited with code 1", "map 0", "numbers:0+", "ValueError")
    job = user.ask("list")[-1]["id"]
    assert all("Traceback" in user.run(f"quorate mr logs {of}") for of in (job, f"{job}-map-0.0"))
    user.fails(f"quorate mr status {job}", 1, "ValueError")
    both_ways(user, f"{command} --skip-bad-records 3", "sum\t4\n")


def mistakes(user: User) -> None:
    run = "quorate mr run --input ./text --output /never"
    user.fails("quorate mr run sort --input text --output /never", 65, "/user/ann/text does not exist", "./")
    user.fails("quorate mr run sort --input ./text --output ./numbers", 1, "already exists")
    user.fails(f"{run} grep --pattern '('", 64, "unclosed group")
    user.fails(f"{run} sort --limit 3", 64, "--limit")
    user.fails(f"{run} sort --attempts 9999", 1, "attempts")
    user.fails(f"{run} --program /bin/true --attempts 1", 1, "quorate_mapreduce::main")
    user.fails(f"{run} --mapper 'sleep 600' --timeout 1 --attempts 1", 1, "map 0")
    user.fails("quorate mr status 9999", 1, "9999")


def kill_and_interrupt(user: User) -> None:
    endless = "quorate mr run --mapper 'sleep 600' --input ./text --output /never"
    job = int(user.run(f"{endless} --detach"))
    assert "running" in user.run("quorate mr list")
    user.run(f"quorate mr kill {job}")
    user.run(f"quorate mr status {job} --wait --attempts", 1)
    with user.start(f"exec {endless}") as process:
        wait_until("the second job", lambda: user.ask("list")[-1]["id"] > job)
        process.send_signal(signal.SIGINT)
        assert "was killed" in process.communicate()[0]
    assert [job["state"] for job in user.ask("list")[-2:]] == ["killed", "killed"]


def nothing_is_left(user: User) -> None:
    names = user.run("ls -A; hadoop fs -ls -R /")
    assert not any(name in names for name in ("_quorate-", ".output-", "never")), names


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--program", type=Path, default="target/debug/examples/wordcount", help="the example `wordcount` of the crate quorate-mapreduce")
    options = parser.parse_args()
    rust = ("rust_program", partial(rust_program, options.program.resolve()))
    cases = (local_files, shell_commands, scripts, formats, warnings, framed_records, side_output, failing_mapper, mistakes, kill_and_interrupt, nothing_is_left)
    with session(options.quorate) as user:
        for name, text in {"text": "to be or\r\nnot to be\n", "numbers": "1\ntwo\n3\nfour\nfive\n", "add.py": NUMBERS}.items():
            user.write(name, text)
        return run_cases(user, [rust, *((case.__name__, case) for case in cases)], options.only)


if __name__ == "__main__":
    sys.exit(main())
