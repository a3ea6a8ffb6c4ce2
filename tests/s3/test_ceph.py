"""Ceph's s3-tests. They run on `LocalCluster`, because the plugin that stands in for Ceph's accounts edits the file of keys."""

import os
import random
import re
from unittest import mock

import pytest

from tests.harness import LocalCluster, faults, wait_until

from .ceph_suite import Checkout, listed, run_suite, selected
from .objects import QUICK_EXPIRY, error_code


@pytest.mark.long
@pytest.mark.needs(Checkout())
@pytest.mark.parametrize("part", ["features", "protection"])
def test_only_the_known_tests_of_cephs_suite_fail(tmp_path, scaled, part):
    clock, names = tmp_path / "clock", selected(part)
    names = sorted(random.sample(names, min(scaled(len(names)), len(names))), key=names.index)
    config = QUICK_EXPIRY | {"files.s3.allow_public_acls": True}
    with mock.patch.dict(os.environ, faults.preload_variables(clock)), LocalCluster(config=config, on_disk=True) as cluster:
        admin, other, keys = cluster.admin, cluster.admin.but(s3_key=("other", "12345678")), cluster.data_dir / "s3.keys"
        admin.shell(f"echo other 12345678 other no-such-bucket >>{keys}")
        wait_until("the second key", lambda: error_code(other.s3().list_buckets) is None)
        report = run_suite(names, admin.url("s3"), admin.s3_key, other.s3_key, QUORATE_KEYS=str(keys), QUORATE_CLOCK=str(clock))
        print(report)
        assert set(re.findall(r"^(?:FAILED|ERROR) \S+::(\w+)", report, re.MULTILINE)) == set(listed("fail")) & set(names)
