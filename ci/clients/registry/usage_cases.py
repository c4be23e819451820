"""Schemas in use: broker-side validation, the commands, the console's API and the manual."""

import hashlib
import json
import os
import re
import struct
import subprocess
import tempfile

import wire
from fixture import Cases
from http_cases import v2
from paths import ROOT
from rest import Rest, equal, eventually
from support import compact, record

case = Cases()
VALIDATED = "confluent.value.schema.validation=true"
MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
SCHEMAS = {
    "AVRO": record("shop.Item", count="int"),
    "JSON": '{"title":"shop.Item","type":"object","properties":{"count":{"type":"integer"}}}',
    "PROTOBUF": 'syntax = "proto3"; package shop; message Item { int32 count = 1; }',
}


def tagged(schema_id):
    return b"\0" + schema_id.to_bytes(4, "big") + bytes(150_000)


def record_errors(site, topic, values):
    """The number of record errors in the Produce response, and the index of the first."""
    batch = wire.batch(b"".join(wire.record(*numbered) for numbered in enumerate(values)), len(values))
    with wire.Client(site.leader_of(topic).address) as client:
        client.socket.sendall(wire.framed(wire.header(wire.PRODUCE, version=8) + wire.produce(topic, 0, batch)))
        return struct.unpack_from(f">iih{len(topic)}siihqqqii", client.frame())[-2:]


@case
def validation_names_the_invalid_record(site):
    site.create("checked", VALIDATED)
    other, schema = site.registry.register("other-value", record("Other")), record("Checked")
    good = [{"value": tagged(site.registry.register("checked-value", schema)), "key": "plain"}, {"value": None}]
    good.append({"value": "x", "headers": {"__value_schema_id": b"\1" + hashlib.md5(schema.encode()).digest()}})
    for codec, value, cause in [("none", tagged(other), "another subject"), ("zstd", tagged(999_999), "unknown"), ("lz4", b"{}", "no schema ID")]:
        equal(site.produce("checked", good, codec), [None] * 3)
        equal(site.produce("checked", [*good, {"value": value}], codec)[-1], "INVALID_RECORD")
        equal(record_errors(site, "checked", [good[0]["value"], good[0]["value"], value]), (1, 2))
        stderr = site.command("produce", "checked", "--format", "raw", "-z", codec, stdin=value).stderr.decode()
        assert cause in stderr and "checked-value" in stderr, stderr
    site.http.fails(422, "?schema=latest", "POST", "/topics/checked/records", "{}")
    equal(len(site.consume("checked")), 9)
    site.registry("DELETE", "/subjects/checked-value")
    eventually(lambda: site.produce("checked", good[:1]) != [None])


@case
def validation_follows_the_naming_strategies(site):
    for kind, schema in SCHEMAS.items():
        topic = f"named-{kind}"
        strategies = ["confluent.key.subject.name.strategy=recordnamestrategy", "confluent.value.subject.name.strategy=io.confluent.kafka.serializers.subject.TopicRecordNameStrategy"]
        site.create(topic, VALIDATED, "confluent.key.schema.validation=true", f"confluent.schema.validation.context.name={kind}", "compression.type=gzip", *strategies)
        for subject, accepted in [(f"{topic}-value", []), ("shop.Item", ["key"]), (f"{topic}-shop.Item", ["key", "value"])]:
            data = tagged(site.registry.register(f":.{kind}:{subject}", schema, schemaType=kind))
            equal([part for part in ["key", "value"] if site.produce(topic, [{part: data}]) == [None]], accepted)


