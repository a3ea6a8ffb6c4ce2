"""MR-10: the built-in jobs on a cluster, against sequential programs.

The text is the source of Python's standard library. Workers kill a task that takes over 32 MiB, so from `--megabytes 1010` on,
the sort has ten times more data than the three workers have memory.
"""

import gzip
import re
import sys
import sysconfig
from collections import Counter, defaultdict
from functools import partial
from pathlib import Path

from job_user import User, arguments, run_cases, session, terasort

TASK_MIB = 32


def write_text(user: User, megabytes: int) -> None:
    """`text/` has the sources, half of them compressed. `pages` has a line for each, and `log` a request for each URL in them."""
    sources, left = {}, megabytes * 100_000
    for path in sorted(Path(sysconfig.get_path("stdlib")).glob("*.py")):
        if left > 0:
            sources[path.name] = path.read_text()
            left -= len(sources[path.name])
    texts = list(sources.values())
    (user.folder / "text").mkdir()
    user.write("text/a", "".join(texts[::2]))
    (user.folder / "text/b.gz").write_bytes(gzip.compress("".join(texts[1::2]).encode(), 1))
    user.write("pages", "".join(f"{name}\t{' '.join(text.split())}\n" for name, text in sources.items()))
    urls = re.findall(r"https?://[\w./-]+", "".join(texts))
    user.write("log", "".join(f'client - - [01/Jan/2026:00:00:00 +0000] "GET {url} HTTP/1.1" 200 1\n' for url in urls))
    user.run("hadoop fs -put text pages log /")


def output(user: User, options: str) -> list[str]:
    user.run(f"hadoop fs -rm -r -f /out; quorate mr run {options} --split-size 200K --output /out")
    return user.run("hadoop fs -cat '/out/*'").split("\n")[:-1]


def lines(counts: Counter[str]) -> list[str]:
    """Most frequent first."""
    assert counts
    return [f"{word}\t{counts[word]}" for word in sorted(counts, key=lambda word: (-counts[word], word))]


def word_count(user: User) -> None:
    expected = lines(Counter(re.findall(r"\S+", user.run("zcat -f text/*"), re.ASCII)))
    assert sorted(output(user, "wordcount --input /text --reduces 3")) == sorted(expected)
    assert output(user, "top --input /text --limit 100") == expected[:100]


def url_frequency(user: User) -> None:
    expected = lines(Counter(re.findall(r"GET (\S+)", user.run("cat log"))))
    assert sorted(output(user, "wordcount --field 7 --input /log --reduces 2")) == sorted(expected)


def grep(user: User) -> None:
    pattern = r"'^ *(def|class) [[:alpha:]_]+\(.*\):$'"
    assert output(user, f"grep --pattern {pattern} --input '/text/*'") == user.run(f"zcat -f text/* | grep -aE {pattern}").splitlines()


def index(user: User) -> None:
    postings: dict[str, str] = defaultdict(str)
    for name, text in sorted(line.split("\t") for line in user.run("cat pages").splitlines()):
        for word, count in Counter(word.lower() for word in re.findall(r"[^\W_]+", text) if len(word) <= 100).items():
            postings[word] += f"\t{count} {name}"
    assert sorted(output(user, "index --keyed --input /pages --reduces 3")) == sorted(map("".join, postings.items()))


def sort(megabytes: int, user: User) -> str:
    expected = terasort.generate(user.folder / "records", megabytes)
    user.run("hadoop fs -D dfs.replication=1 -put records /; rm records")
    job = user.ask("run sort --input /records --output /sorted --reduces 3 --replication 1 --attempts 1")
    with user.start("hadoop fs -cat '/sorted/*'") as cat:
        assert terasort.validate(map(str.encode, cat.stdout or ())) == expected
    sizes = [int(line.split()[0]) for line in user.run("hadoop fs -du '/sorted/part*'").splitlines()]
    assert max(sizes) < 1.2 * min(sizes), sizes
    return f"{megabytes} MB with 3 x {TASK_MIB} MiB, in {job['elapsed_ms']} ms"


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--megabytes", type=int, default=40, help="size of the sort; the text has up to a tenth of it")
    options = parser.parse_args()
    with session(options.quorate, f"task_memory_bytes = {TASK_MIB << 20}") as user:
        write_text(user, options.megabytes)
        cases = [(case.__name__, case) for case in (word_count, url_frequency, grep, index)]
        return run_cases(user, [*cases, ("sort", partial(sort, options.megabytes))], options.only)


if __name__ == "__main__":
    sys.exit(main())
