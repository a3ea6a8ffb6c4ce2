"""Says which services must serve, from the faults alone. What the operator has done during a fault is no excuse."""

from .site import Departure, Failure

COORDINATION = {"zookeeper", "etcd"}
ALL = COORDINATION | {"redis", "files", "s3", "jobs", "guests"}
# A guard cannot know of a fault that is younger than this. A full disk shows only once the log's reserved space is used up.
NOTICED_AFTER_S = {"hanging-disk": 10.0, "full-disk": float("inf")}
NOTICED_BY_DEFAULT_AFTER_S = 3.0
# A node that has left counts as failed until its data is copied.
COPIED_AFTER_S = 10.0


def services_due(failures: list[Failure], departures: list[Departure]) -> set[str]:
    if not failures:
        return ALL
    out = {it.node for it in failures}
    for failure in failures:
        noticed = failure.began + NOTICED_AFTER_S.get(failure.kind, NOTICED_BY_DEFAULT_AFTER_S)
        out |= {it.node for it in departures if it.began < noticed and it.ended > failure.began - COPIED_AFTER_S}
    if any(2 * len(out.intersection(it.voters)) >= len(it.voters) for it in failures):
        return set()
    # Data is acknowledged with two copies, so two hosts may hold all of them.
    return ALL if len(out) == 1 else COORDINATION