@case
def commands_http_and_console_encode_and_decode(site):
    console = Rest(site.nodes[-1])
    for kind, schema in SCHEMAS.items():
        site.create(kind, VALIDATED)
        body = {"value_schema": schema, "records": [{"value": {"count": 1}}]}
        schema_id = site.http("POST", f"/topics/{kind}", body, v2(kind.replace("JSON", "jsonschema")))["value_schema_id"]
        site.http("POST", f"/topics/{kind}/records?schema=latest", {"count": 2})
        site.http.fails(42203, "line 2", "POST", f"/topics/{kind}/records?schema={schema_id}&format=lines", '{"count": 9}\n{"count": "x"}')
        console.change("POST", f"/topics/{kind}/records", {"value": '{"count": 3}', "value_schema_id": schema_id})
        site.registry.register(f"{kind}-key", '"string"')
        with tempfile.NamedTemporaryFile("w") as file:
            print("\ufeff", schema, file=file, flush=True)
            done = site.command("produce", kind, "--schema", file.name, "--key", "ann", "--key-schema", stdin=b'{"count": 4}\r\n\r\n{"count": "x"}')
        assert done.returncode == 1 and b"line 3" in done.stderr, done.stderr
        expected = [f'{{"count":{n}}}' for n in range(1, 5)]
        equal([(one["key"], one["value"]) for one in site.consume(kind, "--decode")], list(zip([None, None, None, '"ann"'], expected, strict=True)))
        for records in [site.http("GET", f"/topics/{kind}/partitions/0/records?decode=true")["records"], console.all_records(kind, order="oldest")]:
            equal([one["value_decoded"]["json"] for one in records], expected)
        assert console.get(f"/topics/{kind}/records/0/0")["value_editable"]
    equal(site.values("AVRO", "--decode", "--group", "decoding"), expected)
    assert "is not copied" in site.run_command("topic", "copy", "AVRO", "copied")
    assert "would clash" in site.run_command("topic", "copy", "AVRO", "_schemas", "--append", code=1)
    site.registry.register("exact-value", 'syntax = "proto3"; message M { repeated int64 n = 1; string s = 2; }', schemaType="PROTOBUF")
    site.http("POST", "/topics/exact/records?schema=latest", '{"n": [9007199254740993.0, -9.007199254740993e15], "s": "1e18"}')
    equal(site.values("exact", "--decode"), ['{"n":["9007199254740993","-9007199254740993"],"s":"1e18"}'])


@case
def csv_cells_take_the_types_of_the_schema(site):
    properties = {
        "zip": {"type": "string"}, "count": {"$ref": "#/definitions/count"}, "price": {"type": ["number", "null"]}, "paid": {"type": "boolean"},
        "state": {"enum": ["NEW", "TRUE"]}, "tags": {"type": "array"},
    }
    state, tags = {"type": "enum", "name": "State", "symbols": ["NEW", "TRUE"]}, {"type": "array", "items": "string"}
    proto = "string zip = 1; int32 count = 2; optional double price = 3; bool paid = 4; State state = 5; repeated string tags = 6;"
    rows = '\ufeffzip;count;price;paid;state;tags\r\n12345; 2;19.90;TRUE;TRUE;"[""a""]"\r\n;3;;false;;[]\r\n1;4;1,5;true;NEW;[]\r\n'.encode()
    for kind, schema, of_empty_cells in [
        ("AVRO", record(zip="string", count="int", price=["null", "double"], paid="boolean", state=(state, "NEW"), tags=tags), {"price": None, "state": "NEW"}),
        ("JSON", compact({"allOf": [{"properties": properties, "required": ["zip"]}], "definitions": {"count": {"type": "integer"}}}), {"price": None}),
        ("PROTOBUF", f'syntax = "proto3"; message M {{ {proto} }} enum State {{ NEW = 0; TRUE = 1; }}', {"state": "NEW"}),
    ]:
        site.registry.register(f"csv-{kind}-value", schema, schemaType=kind)
        site.create(f"csv-{kind}")
        done = site.command("produce", f"csv-{kind}", "--format", "csv", "--schema", stdin=rows)
        assert done.returncode == 1 and b"line 4" in done.stderr and b"price" in done.stderr, done.stderr
        first, second = map(json.loads, site.values(f"csv-{kind}", "--decode"))
        equal(first, {"zip": "12345", "count": 2, "price": 19.9, "paid": True, "state": "TRUE", "tags": ["a"]})
        equal(second, {"zip": "", "count": 3, "paid": False, "tags": [], **of_empty_cells})


