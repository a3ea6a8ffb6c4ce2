"""A lost database returns from a full backup, an incremental one and the archived log."""

import json
import shlex
import shutil

import pytest

from tests.harness import faults, tools

DATA = "/var/lib/postgresql/orders"
SERVER = f"postgres -D {DATA}"
READY = "psql -Atc 'select pg_is_in_recovery()' | grep -x f"
ROWS = 1000
CONTENTS = "select count(*), md5(string_agg(item, ',' order by item)) from orders"


def sql(recipe, statement):
    return recipe.run(shlex.join(["psql", "-Atc", statement]))


def insert_rows(recipe):
    sql(recipe, f"insert into orders select random()::text from generate_series(1, {ROWS})")


@pytest.mark.long
@pytest.mark.needs(tools.REAL_ROOT, tools.Script("tests/recipes/setup pgbackrest", base=("apt-get",)))
@pytest.mark.parametrize("fault", [faults.cut, faults.killed])
def test_every_row_is_restored(recipe, fault):
    recipe.run("install -d -o postgres /run/postgresql; chmod 1777 /tmp")
    recipe.add_user("pgbackrest", "/etc/pgbackrest/quorate", unix_user="postgres")
    recipe.write_file("/etc/pgbackrest/pgbackrest.conf")
    recipe.run(f"initdb {DATA}")
    with recipe.serving(SERVER, READY):
        recipe.run(recipe.block("archive"))
    with recipe.serving(SERVER, READY):
        sql(recipe, "create table orders (item text)")
        insert_rows(recipe)
        recipe.run(recipe.block("backup"))
        recipe.lose_leader(fault)
        insert_rows(recipe)
        recipe.run(recipe.block("backup"))
        # These rows are only in the log, which `check` archives.
        insert_rows(recipe)
        recipe.run("pgbackrest --stanza=orders check")
        contents = sql(recipe, CONTENTS)
    assert contents.startswith(f"{3 * ROWS}|"), contents
    stanza, = json.loads(recipe.run("pgbackrest info --output=json"))
    assert [backup["type"] for backup in stanza["backup"]] == ["full", "incr"], stanza

    shutil.rmtree(DATA)
    recipe.run(recipe.block("restore"))
    with recipe.serving(SERVER, READY):
        assert sql(recipe, CONTENTS) == contents
