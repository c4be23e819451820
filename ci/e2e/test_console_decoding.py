"""Search, export and produce work on keys and values as the console shows them."""

import csv
import json
import struct

import pytest
from support import record

pytestmark = pytest.mark.slow


def test_search_finds_each_decoded_match_once(site, api):
    site.create("payments", partitions=3)
    status = {"type": "enum", "name": "Status", "symbols": ["PAID", "FAILED"]}
    schema_id = site.registry.register("payments-value", record(note="string", id="long", status=status))
    site.registry.register("payments-key", '"string"')
    rows = [{"note": "x" * (9000 if n == 4711 else 60), "id": n, "status": "PAID" if n % 7 else "FAILED"} for n in range(8000)]
    done = site.command("produce", "payments", "--schema", "latest", stdin="\n".join(map(json.dumps, rows)).encode())
    assert done.returncode == 0, done.stderr
    api.change("POST", "/topics/payments/records", {"key": "ann", "key_schema": "latest", "value": json.dumps(rows[1]), "value_schema": "latest"})
    site.produce("payments", [{"value": struct.pack(">bi", 0, schema_id) + b"\xff"}])
    for order in ("newest", "oldest"):
        found = api.all_records("payments", text="failed", order=order, limit=400)
        assert len(found) == len({(one["partition"], one["offset"]) for one in found}) == len(rows[::7])
    page = api.get("/topics/payments/records", json="id=4711")
    assert ([one["truncated"] for one in page["records"]], page["undecodable_records"]) == ([True], 1)
    assert len(api.all_records("payments", key="ann", text="paid")) == 1
    lines = api.download("/topics/payments/export", json="status=FAILED", decode="true", format="csv").splitlines()
    assert sorted((json.loads(row["value"]) for row in csv.DictReader(lines)), key=lambda row: row["id"]) == rows[::7]
    assert "value_base64" in api.download("/topics/payments/export", json="id=4711")


@pytest.mark.parametrize(
    ("name", "text", "stored", "invalid"),
    [
        ("short", "-2", struct.pack(">h", -2), "40000"),
        ("int", "1000", struct.pack(">i", 1000), "1.5"),
        ("long", "9007199254740993", struct.pack(">q", 9007199254740993), "1e3"),
        ("float", "0.1", struct.pack(">f", 0.1), "16777217"),
        ("double", "19.90", struct.pack(">d", 19.9), "19,90"),
        ("hex", "00FF", b"\0\xff", "0f f"),
    ],
)
def test_formats_are_those_of_kafkas_serializers(site, api, name, text, stored, invalid):
    site.create(name)
    site.produce(name, [{"key": stored}, {"key": b"other"}])
    for key, status in ((text, 200), (invalid, 400)):
        api.change("POST", f"/topics/{name}/records", {"key": key, "key_format": name, "value": None}, status)
    assert [one["offset"] for one in api.all_records(name, key=text, key_format=name)] == [2, 0]


def test_offset_commits_are_decoded(site, api):
    site.create("read")
    site.produce("read", [{"value": "v"}] * 3)
    site.run_command("group", "reset-offsets", "billing", "--topic", "read", "--to-offset", 2, "--execute")
    (found,) = api.all_records("__consumer_offsets", json="offset=2")
    assert json.loads(found["key_deserialized"]["text"]) == {"group": "billing", "topic": "read", "partition": 0}


def test_no_delimiter_exposes_a_formula(site, api):
    site.create("formulas")
    site.produce("formulas", [{"value": f"a{before}=1+1;b"} for before in (";", "; ", ';"', "\t", "\n", "\r", ",")])
    lines = api.download("/topics/formulas/export", format="csv").splitlines()
    cells = [cell for delimiter in ",;\t" for row in csv.reader(lines, delimiter=delimiter) for cell in row if "=1+1" in cell]
    assert cells and not [cell for cell in cells if cell.lstrip().startswith("=")]