@case
def csv_cells_are_stored_exactly_or_rejected(site):
    for topic, kind, accepted, rejected in [
        ("string", "string", {" 007": '" 007"'}, []),
        ("long", "long", {"007": "7", "-5.0": "-5", "9007199254740993": "9007199254740993"}, ["1.000", "1.23457E+15"]),
        ("money", MONEY, {".5": "0.50", "-007.50": "-7.50", "+1": "1.00"}, ["N/A", "19,90", "-", ".", "$5", "0.001"]),
        ("date", {"type": "int", "logicalType": "date"}, {"1970-01-03": "2", "1969-12-31": "-1"}, ["20260101", "46023", "2026-01-01 12:00:00Z"]),
        (
            "time", {"type": "long", "logicalType": "timestamp-micros"},
            {"1970-01-01 01:00:01.000002+01": "1000002", "1969-12-31T23:59:59.25Z": "-750000", "1798500000000000": "1798500000000000"},
            ["1798500000000", "2026-01-01 12:00", "2026-01-01T12:00:00.0000001Z"],
        ),
    ]:
        site.registry.register(f"{topic}-value", record(id="int", cell=["null", kind]))
        site.create(topic)
        for cells, code in [([*accepted, ""], 0), *(([cell], 1) for cell in rejected)]:
            done = site.command("produce", topic, "--format", "csv", "--schema", stdin="\n1;".join(["id;cell", *cells]).encode())
            assert done.returncode == code and (code == 0 or cells[0].encode() in done.stderr), (cells, done.stderr)
        equal(site.values(topic, "--decode"), [f'{{"id":1,"cell":{value}}}' for value in [*accepted.values(), "null"]])


@case
def text_is_the_bytes_of_a_decimal_only_in_avro_json(site):
    site.http("POST", "/topics/amounts", {"value_schema": record(a=MONEY), "records": [{"value": {"a": "\x07\xc6"}}]}, v2("avro"))
    site.http.fails(42203, "decimal number", "POST", "/topics/amounts/records?schema=latest", {"a": "N/A"})
    equal(site.values("amounts", "--decode"), ['{"a":19.90}'])


@case
def examples_of_the_manual_run(site):
    node = site.nodes[0]
    for page, expected in [("schemas", '{"cents":250}'), ("http", json.dumps('{"id": 3}'))]:
        (script,) = re.findall(r"```sh\n(.*?)```", (ROOT / f"bin/docs/{page}.md").read_text(), re.DOTALL)
        script = script.replace(":8081", f":{node.schema_port}").replace(":8082", f":{node.http_port}").replace("millrace ", f"{site.binary} ")
        done = subprocess.run(["sh", "-ec", script], capture_output=True, text=True, check=False, env={**os.environ, "MILLRACE_BOOTSTRAP": site.servers})
        assert done.returncode == 0 and expected in done.stdout, done


@case
def cases_that_other_registries_and_proxies_got_wrong(site):
    api, empty = site.registry, 'syntax = "proto3"; package google.protobuf; message Empty {}'
    user = 'syntax = "proto3"; import "google/protobuf/empty.proto"; message M { google.protobuf.Empty e = 1; }'
    # Karapace 442, schema-registry 123, 1798 and 2750.
    for subject, kind, schema in [("google%2fprotobuf%2fempty.proto", "PROTOBUF", empty), ("user", "PROTOBUF", user), ("text", "AVRO", '{"type": "string"}')]:
        body = {"schemaType": kind, "schema": schema}
        assert api("POST", f"/compatibility/subjects/{subject}/versions/latest", body)["is_compatible"]
        equal(len({api.register(subject, **body), api.register(subject, **body), api("POST", f"/subjects/{subject}", body)["id"]}), 1)
    # schema-registry 3477: a serializer qualifies type names, and lists built-in files as references.
    references = [{"name": "google/protobuf/empty.proto", "subject": "google/protobuf/empty.proto", "version": 1}]
    equal(api("POST", "/subjects/user", {"schemaType": "PROTOBUF", "schema": user.replace("{ g", "{ .g"), "references": references})["version"], 1)
    # kafka-rest 118, 152, 210, 759 and 1054.
    schema = record(u=["null", "string"], d=MONEY)
    records = [{"key": "k", "value": {"u": union, "d": 1234567.98}} for union in ["a", {"string": "a"}]]
    site.http("POST", "/topics/reported", {"key_schema": '"string"', "value_schema": schema, "records": records}, v2("avro"))
    site.http("POST", "/topics/reported?format=v2&schema=latest", {"records": records[:1]}, {"Content-Type": "application/json"})
    site.http("POST", "/topics/reported/records?format=records&schema=latest", records[0])
    equal([(one["key"], one["value"]) for one in site.consume("reported", "--decode")], [(key, '{"u":"a","d":1234567.98}') for key in ['"k"'] * 3 + ["k"]])
    assert re.search(r'millrace_http_responses_total\{service="records",status="2xx"\} [1-9]', Rest(site.nodes[0]).raw("GET", "/metrics")[1])
