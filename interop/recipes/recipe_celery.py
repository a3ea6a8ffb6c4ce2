"""A running worker, its queued tasks and its results outlive the node that Sentinel names as the master."""

import json
import shlex
from typing import Any

from recipe import Recipe
from secure_cluster import REDIS

TASKS = 20
SUMS = [number + 100 for number in range(TASKS)]


def evaluate(recipe: Recipe, expression: str) -> Any:
    """Evaluates an expression in a new client of the page's application."""
    program = f"import json; from tasks import add, app; print(json.dumps({expression}))"
    return json.loads(recipe.run(shlex.join(["python", "-c", program])))


def submit(recipe: Recipe, queue: str) -> list[str]:
    return list(evaluate(recipe, f"[add.apply_async((number, 100), queue={queue!r}).id for number in range({TASKS})]"))


def results(recipe: Recipe, tasks: list[str]) -> list[int]:
    return list(evaluate(recipe, f"[app.AsyncResult(task).get() for task in {tasks}]"))


def master(recipe: Recipe) -> int:
    _, port = evaluate(recipe, "app.backend.client.connection_pool.get_master_address()")
    return int(port) - REDIS + 1


def check(recipe: Recipe) -> None:
    recipe.add_user("celery", "/etc/celery/quorate")
    recipe.write_file("tasks.py")
    with recipe.serving(recipe.block("worker"), ready="celery --app tasks inspect ping --timeout 5"):
        finished = submit(recipe, "celery")
        assert results(recipe, finished) == SUMS
        waiting = submit(recipe, "backlog")

        killed = master(recipe)
        recipe.cluster.kill(killed)
        recipe.wait_until("another master", lambda: master(recipe) != killed)
        assert results(recipe, submit(recipe, "celery")) == SUMS
        assert evaluate(recipe, "app.control.add_consumer('backlog', reply=True, timeout=120, limit=1)")
        assert results(recipe, finished + waiting) == SUMS + SUMS
