"""Tiered storage against mocks of the rules that object stores document, and of their rejections."""

import subprocess
import time

import pytest
import s3_mock
from rest import eventually

pytestmark = pytest.mark.slow

KMS_KEY = "alias/records"


def one_write_per_second():
    written_at = {}

    def rule(method, key, _):
        if method == "PUT":
            if time.monotonic() < written_at.get(key, -1) + 1:
                return 429, "TooManyRequests"
            written_at[key] = time.monotonic()
        return None

    return rule


def object_lock(method, _, headers):
    has_checksum = any(name.lower().startswith(("content-md5", "x-amz-checksum-")) for name in headers)
    return (400, "InvalidRequest") if method == "PUT" and not has_checksum else None


def no_delete_objects(method, *_):
    return (400, "NotImplemented") if method == "POST" else None


def kms_policy(method, _, headers):
    given = (headers["x-amz-server-side-encryption"], headers["x-amz-server-side-encryption-aws-kms-key-id"])
    # Amazon S3 rejects a read that has these headers.
    return None if given == (("aws:kms", KMS_KEY) if method == "PUT" else (None, None)) else (403, "AccessDenied")


def status(node):
    return subprocess.run([node.binary, "tier", "status", "-b", str(node.bootstrap)], capture_output=True, text=True, check=False)


def succeeds(node, *words):
    return subprocess.run([node.binary, *words, "-b", str(node.bootstrap)], capture_output=True, check=False).returncode == 0


def start_tiered(start_broker, store, tmp_path, *flags):
    node = start_broker("--shards=1", "--tier-interval=3s", "--tier-delete-delay=0s", *store.flags("rules", tmp_path), *flags)
    eventually(lambda: succeeds(node, "topic", "create", "orders", "--partitions=1", "--config=remote.storage.enable=true"))
    return node


def indexes(store):
    return [key for key in store.objects("rules/topics") if key.endswith(".index")]


@pytest.mark.parametrize(
    ("rule", "flags"),
    [(one_write_per_second(), []), (object_lock, []), (no_delete_objects, []), (kms_policy, [f"--tier-kms-key={KMS_KEY}"])],
    ids=["one-write-per-second", "object-lock", "no-delete-objects", "kms"],
)
def test_records_are_uploaded_and_deleted(start_broker, millrace, tmp_path, rule, flags):
    with s3_mock.serve() as store:
        store.rule = rule
        node = start_tiered(start_broker, store, tmp_path, *flags)
        millrace(node, "produce", "orders", stdin="one\n")
        eventually(lambda: bool(indexes(store)))
        millrace(node, "topic", "delete", "orders")
        eventually(lambda: not store.objects("rules/topics"))


@pytest.mark.parametrize(
    ("methods", "rejection", "cause"),
    [
        ({"PUT"}, (403, "QuotaExceeded"), "the bucket is full"),
        ({"PUT", "GET"}, (400, "ExpiredToken"), "token has expired"),
        ({"PUT", "GET"}, (403, "RequestTimeTooSkewed"), "Synchronize this machine's clock"),
    ],
    ids=["quota", "token", "clock"],
)
def test_node_that_has_run_before_starts_degraded(start_broker, millrace, tmp_path, methods, rejection, cause):
    with s3_mock.serve() as store:
        node = start_tiered(start_broker, store, tmp_path)
        millrace(node, "produce", "orders", stdin="one\n")
        node.stop()
        store.rule = lambda method, *_: rejection if method in methods else None
        node.start()
        assert cause in node.output()
        eventually(lambda: cause in status(node).stdout)
        assert millrace(node, "consume", "orders", "--exit-at-end") == "one\n"
