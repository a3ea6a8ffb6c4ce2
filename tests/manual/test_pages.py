"""Every command of the README and the manual works. The pages show `quorate up`, so that is their cluster."""

import re

import pytest

from tests.harness import ROOT, TARGET, tools
from tests.s3.objects import CLIENTS

from .pages import DOCS, commands_of_page
from .typist import Typist

pytestmark = pytest.mark.first

CLIENTS_PAGE = "docs/using/clients.md"
# The last test here, test_deployment.py, tests/year and tests/recipes run these.
RUN_ELSEWHERE = (CLIENTS_PAGE, "docs/running/deploy.md", "docs/running/joining.md", "docs/runbooks/", "docs/recipes/")
EXPENSIVE = {f"docs/{name}.md" for name in ("first-steps", "lectures", "internals/chain", "running/backup", "testing/checker", "testing/simulator")}
# The aws CLI is large, and slow to start.
EXPENSIVE |= {f"docs/using/{name}.md" for name in ("s3", "s3-access", "s3-versions")}
# What a page needs if its commands have these words.
NEEDS = {
    "zkCli.sh": tools.ZKCLI,
    "import zookeeper": tools.ZKCLI,
    "etcdctl": tools.ETCDCTL,
    "redis-cli": tools.REDIS,
    "import redis": tools.REDIS,
    "curl": tools.Program("curl", "curl"),
    "quorate guest": tools.GUESTS,
    "examples/search": tools.GUESTS,
    "aws s3": CLIENTS,
}
EXAMPLE = re.compile(r"^\| `(\w+)` \| `(.+)` \| `(.+)` \| `(.+)` \|$", re.MULTILINE)
EXAMPLES = TARGET / "client-examples"
LANGUAGES = {
    "python": [],
    "node": [pytest.mark.needs(tools.Program("npm", "npm"))],
    "java": [pytest.mark.long, pytest.mark.needs(tools.Program("javac", "default-jdk-headless"), tools.Program("mvn", "maven"))],
    "go": [pytest.mark.long, pytest.mark.needs(tools.Program("go"))],
}


def pages():
    for file in [ROOT / "README.md", *sorted(DOCS.rglob("*.md"))]:
        page = str(file.relative_to(ROOT))
        if not page.startswith(RUN_ELSEWHERE) and (typed := "\n".join(it.line for it in commands_of_page(page))):
            needs = pytest.mark.needs(*(tool for words, tool in NEEDS.items() if words in typed))
            yield pytest.param(page, marks=[needs, pytest.mark.release] if page in EXPENSIVE else [needs])


def examples():
    rows = {language: row for language, *row in EXAMPLE.findall((ROOT / CLIENTS_PAGE).read_text())}
    assert rows.keys() == LANGUAGES.keys()
    for language, (install, *programs) in rows.items():
        copy = tools.Script(f"mkdir -p '{EXAMPLES}'; cp -r examples/clients/{language} '{EXAMPLES}'; cd '{EXAMPLES}/{language}'; {install}")
        yield pytest.param(language, programs, marks=[*LANGUAGES[language], pytest.mark.needs(copy, tools.ETCDCTL)], id=language)


@pytest.mark.parametrize("page", list(pages()))
def test_every_command_of_the_page_works(terminal, page):
    with Typist(terminal) as typist:
        typist.type_page(page)


@pytest.mark.parametrize(("language", "programs"), list(examples()))
def test_the_client_examples_work_only_with_the_right_password(terminal, language, programs):
    with Typist(terminal) as typist:
        typist.type_page(CLIENTS_PAGE)
        for program in programs:
            assert terminal.run(f"cd '{EXAMPLES / language}' && {program}").stdout == f"hello from {language.title()}\n"
            rejected = terminal.run(f"cd '{EXAMPLES / language}' && APP_PASSWORD=wrong {program}", code=None)
            assert rejected.returncode != 0 and re.search("AuthFailed|AUTH_FAILED|authentication failed", rejected.stderr), rejected
