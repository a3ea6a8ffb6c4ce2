"""A file system that is set up by hand: its token file, and its backup and recovery."""

import random
import shutil

import pytest

from tests.harness import MIB, TLS, ManualCluster, Refused, step, wait_until

from .chunks import servers, use_disks, wait_for_replicas


def serve_files(node):
    node.configure({"files.listen": node.address("webhdfs")})
    use_disks(node)


def test_tokens_and_certificates_name_the_user(tmp_path):
    tls = {"certificate": f"{TLS}/server.pem", "key": f"{TLS}/server.key", "ca": f"{TLS}/ca.pem", "client_certificate": "want"}
    tokens, data = tmp_path / "tokens", random.randbytes(3 * MIB).hex()
    with ManualCluster(1, prepare=serve_files, start=False, config={"files.tokens": tokens, "files.superusers": ["chief"], "files.tls": tls}) as cluster:
        users = [("admin", "chief"), ("admin", "ann"), ("viewer", "bob")]
        chief, ann, bob = (cluster.quorate(f"token --role {role} --name {name} --file {tokens}").strip() for role, name in users)
        tokens.write_text(tokens.read_text(), encoding="utf-8-sig", newline="\r\n")
        cluster.start()
        user = cluster.admin.but(ca=TLS / "ca.pem")
        with step("WebHDFS"), user.webhdfs() as files:
            files.put("/file", data.encode(), delegation=chief)
            assert files.get("/file", delegation=bob) == data.encode()
            with pytest.raises(Refused, match="is required"):
                files.get("/file")
            for token, words in [(ann, "Permission denied"), (bob, "can only read"), ("wrong", "is unknown")]:
                with pytest.raises(Refused, match=words):
                    files.put("/file", b"", delegation=token)
        with step("quorate fs"):
            user = user.but(variables={"QUORATE_FILES": user.url("webhdfs"), "QUORATE_ADMIN_CA": str(user.ca)})
            assert "QUORATE_FILES_TOKEN" in user.run("quorate fs put - /secret", 1, input=data).stderr
            user.variables["QUORATE_FILES_TOKEN"] = f"{chief}\n"
            user.quorate("fs put - /secret", input=data)
            assert (user.quorate("fs cat /secret"), user.json("fs stat /secret")[0]["owner"]) == (data, "chief")
            user.fails("QUORATE_ADMIN_NAME=another.example quorate fs rm /secret", "QUORATE_ADMIN_CA", code=69)
        with step("a revocation applies to an open connection"), user.webhdfs() as files:
            files.get("/file", delegation=chief)
            tokens.write_text("")
            with pytest.raises(Refused, match="revoked"):
                files.get("/file", delegation=chief)
        assert user.but(certificate=(TLS / "client.pem", TLS / "client.key")).webhdfs().ask("GETHOMEDIRECTORY") == "/user/client"


def test_backup_restore_and_recover_lose_no_chunk_silently():
    with ManualCluster(prepare=serve_files) as cluster:
        admin, survivor = cluster.admin, cluster[1]
        assert survivor.status()["files"]["state"] == "unused" and not (survivor.dir / "disk").exists()
        wait_for_replicas(cluster)
        admin.webhdfs(1).put("/everywhere", b"three copies")
        admin.webhdfs(2).put("/elsewhere", b"one copy", replication=1)
        assert survivor.get("/dashboard/webhdfs/v1/elsewhere?op=OPEN") == "one copy"
        assert admin.through(survivor).json("backup --to backup --allow-incomplete")["files_not_saved"] == 2
        survivor.kill()
        admin.webhdfs(2).put("/unknown-to-the-survivor", random.randbytes(MIB))
        cluster.kill()
        last_chunk = max(path.name for path in cluster.dir.glob("n*/disk/*.chunk"))

        with step("the survivor takes over all disks"):
            admin.quorate(f"recover --config {survivor.config_file} --give-up 2,3")
            survivor.configure({"files.directories": [f"{node.dir}/disk" for node in cluster]})
            for node in cluster.others(survivor):
                (node.dir / "disk/identity.json").unlink()
            survivor.start()
            assert [admin.webhdfs().get(path) for path in ("/everywhere", "/elsewhere")] == [b"three copies", b"one copy"]
            wait_until("one chunkserver", lambda: len(servers(cluster)) == 1)
            admin.webhdfs().put("/new", b"written after the recovery")
            (holder,) = (path.name for path in cluster.dir.glob("n*/disk/*.chunk") if b"after the recovery" in path.read_bytes())
            assert holder > last_chunk, "chunk ids are not reused"

        with step("a restored node refuses the old chunks"):
            survivor.kill()
            shutil.rmtree(survivor.data_dir)
            admin.quorate(f"restore --from backup --to {survivor.data_dir}")
            admin.fails(f"quorate serve --config {survivor.config_file}", "chunks of another cluster", code=78)
