"""What `millrace serve` and `millrace check` say about a bucket that they cannot use."""

import json
import os
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
import s3_mock
from broker import Millrace
from certificates import Certificates
from ports import free_port
from rest import eventually
from s3_server import BUCKET, KEY_ID, SECRET, S3Server

pytestmark = pytest.mark.slow

KEYS = {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET}
Run = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def run(binary: Path, tmp_path: Path) -> Run:
    """Runs `serve` or `check` to its end, with only the given variables."""

    def run_to_end(*words: str, **variables: str) -> subprocess.CompletedProcess[str]:
        flags = ["--dev", "--data-dir", str(tmp_path / "data"), "--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"]
        env = {"PATH": os.environ["PATH"], **variables}
        done = subprocess.run([str(binary), *words, *flags], env=env, capture_output=True, text=True, check=False)
        assert SECRET not in done.stdout + done.stderr
        return done

    return run_to_end


def flags(endpoint: str, bucket: str = BUCKET) -> list[str]:
    return ["--tier-url", f"s3://{bucket}/startup", "--tier-endpoint", endpoint]


def finding(run: Run, *words: str, **variables: str) -> str:
    rows = map(json.loads, run("check", "--no-measure", "--json", *words, **variables).stdout.splitlines())
    return next(f"{row['status']}: {row['value']}" for row in rows if row["item"] == "bucket")


def assert_rejected(run: Run, cause: str, *words: str, **variables: str) -> None:
    found = finding(run, *words, **variables)
    assert found.startswith("stop") and cause in found
    done = run("serve", "--log-level", "trace", *words, **variables)
    assert done.returncode == 1 and cause in done.stderr


def client(node: Millrace, *words: str) -> str:
    done = subprocess.run([node.binary, *words, "-b", str(node.bootstrap)], capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


def test_settings_come_from_flags_variables_or_a_file(run: Run, s3: S3Server, tmp_path: Path) -> None:
    keys, config = tmp_path / "keys.env", tmp_path / "millrace.toml"
    keys.write_text("".join(f'{name}="{value}"\r\n' for name, value in KEYS.items()), encoding="utf-16")
    config.write_text(f'tier-url = "s3://{BUCKET}"\ntier-credentials = "{keys}"\ntier-interval = "1m"\ntier-region = "eu-west-1"\n')
    endpoint = f"--tier-endpoint={s3.endpoint}/"
    # SeaweedFS can stall its first write for longer than the probe waits.
    eventually(lambda: finding(run, *s3.flags("startup"))[:2], "ok")
    eventually(lambda: finding(run, endpoint, MILLRACE_TIER_URL=f"s3://{BUCKET}/a/b/", **KEYS)[:2], "ok")
    eventually(lambda: finding(run, endpoint, "--config", str(config))[:2], "ok")


def test_wrong_credentials_and_a_missing_bucket_are_rejected(run: Run, s3: S3Server) -> None:
    for name, value in KEYS.items():
        assert_rejected(run, "rejects the credentials", *flags(s3.endpoint), **{**KEYS, name: f"{value}-wrong"})
    assert_rejected(run, "secret access key is missing", *flags(s3.endpoint), AWS_ACCESS_KEY_ID=KEY_ID)
    assert_rejected(run, "the bucket does not exist", *flags(s3.endpoint, "misspelt"), **KEYS)


def test_unreachable_store_is_a_warning(run: Run) -> None:
    assert finding(run, *flags(f"http://127.0.0.1:{free_port()}"), **KEYS).startswith("warn: cannot reach")


@pytest.mark.parametrize("header", ["If-None-Match", "If-Match"])
def test_store_that_ignores_a_condition_is_rejected(run: Run, header: str) -> None:
    with s3_mock.serve(header) as store:
        assert_rejected(run, f"ignores {header}", *flags(store.endpoint), **KEYS)
        assert not store.stored


def test_store_that_disconnects_after_a_conflict_passes(run):
    with s3_mock.serve() as store:
        store.disconnects_after_conflict = True
        # The client's pool may hand the doomed connection to a later request, which MinIO would have closed by then.
        eventually(lambda: finding(run, *flags(store.endpoint), **KEYS)[:2], "ok")


@pytest.mark.parametrize("status", [200, 403])
def test_oversized_listing_or_error_is_not_buffered(run: Run, status: int) -> None:
    with s3_mock.serve("If-Match") as store:
        store.oversized = status
        assert "a response exceeds the limit" in finding(run, *flags(store.endpoint), **KEYS)


def test_https_needs_a_trusted_certificate(run: Run, tmp_path: Path) -> None:
    ca = Certificates(tmp_path)
    with s3_mock.serve("If-Match", ca.issue("store", "/CN=store")) as store:
        assert "certificate" in finding(run, *flags(store.endpoint), **KEYS) and not store.written
        assert "ignores If-Match" in finding(run, *flags(store.endpoint), SSL_CERT_FILE=str(ca.authority), **KEYS)


def test_such_a_store_is_not_claimed_after_an_outage(start_broker: Callable[..., Millrace], tmp_path: Path) -> None:
    keys = tmp_path / "keys.json"
    keys.write_text(json.dumps(KEYS))
    with s3_mock.serve("If-Match") as store:
        store.is_down = True
        node = start_broker("--shards=1", *flags(store.endpoint), f"--tier-credentials={keys}")
        store.is_down = False
        eventually(lambda: "ignores If-Match" in client(node, "tier", "status"))
        assert f"/{BUCKET}/startup/cluster" not in store.written


@pytest.mark.parametrize(
    "flaw",
    [{}, {"ignored": s3_mock.CHECKSUM}, {"unsupported": s3_mock.CHECKSUM}, {"mismatch_status": 503}],
    ids=["verified", "ignored", "unsupported", "inconclusive"],
)
def test_parts_are_signed_unless_the_store_verifies_their_checksum(start_broker, tmp_path, flaw):
    with s3_mock.serve() as store:
        vars(store).update(flaw)
        node = start_broker("--shards=1", "--tier-interval=1s", *store.flags("startup", tmp_path))
        client(node, "topic", "create", "orders", "--partitions=1", "--config=remote.storage.enable=true")
        subprocess.run([node.binary, "produce", "orders", "-b", str(node.bootstrap)], input=os.urandom(300_000).hex(), text=True, check=True)
        eventually(lambda: any(key.endswith(".index") for key in store.objects("startup")))
        unsigned = [Path(key).suffix for key, stored in dict(store.stored).items() if not stored.is_signed]
        assert unsigned == ([] if flaw else [".0"])
        assert ("cannot use CRC64-NVME" if flaw else "uploads use CRC64-NVME") in node.output()
        assert not store.objects("startup/probe")


def test_commands_name_the_flag_when_there_is_no_bucket(start_broker: Callable[..., Millrace]) -> None:
    node = start_broker("--dev")
    for command in ("topic create orders --config remote.storage.enable=true", "tier status", "tier restore"):
        assert "--tier-url" in client(node, *command.split())
