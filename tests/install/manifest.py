"""The Kubernetes manifest, and its pods' script."""

import re
import textwrap

from tests.harness import ROOT

MANIFEST = (ROOT / "packaging/kubernetes/quorate.yaml").read_text()
(START_SCRIPT,) = map(textwrap.dedent, re.findall(r"^  start\.sh: \|\n((?:    .*\n|\n)+)", MANIFEST, re.MULTILINE))
