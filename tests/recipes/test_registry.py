"""skopeo pushes, pulls and deletes images, and the registry collects its garbage."""

import os

import pytest

from tests.harness import faults, tools

# Above 32 MiB, the registry both uploads and moves a layer in parts.
LARGE_LAYER_BYTES = 34 << 20
SMALL_LAYER_BYTES = 1 << 20
REPOSITORY = "docker://127.0.0.1:5000/shop"
READY = "curl -fs http://127.0.0.1:5000/v2/"


def push(recipe, tag, size):
    """Pushes an image with one layer, and returns the layer's digest."""
    (recipe.home / "content").write_bytes(os.urandom(size))
    recipe.run(f"tar -c content | gzip -1 >{tag}.tar.gz")
    recipe.run(f"skopeo copy --dest-tls-verify=false tarball:{tag}.tar.gz {REPOSITORY}:{tag}")
    return recipe.run(f"sha256sum {tag}.tar.gz").split()[0]


def check_pull(recipe, tag, layer):
    recipe.run(f"skopeo copy --src-tls-verify=false {REPOSITORY}:{tag} dir:{tag}")
    recipe.run(f"cmp {tag}/{layer} {tag}.tar.gz")


def is_stored(recipe, layer):
    return layer in recipe.cluster.quorate("fs ls -R /registry/docker/registry/v2/blobs")


@pytest.mark.long
@pytest.mark.needs(tools.REAL_ROOT, tools.Program("curl", "curl"), tools.Script("tests/recipes/setup registry", base=("apt-get",)))
@pytest.mark.parametrize("fault", [faults.cut, faults.killed])
def test_images_survive_the_leader_and_only_garbage_is_collected(recipe, fault):
    recipe.add_user("registry", "/etc/docker/registry/quorate")
    recipe.write_file("/etc/docker/registry/config.yml")
    with recipe.serving(recipe.block("serve"), READY):
        old = push(recipe, "old", LARGE_LAYER_BYTES)
        recipe.lose_leader(fault)
        new = push(recipe, "new", SMALL_LAYER_BYTES)
        check_pull(recipe, "old", old)
        recipe.run(f"skopeo delete --tls-verify=false {REPOSITORY}:old")
    assert is_stored(recipe, old)
    recipe.run(recipe.block("collect"))
    assert not is_stored(recipe, old)
    with recipe.serving(recipe.block("serve"), READY):
        check_pull(recipe, "new", new)
