"""The built-in jobs on a cluster, against sequential programs. The text is the source of Python's standard library."""

import gzip
import re
import sysconfig
from collections import Counter, defaultdict
from pathlib import Path

import pytest

from tests.harness import MIB, Cluster

from . import terasort
from .job import EAGER


@pytest.fixture(scope="module")
def shared():
    with Cluster(config=EAGER | {"jobs.task_memory_bytes": 32 * MIB}, on_disk=True) as cluster:
        yield cluster


@pytest.fixture(scope="module", params=[600_000, pytest.param(100_000_000, marks=pytest.mark.release)])
def ann(request, hadoop_user, scaled):
    """`text/` has the sources, half of them compressed. `pages` has a line for each, and `log` a request for each URL in them."""
    sources, left, home = {}, scaled(request.param), hadoop_user.home
    for path in sorted(Path(sysconfig.get_path("stdlib")).glob("*.py")):
        if left > 0:
            sources[path.name] = path.read_text()
            left -= len(sources[path.name])
    texts = list(sources.values())
    (home / "text").mkdir(exist_ok=True)
    (home / "text/a").write_text("".join(texts[::2]))
    (home / "text/b.gz").write_bytes(gzip.compress("".join(texts[1::2]).encode(), 1))
    (home / "pages").write_text("".join(f"{name}\t{' '.join(text.split())}\n" for name, text in sources.items()))
    urls = re.findall(r"https?://[\w./-]+", "".join(texts))
    (home / "log").write_text("".join(f'client - - [01/Jan/2026:00:00:00 +0000] "GET {url} HTTP/1.1" 200 1\n' for url in urls))
    hadoop_user.shell("hadoop fs -rm -r -f text pages log; hadoop fs -put text pages log .")
    return hadoop_user


def output(ann, options):
    ann.shell(f"hadoop fs -rm -r -f out; quorate mr run {options} --split-size 200K --output out")
    return ann.shell("hadoop fs -cat 'out/*'").split("\n")[:-1]


def counted(words):
    """The most frequent comes first."""
    counts = Counter(words)
    assert counts
    return [f"{word}\t{counts[word]}" for word in sorted(counts, key=lambda word: (-counts[word], word))]


def test_wordcount_and_top_count_words(ann):
    """MR-10"""
    expected = counted(re.findall(r"\S+", ann.shell("zcat -f text/*"), re.ASCII))
    assert sorted(output(ann, "wordcount --input text --reduces 3")) == sorted(expected)
    assert output(ann, "top --input text --limit 100") == expected[:100]


def test_wordcount_counts_the_urls_of_a_log(ann):
    expected = counted(re.findall(r"GET (\S+)", ann.shell("cat log")))
    assert sorted(output(ann, "wordcount --field 7 --input log --reduces 2")) == sorted(expected)


def test_grep_finds_what_gnu_grep_finds(ann):
    """MR-10"""
    pattern = r"'^ *(def|class) [[:alpha:]_]+\(.*\):$'"
    assert output(ann, f"grep --pattern {pattern} --input 'text/*'") == ann.shell(f"zcat -f text/* | grep -aE {pattern}").splitlines()


def test_index_lists_the_pages_of_each_word(ann):
    """MR-10"""
    postings = defaultdict(str)
    for name, text in sorted(line.split("\t") for line in ann.shell("cat pages").splitlines()):
        for word, count in Counter(word.lower() for word in re.findall(r"[^\W_]+", text) if len(word) <= 100).items():
            postings[word] += f"\t{count} {name}"
    assert sorted(output(ann, "index --keyed --input pages --reduces 3")) == sorted(map("".join, postings.items()))


@pytest.mark.parametrize("megabytes", [40, pytest.param(1010, marks=pytest.mark.release)])
def test_sort_handles_more_data_than_a_task_has_memory(hadoop_user, scaled, megabytes):
    """1010 MB are ten times the memory of all three slots."""
    ann = hadoop_user
    expected = terasort.generate(ann.home / "records", scaled(megabytes))
    ann.shell("hadoop fs -rm -r -f records sorted; hadoop fs -D dfs.replication=1 -put records .; rm records")
    print(ann.json("mr run sort --input records --output sorted --reduces 3 --replication 1 --attempts 1")["elapsed_ms"], "ms")
    with ann.spawn("hadoop fs -cat 'sorted/*'") as cat:
        assert terasort.validate(map(str.encode, cat.stdout)) == expected
    sizes = [int(line.split()[0]) for line in ann.shell("hadoop fs -du 'sorted/part*'").splitlines()]
    assert max(sizes) < 1.2 * min(sizes)
