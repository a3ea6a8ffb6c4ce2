"""The long checks that make builds of their own, each with its script in .ci/."""

import re

import pytest

from tests.harness import ROOT, run, tools
from tests.harness.isolation import online

pytestmark = pytest.mark.long
MUTANTS = sorted(it.stem for it in (ROOT / "tests/mutants").glob("*.patch"))
PARTS = 16


def script(*words):
    printed = online(lambda: run(*words, cwd=ROOT, timeout=None)).stdout
    print(printed)
    if lack := re.search(r"(?m)^SKIP  .+ \[needs (\S+)\]$", printed):
        pytest.skip(lack[1])


@pytest.mark.parametrize("part", range(PARTS))
def test_planted_bugs_are_caught(part):
    script(".ci/mutants", *MUTANTS[part * len(MUTANTS) // PARTS : (part + 1) * len(MUTANTS) // PARTS])


@pytest.mark.needs(tools.Program("c++", "g++"))
@pytest.mark.parametrize("machine", run(ROOT / ".ci/fuzz", "--list").stdout.split())
def test_the_fuzzer_finds_nothing(machine, scaled):
    script(".ci/fuzz", machine, scaled(600))


@pytest.mark.release
def test_the_short_tests_pass_with_this_build(seed):
    script("tests/run", "-q", "-n", 4, "--seed", seed)


@pytest.mark.release
def test_no_dependency_has_an_advisory():
    script(".ci/run", "advisories")


def test_the_crates_documentation_has_no_warnings():
    script(".ci/run", "doc")


@pytest.mark.needs(tools.Script("cargo install -q --locked --no-default-features --features search --root target/tools mdbook@0.5.4"))
def test_the_manual_builds_as_a_site():
    script("target/tools/bin/mdbook", "build", "docs")
    assert (ROOT / "target/book/first-steps.html").stat().st_size
