"""The kinds of Hadoop Streaming commands that tutorials teach. The expected results were recorded with Apache Hadoop 3.4.2."""

import pytest

from tests.harness import tools

pytestmark = pytest.mark.needs(tools.Program("bzip2", "bzip2"))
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


@pytest.fixture(scope="module")
def ann(hadoop_user):
    for name, text in FILES.items():
        (hadoop_user.home / name).write_text(text)
    hadoop_user.shell("chmod +x *.py; tar czf pack.tgz numbers; gzip -k numbers; bzip2 -k numbers")
    hadoop_user.shell("hadoop fs -mkdir -p /user/$HADOOP_USER_NAME; hadoop fs -put words numbers* .")
    return hadoop_user


@pytest.mark.parametrize("name", CASES)
def test_the_part_files_are_those_of_hadoop(ann, name):
    (options, expected), output = CASES[name], name.replace(" ", "-")
    ann.shell(f"hadoop jar hadoop-streaming.jar {options} -output {output}; hadoop fs -get {output} .; test -f {output}/_SUCCESS")
    assert [ann.shell(f"zcat -f {part}") for part in sorted(ann.home.glob(f"{output}/part-*"))] == expected


@pytest.mark.parametrize(("paths", "code", "causes"), [
    ("-input absent -output new", 5, ["Error Launching job : Input path does not exist", "Streaming Command Failed!"]),
    ("-input words -output numbers", 5, ["Error Launching job : Output directory", "already exists"]),
    ("-input words -output new", 1, ["Job not successful!", "Streaming Command Failed!"]),
])
def test_a_failure_has_the_exit_code_and_the_words_of_hadoop(ann, paths, code, causes):
    ann.fails(f"hadoop jar hadoop-streaming.jar -mapper false {paths} >/dev/null", *causes, code=code)
