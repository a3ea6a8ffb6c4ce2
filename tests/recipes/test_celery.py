"""A running worker, its queued tasks and its results outlive the node that Sentinel names as the master."""

import json
import shlex

import pytest

from tests.harness import faults, tools

TASKS = 20
SUMS = [number + 100 for number in range(TASKS)]


def evaluate(recipe, expression):
    """Evaluates an expression in a new client of the page's application."""
    program = f"import json; from tasks import add, app; print(json.dumps({expression}))"
    return json.loads(recipe.run(shlex.join(["python", "-c", program])))


def submit(recipe, queue):
    return list(evaluate(recipe, f"[add.apply_async((number, 100), queue={queue!r}).id for number in range({TASKS})]"))


def results(recipe, tasks):
    return list(evaluate(recipe, f"[app.AsyncResult(task).get() for task in {tasks}]"))


def master(recipe):
    address, _ = evaluate(recipe, "app.backend.client.connection_pool.get_master_address()")
    return next(node for node in recipe.cluster if node.host.address == address)


@pytest.mark.long
@pytest.mark.needs(tools.REAL_ROOT, tools.Script("tests/recipes/setup celery"))
@pytest.mark.parametrize("fault", [faults.cut, faults.killed])
def test_no_task_or_result_is_lost_with_the_master(recipe, fault):
    recipe.add_user("celery", "/etc/celery/quorate")
    recipe.write_file("tasks.py")
    with recipe.serving(recipe.block("worker"), ready="celery --app tasks inspect ping --timeout 5"):
        finished = submit(recipe, "celery")
        assert results(recipe, finished) == SUMS
        waiting = submit(recipe, "backlog")

        lost = master(recipe)
        faults.lasting(fault, lost)
        recipe.wait_until("another master", lambda: master(recipe) is not lost)
        assert results(recipe, submit(recipe, "celery")) == SUMS
        assert evaluate(recipe, "app.control.add_consumer('backlog', reply=True, timeout=120, limit=1)")
        assert results(recipe, finished + waiting) == SUMS + SUMS
