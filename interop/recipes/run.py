"""Follows a page of docs/recipes on a cluster with TLS and users, and kills a node under the application.

    setup RECIPE && run.py --quorate target/release/quorate RECIPE

It needs root, for the applications' Unix users. Namespaces keep the files private, and the network has no route out.
"""

import argparse
import os
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
import recipe_celery
import recipe_kubernetes
import recipe_mount
import recipe_pgbackrest
import recipe_registry
from cluster import Record
from recipe import Recipe
from secure_cluster import SecureCluster

CHECKS = {
    "celery": recipe_celery.check,
    "kubernetes": recipe_kubernetes.check,
    "mount": recipe_mount.check,
    "pgbackrest": recipe_pgbackrest.check,
    "registry": recipe_registry.check,
}


def follow(name: str, binary: str) -> None:
    for directory in ("/etc", "/mnt", "/tmp", "/var/lib", "/var/log"):
        namespaces.own(directory)
    with SecureCluster(binary) as cluster:
        recipe = Recipe(name, cluster)
        CHECKS[name](recipe)
    assert not recipe.unused, f"the test leaves out the blocks {sorted(recipe.unused)}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("recipe", choices=list(CHECKS))
    args = parser.parse_args()
    record = Record()
    page = f"docs/recipes/{args.recipe}.md"
    if os.geteuid() == 0:
        namespaces.enter()
        record.case(page, follow, args.recipe, args.quorate)
    else:
        record.skip(page, "root")
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
