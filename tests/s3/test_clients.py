"""Stock clients with their default settings. `LocalCluster` stands for a port without TLS, where clients sign and send bodies differently."""

import os
import random
import shutil
from pathlib import Path

import pytest

from tests.harness import Cluster, LocalCluster, wait_until

from .objects import CLIENTS, INSTALLED, browse, error_code, keys

pytestmark = [pytest.mark.long, pytest.mark.needs(CLIENTS)]
PROGRAMS = Path(__file__).with_name("clients")
# rclone takes its authorities from SSL_CERT_FILE, and fails if AWS_CA_BUNDLE is set.
RCLONE = "env -u AWS_CA_BUNDLE RCLONE_CONFIG_Q_{TYPE=s3,PROVIDER=Other,ENV_AUTH=true,ENDPOINT=$AWS_ENDPOINT_URL} rclone"


@pytest.fixture(scope="module", params=[pytest.param(Cluster, marks=pytest.mark.release), LocalCluster])
def shared(request):
    with request.param(on_disk=True) as cluster:
        yield cluster


@pytest.fixture
def user(shared, owner, s3, bucket):
    """The owner, with the clients on the path, and a `tree` of files."""
    (owner.home / "tree/a").mkdir(parents=True)
    for name in ("a-b", "a.b", "a/b", "a/10:30", "é +%&.txt", "empty"):
        (owner.home / "tree" / name).write_bytes(random.randbytes(0 if name == "empty" else 100_000))
    trust = {"SSL_CERT_FILE": str(owner.ca)} if owner.ca else {"AWS_ALLOW_HTTP": "true"}
    if owner.ca:
        shared.quorate(f"user grant {owner.name} s3:locked s3:managed")
    yield owner.but(variables={"PATH": f"{INSTALLED}/python/bin:{INSTALLED}/tools/bin:{os.environ['PATH']}", **trust})
    shutil.rmtree(owner.home)


def test_the_aws_cli_copies_a_tree_with_a_large_file(user, bucket, scaled):
    user.shell(f"""
        head -c {9 if user.ca else scaled(5120)}M /dev/urandom >tree/large
        aws s3 sync tree s3://{bucket}/first
        aws s3 cp --recursive s3://{bucket}/first s3://{bucket}/second
        aws s3 sync s3://{bucket}/second copy
        diff -r tree copy""", timeout=7200)
    assert user.shell(f"aws s3 sync tree s3://{bucket}/second") == ""
    user.shell(f"aws s3 rb --force s3://{bucket}")


def test_rclone_syncs_both_ways(user, bucket):
    for _ in range(2):
        assert "0 differences" in user.shell(f"{RCLONE} sync tree q:{bucket}; {RCLONE} check tree q:{bucket} 2>&1")
        user.shell(f"{RCLONE} sync q:{bucket} copy; diff -r tree copy")
        user.shell("rm -f tree/a-b; touch -d @1 tree/a.b")


def test_rclone_reads_a_tree_as_it_was_before_the_aws_cli_changed_it(user, bucket):
    user.shell(f"""
        aws s3api put-bucket-versioning --bucket {bucket} --versioning-configuration Status=Enabled
        aws s3 sync tree s3://{bucket}
        sleep 1; before=$(date -u +%FT%TZ); sleep 1
        aws s3 rm --recursive s3://{bucket}
        for key in a-b later; do aws s3 cp tree/a.b s3://{bucket}/$key; done
        {RCLONE} copy --s3-version-at $before q:{bucket} copy
        diff -r tree copy""")
    assert user.shell(f"aws s3api list-object-versions --bucket {bucket} --query 'length(DeleteMarkers)'") == "6\n"


def test_mc_admin_points_to_apply(user):
    user.shell("mc alias set q $AWS_ENDPOINT_URL $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY")
    for command in ("user add q ann a-long-secret", "user list q", "policy list q"):
        user.fails(f"mc admin {command}", "quorate apply")


def test_mc_publishes_undoes_and_locks(user, s3, bucket):
    user.shell(f"""
        mc alias set q $AWS_ENDPOINT_URL $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY
        mc version enable q/{bucket}
        mc cp --recursive tree/ q/{bucket}
        mc anonymous set download q/{bucket}/a/""")
    assert [browse(user, f"/{bucket}/{key}").status for key in ("a/b", "a.b", "")] == [200, 403, 403]
    user.shell(f"mc anonymous set none q/{bucket}/a/")
    assert browse(user, f"/{bucket}/a/b").status == 403
    user.shell(f"""
        mc rm --recursive --force q/{bucket}
        mc undo --recursive --force q/{bucket}
        mc cp tree/a-b q/{bucket}/a.b
        mc undo q/{bucket}/a.b
        mc mirror q/{bucket} copy
        diff -r tree copy
        mc mb --with-lock q/locked
        mc retention set --default governance 1d q/locked
        mc cp tree/a-b tree/a.b q/locked
        mc retention set --bypass compliance 2d q/locked/a.b""")
    assert "COMPLIANCE" in user.shell("mc retention info q/locked/a.b")
    governed, compliant = (f"--version-id {s3.head_object(Bucket='locked', Key=key)['VersionId']} q/locked/{key}" for key in ("a-b", "a.b"))
    user.fails(f"mc rm {governed}", "object lock")
    user.shell(f"mc rm --bypass {governed}")
    user.fails(f"mc rm --bypass {compliant}", "object lock")


