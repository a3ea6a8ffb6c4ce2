"""The kinds of Hadoop Streaming commands that tutorials teach. `--hadoop COMMAND` runs them on Apache Hadoop, to check the expected output."""

import sys
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from job_user import User, arguments, run_cases, session

FILES = {
    "words": "foo foo quux\nlabs foo bar quux\né\n",
    "numbers": "11.12.1.2\n11.14.2.3\n11.9.4.1\n11.12.1.1\n10.14.2.2\n",
    "mapper.py": "#!/usr/bin/env python3\nimport sys\nfor word in sys.stdin.read().split():\n    print(word, 1, sep='\\t')\n",
    "reducer.py": """#!/usr/bin/env python3
import itertools, sys
for word, pairs in itertools.groupby(map(str.split, sys.stdin), lambda pair: pair[0]):
    print(word, sum(int(count) for _, count in pairs), sep='\\t')
""",
    "first.sh": "awk '{print \"LongValueSum:\" $1 \"\\t\" NF}'\n",
}
COUNTS = "bar\t1\nfoo\t3\nlabs\t1\nquux\t2\né\t1\n"
DOTTED = "-D stream.map.output.field.separator=. -D stream.num.map.output.key.fields=4 -D map.output.key.field.separator=."
LIBRARY = "org.apache.hadoop.mapred.lib"

# The options, and the contents of each output file.
CASES = {
    "cat and wc": ("-input words -mapper /bin/cat -reducer '/usr/bin/wc -l'", ["3\t\n"]),
    "scripts by their paths": ("-file $PWD/mapper.py -mapper $PWD/mapper.py -file $PWD/reducer.py -reducer $PWD/reducer.py -input 'wor*'", [COUNTS]),
    "a combiner and three reduces": (
        "-D mapred.reduce.tasks=3 -files mapper.py,reducer.py -input words -mapper 'python3 mapper.py' -combiner reducer.py -reducer ./reducer.py",
        ["quux\t2\n", "bar\t1\nfoo\t3\n", "labs\t1\né\t1\n"],
    ),
    "no reduces": ("-D mapreduce.job.reduces=0 -input words -mapper 'grep foo'", ["foo foo quux\t\nlabs foo bar quux\t\n"]),
    "aggregate": ("-files first.sh -input words -mapper first.sh -reducer aggregate", ["foo\t3\nlabs\t4\né\t1\n"]),
    "partition by fields": (
        (f"{DOTTED} -D mapreduce.partition.keypartitioner.options=-k1,2 -input numbers -mapper cat -reducer cat -numReduceTasks 2"
        f" -partitioner {LIBRARY}.KeyFieldBasedPartitioner"),
        ["10.14.2.2\t\n", "11.12.1.1\t\n11.12.1.2\t\n11.14.2.3\t\n11.9.4.1\t\n"],
    ),
    "sort by fields": (
        (f"{DOTTED} -D mapreduce.job.output.key.comparator.class=org.apache.hadoop.mapreduce.lib.partition.KeyFieldBasedComparator"
        " -D 'mapreduce.partition.keycomparator.options=-k2,2nr -k4' -input numbers -mapper cat -reducer cat"),
        ["10.14.2.2\t\n11.14.2.3\t\n11.12.1.1\t\n11.12.1.2\t\n11.9.4.1\t\n"],
    ),
    "an archive and the environment": (
        "-archives 'pack.tgz#pack' -input words -cmdenv WANTED=10 -mapper \"sh -c 'cat >/dev/null; grep ^\\$WANTED pack/numbers'\"",
        ["10.14.2.2\t\n"],
    ),
    "compressed input and output": (
        ("-D mapred.output.compress=true -D mapred.output.compression.codec=org.apache.hadoop.io.compress.GzipCodec"
        " -input numbers.gz,numbers.bz2 -mapper cat -reducer 'wc -l'"),
        ["10\t\n"],
    ),
    "two lines for each map": (
        f"-D mapreduce.input.lineinputformat.linespermap=2 -inputformat {LIBRARY}.NLineInputFormat -input words -mapper 'cut -f1' -reducer cat",
        ["0\t\n13\t\n31\t\n"],
    ),
}


def check(hadoop: str, name: str, user: User) -> None:
    (options, expected), output = CASES[name], name.replace(" ", "-")
    user.run(f"{hadoop} jar hadoop-streaming.jar {options} -output {output}; {hadoop} fs -get {output} .; test -f {output}/_SUCCESS")
    parts = [user.run(f"zcat -f {part}") for part in sorted((user.folder / output).glob("part-*"))]
    assert parts == expected, parts


def failures(hadoop: str, user: User) -> None:
    command = f"{hadoop} jar hadoop-streaming.jar -mapper false"
    user.fails(f"{command} -input absent -output new", 5, "Error Launching job : Input path does not exist", "Streaming Command Failed!")
    user.fails(f"{command} -input words -output numbers", 5, "Error Launching job : Output directory", "already exists")
    user.fails(f"{command} -input words -output new", 1, "Job not successful!", "Streaming Command Failed!")


def run(user: User, hadoop: str, only: list[str]) -> int:
    for name, text in FILES.items():
        user.write(name, text)
    user.run("chmod +x *.py; tar czf pack.tgz numbers; gzip -k numbers; bzip2 -k numbers")
    user.run(f"{hadoop} fs -mkdir -p /user/$HADOOP_USER_NAME; {hadoop} fs -put words numbers* .")
    return run_cases(user, [*((name, partial(check, hadoop, name)) for name in CASES), ("failures", partial(failures, hadoop))], only)


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--hadoop", metavar="COMMAND", help="the `hadoop` command of an empty HDFS without permission checks")
    options = parser.parse_args()
    if options.hadoop:
        with TemporaryDirectory() as folder:
            return run(User(Path(folder)), options.hadoop, options.only)
    with session(options.quorate) as user:
        return run(user, "hadoop", options.only)


if __name__ == "__main__":
    sys.exit(main())
