"""An application keeps the settings of its compose file: Redis' password and policy, and a public bucket with CORS."""

import json

import pytest
import redis

from tests.harness import Cluster, LocalCluster, step, wait_until
from tests.s3.objects import browse

SETTINGS = """[redis.default]
policy = "allkeys-lru"
[buckets.media]
policy = "public-read"
cors = [{ origins = ["http://localhost:3000"], methods = ["GET", "PUT"], headers = ["*"], expose_headers = ["ETag"], max_age_seconds = 60 }]
"""
PREFLIGHT = {"Origin": "http://localhost:3000", "Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "content-type"}
MATCHES = "the cluster matches the file"


def policy(effect, *actions):
    statement = {"Effect": effect, "Principal": "*", "Action": actions, "Resource": ["arn:aws:s3:::media", "arn:aws:s3:::media/*"]}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]}, indent=1)


def instance(folder, name, password):
    (folder / name).write_text(password)
    return f'[redis.{name}]\nmaxmemory = "8M"\npassword = {{ file = "{name}" }}\n'


def eviction(client):
    return client.config_get("maxmemory-policy")["maxmemory-policy"]


@pytest.mark.parametrize("kind", [LocalCluster, Cluster])
def test_a_public_bucket_with_cors_and_the_default_instances_policy(kind, tmp_path):
    file = tmp_path / "app.toml"
    with kind(1) as cluster:
        admin, s3 = cluster.admin, cluster.admin.s3()

        def apply(text):
            file.write_text(text)
            planned, done = cluster.quorate(f"apply {file} --dry-run"), cluster.quorate(f"apply {file}")
            assert done.splitlines()[:-1] == planned.splitlines()[:-1] and cluster.quorate(f"apply {file}").strip() == MATCHES
            return done

        assert "made 4 changes" in apply(SETTINGS)
        wait_until("the policy", lambda: eviction(admin.redis()) == "allkeys-lru")
        s3.put_object(Bucket="media", Key="logo", Body=b"1")
        assert [browse(admin, *it).status for it in [("/media/logo",), ("/media",), ("/media/logo", "PUT", b"2")]] == [200, 403, 403]
        assert browse(admin, "/media/new", "OPTIONS", headers=PREFLIGHT).status == 200
        assert browse(admin, "/media/new", "OPTIONS", headers=PREFLIGHT | {"Origin": "http://other"}).status == 403
        assert s3.get_bucket_cors(Bucket="media")["CORSRules"][0]["ExposeHeaders"] == ["ETag"]
        assert apply("[buckets.media]").strip() == MATCHES
        with step("a policy from a file, with an action that does not exist here"):
            (tmp_path / "media.json").write_text(policy("Allow", "s3:ListBucket", "s3:GetBucketNotification"))
            assert "replace the policy" in apply('[buckets.media]\npolicy = { file = "media.json" }')
            assert [browse(admin, path).status for path in ("/media/logo", "/media")] == [403, 200]
        with step("a policy that denies everything can be applied again, and removed"):
            apply(f"[buckets.media]\npolicy = '''{policy('Deny', 's3:*')}'''")
            assert "remove the policy" in apply('[buckets.media]\npolicy = "none"')
        assert "remove the CORS rules" in apply("[buckets.media]\ncors = []")
        assert [browse(admin, "/media/logo", method, headers=PREFLIGHT).status for method in ("GET", "OPTIONS")] == [403, 403]


