"""skopeo pushes, pulls and deletes images, and the registry collects its garbage."""

import os

from recipe import Recipe

# Above 32 MiB, the registry both uploads and moves a layer in parts.
LARGE_LAYER_BYTES = 34 << 20
SMALL_LAYER_BYTES = 1 << 20
REPOSITORY = "docker://127.0.0.1:5000/shop"
READY = "curl -fs http://127.0.0.1:5000/v2/"


def push(recipe: Recipe, tag: str, size: int) -> str:
    """Pushes an image with one layer, and returns the layer's digest."""
    (recipe.home / "content").write_bytes(os.urandom(size))
    recipe.run(f"tar -c content | gzip -1 >{tag}.tar.gz")
    recipe.run(f"skopeo copy --dest-tls-verify=false tarball:{tag}.tar.gz {REPOSITORY}:{tag}")
    return recipe.run(f"sha256sum {tag}.tar.gz").split()[0]


def check_pull(recipe: Recipe, tag: str, layer: str) -> None:
    recipe.run(f"skopeo copy --src-tls-verify=false {REPOSITORY}:{tag} dir:{tag}")
    recipe.run(f"cmp {tag}/{layer} {tag}.tar.gz")


def is_stored(recipe: Recipe, layer: str) -> bool:
    return layer in recipe.cluster.quorate("fs", "ls", "-R", "/registry/docker/registry/v2/blobs")


def check(recipe: Recipe) -> None:
    recipe.add_user("registry", "/etc/docker/registry/quorate")
    recipe.write_file("/etc/docker/registry/config.yml")
    with recipe.serving(recipe.block("serve"), READY):
        old = push(recipe, "old", LARGE_LAYER_BYTES)
        recipe.kill_leader()
        new = push(recipe, "new", SMALL_LAYER_BYTES)
        check_pull(recipe, "old", old)
        recipe.run(f"skopeo delete --tls-verify=false {REPOSITORY}:old")
    assert is_stored(recipe, old)
    recipe.run(recipe.block("collect"))
    assert not is_stored(recipe, old)
    with recipe.serving(recipe.block("serve"), READY):
        check_pull(recipe, "new", new)