def test_restic_backs_up_and_restores(user, bucket):
    for command in ("init", "backup tree", "check --read-data", "restore latest --target copy"):
        user.shell(f"RESTIC_PASSWORD=test restic --repo s3:$AWS_ENDPOINT_URL/{bucket} {command}")
    user.shell("diff -r tree copy/tree")


def test_s5cmd_copies_and_deletes(user, s3, bucket):
    for command in (f"cp tree/ s3://{bucket}/", f"sync 's3://{bucket}/*' copy/", f"rm 's3://{bucket}/*'"):
        user.shell(f"S3_ENDPOINT_URL=$AWS_ENDPOINT_URL s5cmd {command}")
    user.shell("diff -r tree copy")
    assert keys(s3, bucket) == []


def test_private_objects_stay_private_when_s3cmd_moves_them(user, s3, bucket):
    s3.delete_public_access_block(Bucket=bucket)
    host, (key, secret), url = user.address("s3"), user.s3_key, f"s3://{bucket}"
    settings = {"host_base": host, "host_bucket": host, "access_key": key, "secret_key": secret, "use_https": bool(user.ca), "multipart_copy_chunk_size_mb": 5}
    (user.home / ".s3cfg").write_text("[default]\n" + "".join(f"{name} = {value}\n" for name, value in settings.items()))
    user.shell(f"""
        export S3CMD_CONFIG=.s3cfg
        head -c 6M /dev/urandom >tree/large
        s3cmd setacl --acl-public {url}
        s3cmd put --acl-private tree/a.b tree/large {url}/
        s3cmd put tree/a-b {url}/page
        s3cmd setacl --acl-public {url}/page
        s3cmd mv {url}/a.b {url}/secret
        s3cmd mv {url}/large {url}/film
        s3cmd mv {url}/page {url}/index
        s3cmd modify --add-header Cache-Control:no-cache {url}/secret {url}/index""")
    assert {key: browse(user, f"/{bucket}/{key}").status for key in ("", *keys(s3, bucket))} == {"": 200, "film": 403, "index": 200, "secret": 403}


@pytest.mark.parametrize("job", ["parquet", "delta", "slate"], ids=["s3fs", "deltalake", "slatedb"])
def test_a_library_with_its_own_client_keeps_its_data(user, bucket, job):
    user.shell(f"python {PROGRAMS}/libraries.py {job} {bucket}")


def test_opentofu_locks_its_state(user, s3, bucket):
    (user.home / "main.tf").write_text(f"""
        terraform {{
          backend "s3" {{
            bucket = "{bucket}"
            key = "state"
            use_lockfile = true
            use_path_style = true
            skip_credentials_validation = true
            skip_requesting_account_id = true
          }}
        }}
        resource "terraform_data" "slow" {{
          provisioner "local-exec" {{ command = "touch began; until [ -e go ]; do sleep 0.1; done" }}
        }}
    """)
    user.shell("tofu init")
    holder = user.spawn("tofu apply -auto-approve")
    wait_until("the first apply", (user.home / "began").exists)
    user.fails("tofu plan", "Error acquiring the state lock")
    (user.home / "go").touch()
    output = holder.communicate()[0]
    assert (holder.returncode, keys(s3, bucket)) == (0, ["state"]), output


def test_terraforms_aws_provider_manages_a_bucket(user, s3):
    """AWS_ENDPOINT_URL directs all its services to the cluster."""
    user.shell(f"cp {PROGRAMS}/bucket.tf .; tofu init -plugin-dir={INSTALLED}/provider/plugins")
    for team in "ab":
        user.shell(f"tofu apply -auto-approve -no-color -var=team={team}; tofu plan -detailed-exitcode -no-color -var=team={team}")
        assert s3.get_bucket_tagging(Bucket="managed")["TagSet"] == [{"Key": "team", "Value": team}]
    assert 'rule-id="tmp"' in s3.head_object(Bucket="managed", Key="tmp/note")["Expiration"]
    user.shell("tofu destroy -auto-approve -no-color -var=team=b")
    assert error_code(s3.head_bucket, Bucket="managed") == "404"
