"""Issuers: their keys, their tokens, `apply` and backups. The long tests use real ones."""

import contextlib
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.etcd.kubernetes import API_PORT, SCRIPTS, api_server
from tests.harness import QUORATE, TARGET, Cluster, eventually, run, step, tools, wait_until

from .issuer import AUDIENCE, OPENSSL, Issuer, make_certificate
from .sessions import GRANTS, ROLE, Session, aws, error_code, served

pytestmark = pytest.mark.needs(OPENSSL)
CLIENTS = TARGET / "openid-clients"
# It prints the id of its access key after each upload. To spare an hour of waiting, it sees each session 56 minutes older than it is.
BOTO = """
import boto3, botocore.credentials, datetime
now = botocore.credentials._local_now
botocore.credentials._local_now = lambda: now() + datetime.timedelta(minutes=56)
session = boto3.Session()
for key in "ab":
    session.client("s3").put_object(Bucket="photos", Key=key)
    print(session.get_credentials().get_frozen_credentials().access_key)
"""


@pytest.fixture(scope="module")
def shared():
    """The nodes share loopback with the issuers."""
    with Cluster(1, 1, hosts=False) as cluster:
        cluster.admin.s3().create_bucket(Bucket="photos")
        yield cluster


def exchange(cluster, user, token):
    return error_code(aws(cluster, "sts", cluster[2]).assume_role_with_web_identity, RoleArn=ROLE + user, RoleSessionName="job", WebIdentityToken=token)


def in_pod(cluster, user, token_file, *command):
    """Runs a program with only the variables of the manual, and returns the access keys that it has used."""
    url = cluster.admin.url("s3")
    variables = {"AWS_ROLE_ARN": ROLE + user, "AWS_WEB_IDENTITY_TOKEN_FILE": str(token_file), "AWS_ENDPOINT_URL": url, "AWS_ENDPOINT_URL_STS": url,
                 "AWS_REGION": "us-east-1", "AWS_DEFAULT_REGION": "us-east-1", "AWS_CA_BUNDLE": str(cluster.admin.ca), "AWS_EC2_METADATA_DISABLED": "true"}
    return run(*command, env=variables).stdout.split()


@pytest.mark.slow
def test_the_issuer_rotates_its_keys_and_is_down_for_a_while(shared, tmp_path):
    issuer = Issuer(tmp_path)
    shared.add_user("shop", "s3:photos")
    with issuer.serving():
        shared.admin.fails(f"quorate issuer add ci {issuer.url}", "certificate")
        shared.admin.fails(f"quorate issuer add ci {issuer.url}/ --ca {tmp_path}/ca.pem", "calls itself")
        shared.admin.fails(f"quorate issuer add ci {issuer.url.replace('https', 'http')}", "https://")
        for _ in range(2):
            shared.quorate(f"issuer add ci {issuer.url} --ca {tmp_path}/ca.pem --audience {AUDIENCE}")
            shared.quorate("user trust shop ci repository_id=456789 ref=refs/heads/main")
        for rule, cause in ("ci", "name a claim"), ("ci aud=x", "name a claim"), ("ci 'ref=*'", "exactly"), ("other sub=x", "no issuer"):
            shared.admin.fails(f"quorate user trust shop {rule}", cause)
        claims = {"repository_id": "456789", "ref": "refs/heads/main"}
        assert in_pod(shared, "shop", issuer.token_file(**claims), sys.executable, "-c", BOTO)
        with step("a wrong token gets STS's error, and the log has the reason"):
            foreign = Issuer(tmp_path / "foreign", issuer.url)
            for user, token, code in [
                ("shop", issuer.token(**claims | {"ref": "refs/heads/evil"}), "AccessDenied"), ("admin", issuer.token(**claims), "AccessDenied"),
                ("nobody", issuer.token(**claims), "AccessDenied"), ("shop", issuer.token(**claims, exp=1), "ExpiredToken"),
                ("shop", issuer.token(**claims, aud="other"), "InvalidIdentityToken"), ("shop", foreign.token(**claims), "InvalidIdentityToken"),
                ("shop", issuer.token(**claims, iss="https://other.example"), "InvalidIdentityToken"), ("shop", "no token", "InvalidIdentityToken"),
            ]:
                assert exchange(shared, user, token) == code, (user, code)
            assert 'the claim ref is "refs/heads/evil"' in shared.quorate("audit --failed --user shop")
            assert shared.admin.but(certificate=None, token=issuer.token(**claims)).request("GET", "/grants").status == 401
        with step("its known keys work while it is down, and a new one once it is back"):
            issuer.is_down, old = True, issuer.token(**claims)
            issuer.rotate()
            assert [exchange(shared, "shop", it) for it in (issuer.token(**claims), old)] == ["InvalidIdentityToken", "none"]
            issuer.is_down, new = False, issuer.token(**claims)
            wait_until("the new key", lambda: exchange(shared, "shop", new) == "none")
            assert exchange(shared, "shop", old) == "InvalidIdentityToken"
    shared.quorate("issuer remove ci")
    assert "trusts" not in shared.quorate("user list")