def test_a_setting_that_a_bucket_refuses_changes_nothing(tmp_path):
    file = tmp_path / "app.toml"
    with LocalCluster(1) as cluster:
        s3 = cluster.admin.s3()
        s3.create_bucket(Bucket="media")
        s3.put_public_access_block(Bucket="media", PublicAccessBlockConfiguration={"BlockPublicPolicy": True})
        s3.put_bucket_policy(Bucket="media", Policy=policy("Deny", "s3:PutBucketCORS"))
        for rest, cause in [
            ('[buckets.media]\npolicy = "public-read"', "blocks public policies"),
            (f"[buckets.media]\npolicy = '''{policy('Allow', 's3:GetObjcet')}'''", "s3:GetObjcet is unknown"),
            (f"[buckets.other]\npolicy = '''{policy('Allow', 's3:GetObject')}'''", "not in this bucket"),
            ('[buckets.media]\ncors = [{ origins = ["*"], methods = ["GET"] }]', "denies s3:PutBucketCORS"),
            (f'[buckets.other]\ncors = [{{ origins = ["{"x" * 40_000}"], methods = ["GET"] }}]', "at most 32768 bytes"),
        ]:
            file.write_text(f'[redis.default]\npolicy = "allkeys-lru"\n[buckets.first]\n{rest}')
            cluster.admin.fails(f"quorate apply {file}", "line ", cause, "nothing was changed", code=65)
        assert [it["Name"] for it in s3.list_buckets()["Buckets"]] == ["media"] and eviction(cluster.admin.redis()) == "noeviction"


def test_an_application_keeps_its_redis_password(tmp_path):
    file, odd = tmp_path / "app.toml", "p@ss/w+rd=!:#?% \u00e9"
    file.write_text(instance(tmp_path, "jobs", "dev") + instance(tmp_path, "cache", odd))
    with LocalCluster(1, flags=f"--apply {file}") as cluster:
        for name, password in (("jobs", "dev"), ("cache", odd)):
            assert cluster.admin.redis(password=password).set("name", name)
            assert redis.from_url(cluster.quorate(f"redis url {name}").strip()).get("name") == name.encode()
        assert cluster.quorate(f"apply {file}").strip() == MATCHES
        with step("a password in the environment does not lead the policy to another instance"):
            file.write_text('[redis.default]\npolicy = "allkeys-lru"')
            cluster.admin.shell(f"REDISCLI_AUTH=dev quorate apply {file}")
            wait_until("the policy", lambda: eviction(cluster.admin.redis()) == "allkeys-lru")
            assert eviction(cluster.admin.redis(password="dev")) == "noeviction"
        with step("a password that two instances have chooses neither"):
            file.write_text(instance(tmp_path, "early", "dev"))
            cluster.quorate(f"apply {file}")
            with pytest.raises(redis.RedisError, match="several instances"):
                cluster.admin.redis(password="dev").get("name")
            assert cluster.admin.redis(username="jobs", password="dev").get("name") == b"jobs"


def test_a_port_with_a_password_file_takes_only_long_passwords(tmp_path):
    file = tmp_path / "app.toml"
    (tmp_path / "password").write_text("of-default")
    with LocalCluster(1, config={"redis.password_file": tmp_path / "password"}) as cluster:
        file.write_text(instance(tmp_path, "jobs", "x" * 15))
        cluster.admin.fails(f"quorate apply {file}", "line 1", "at least 16 characters", code=65)
        file.write_text(instance(tmp_path, "jobs", "x" * 16) + '[redis.default]\npolicy = "allkeys-lru"')
        assert "made 2 changes" in cluster.quorate(f"apply {file}")
        wait_until("the policy", lambda: eviction(cluster.admin.redis(password="of-default")) == "allkeys-lru")


def test_scripts_and_libraries_of_valkey_run_and_survive_a_restart():
    library = "#!lua name=shop\nserver.register_function('hit', function(keys) return server.call('INCR', keys[1]) end)"
    with LocalCluster(1) as cluster:
        client = cluster.admin.redis()
        assert client.eval("return server == redis and server.call('INCR', KEYS[1])", 1, "hits") == 1
        client.function_load(library)
        assert client.fcall("hit", 1, "hits") == 2
        cluster.down()
        cluster.up()
        assert cluster.admin.redis().fcall("hit", 1, "hits") == 3