def test_a_file_declares_issuers_and_a_restore_keeps_them_but_no_session(tmp_path):
    issuer, file = Issuer(tmp_path), tmp_path / "app.toml"

    def declare(subject):
        file.write_text(f"""[issuers.pods]\nurl = "{issuer.url}"\naudience = "{AUDIENCE}"\njwks = "jwks.json"
                        [users.app]\ngrants = ["status"]\ntrust = [{{ issuer = "pods", claims = {{ sub = "{subject}" }} }}]""")
        return cluster.admin.json(f"apply {file}")

    with Cluster(1) as cluster:
        declare("old")
        assert "distrust pods sub=old" in str(declare("job")) and "pods" not in str(declare("job"))
        cluster.quorate(f"login app --token-file {issuer.token_file()} --to {tmp_path}/app")
        cluster.quorate(f"backup --repository {tmp_path}/backups --unencrypted-secrets")
    with Cluster(1, init=f"--from {tmp_path}/backups", healthy=False) as cluster:
        earlier = Session.of_folder(cluster, "app", tmp_path / "app")
        eventually(lambda: cluster.quorate(f"login app --token-file {issuer.token_file()} --to {tmp_path}/again"))
        assert [it.user.request("GET", "/grants").status for it in (earlier, Session.of_folder(cluster, "app", tmp_path / "again"))] == [401, 200]


@pytest.mark.long
@pytest.mark.needs(SCRIPTS, tools.Script("tests/etcd/kubernetes/programs.sh", ("micromamba",)), tools.Script("tests/access/openid/setup go", ("go",)))
def test_sdks_get_and_renew_sessions_with_a_service_accounts_token(shared, tmp_path):
    programs = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "quorate/kubernetes/bin")
    store = shared.add_user("kubernetes", "etcd")
    flags = f"--etcd-cafile={store.ca} --etcd-certfile={store.certificate[0]} --etcd-keyfile={store.certificate[1]}"

    def kubectl(*arguments):
        return run(programs / "kubectl", "--kubeconfig", tmp_path / "kubeconfig", *arguments).stdout

    with api_server(programs, tmp_path, [store.url("etcd")], FLAGS=flags):
        url = json.loads(kubectl("get", "--raw", "/.well-known/openid-configuration"))["issuer"]
        (tmp_path / "keys.json").write_text(kubectl("get", "--raw", "/openid/v1/jwks"))
        audience = shared.admin.json(f"issuer add pods {url} --jwks {tmp_path}/keys.json")["audience"]
        shared.add_user("pod", "s3:photos")
        shared.quorate("user trust pod pods sub=system:serviceaccount:default:shop")
        for account in "shop", "other":
            eventually(lambda account=account: kubectl("create", "serviceaccount", account))
            (tmp_path / account).write_text(kubectl("create", "token", account, "--audience", audience))
        assert exchange(shared, "pod", (tmp_path / "other").read_text()) == "AccessDenied"
        assert exchange(shared, "pod", kubectl("create", "token", "shop")) == "InvalidIdentityToken", f"the audience is the server at {API_PORT}"
    for command in (sys.executable, "-c", BOTO), (CLIENTS / "uploader",):
        first, second = in_pod(shared, "pod", tmp_path / "shop", *command)
        assert first != second and first.startswith("QS")


@contextlib.contextmanager
def provider(folder):
    """npm's oidc-provider, with a public client for the device flow. Yields its URL."""
    make_certificate(folder)
    with subprocess.Popen(["node", CLIENTS / "node/provider.mjs", AUDIENCE], cwd=folder, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield next(line.strip() for line in process.stdout if line.startswith("https://"))
        finally:
            process.kill()


def confirm_in_browser(folder, link):
    """Submits each page's form, until one has none."""
    browser = ["curl", "-sSL", "--cacert", folder / "ca.pem", "-b", folder / "cookies", "-c", folder / "cookies"]
    page = run(*browser, link).stdout
    while form := re.search(r'(?s)<form[^>]* action="([^"]*)".*?</form>', page):
        fields = dict(re.findall(r'name="(\w+)" value="([^"]*)"', form[0])) | {"login": "ann", "password": "any"}
        page = run(*browser, form[1], *(it for name, value in fields.items() for it in ("--data-urlencode", f"{name}={value}"))).stdout


@pytest.mark.long
@pytest.mark.needs(tools.Script("tests/access/openid/setup node", ("npm",)), tools.Program("curl", "curl"))
def test_a_person_logs_in_at_a_real_provider_and_uses_all_protocols(shared, admin, tmp_path):
    shared.add_user("ann", *GRANTS)
    with provider(tmp_path) as url:
        admin.quorate(f"issuer add company {url} --ca ca.pem --audience {AUDIENCE}")
        admin.quorate("user trust ann company sub=ann")
        login = admin.spawn(f"{QUORATE} login ann --issuer company")
        confirm_in_browser(tmp_path, re.search(r"https://\S+", login.stdout.readline())[0])
        assert "has a session of ann" in login.communicate(timeout=60)[0]
    assert len(served(Session.of_folder(shared, "ann", tmp_path / "ann"), shared[1])) == 6
    wait_until("a line of each port", lambda: all(f" {it} " in admin.quorate("audit --user ann") for it in ("s3", "webhdfs", "etcd", "zookeeper", "redis")))
