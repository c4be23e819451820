"""The registry's routes."""

import hashlib
import json
import select
import socket
import uuid
from concurrent.futures import ThreadPoolExecutor

from fixture import Cases
from rest import equal
from support import compact, record

case = Cases()


@case
def ids_and_versions_follow_the_canonical_text(site):
    api, first, second = site.registry, record(a="int"), record(a="long", b=("string", ""))
    equal((api("GET", "/subjects"), api("GET", "/config"), api("GET", "/mode")), ([], {"compatibilityLevel": "BACKWARD"}, {"mode": "READWRITE"}))
    respelled = '{"fields": [{"type": {"type": "int"}, "name": "a"}],\r\n"name": "R", "type": "record"}'
    equal([api.register("a", respelled), api.register("a", second), api.register("a", first), api.register("b%2Fc", second)], [1, 2, 1, 2])
    equal(api("GET", "/subjects/a/versions/latest"), {"subject": "a", "version": 2, "id": 2, "schema": second})
    equal(api("POST", "/subjects/a?normalize=False", b"\xef\xbb\xbf" + compact({"schema": respelled, "references": None}).encode())["version"], 1)
    equal(api("GET", "//schemas/ids/1/?fetchMaxId=True"), {"schema": first, "maxId": 2})
    equal(api("GET", "/schemas/ids/2/versions"), [{"subject": "a", "version": 2}, {"subject": "b/c", "version": 1}])
    equal(api("GET", "/subjects/a/versions/1/schema"), json.loads(first))
    equal(api("GET", "/subjects?offset=1&limit=-1"), ["b/c"])
    equal([one["version"] for one in api("GET", "/schemas?subjectPrefix=a&latestOnly=true")], [2])
    guid = str(uuid.UUID(hashlib.md5(first.encode()).hexdigest()))
    equal(api("GET", "/schemas/ids/1", None, {"Confluent-Accept-Unknown-Properties": "true"})["guid"], guid)
    equal(api("GET", f"/schemas/guids/{guid}/ids"), [{"context": ".", "id": 1}])
    for code, path in [
        (40401, "/subjects/x/versions/1"), (40402, "/subjects/a/versions/3"), (40403, "/schemas/ids/3"), (42202, "/subjects/a/versions/0"),
        (40408, "/config/a"), (40409, "/mode/a"), (404, "/associations/resources/-/a"),
    ]:
        api.fails(code, "", "GET", path)
    equal([api.register("c", f'{{"type": "int", {properties}}}') for properties in ['"x": 1, "y": 2', '"y": 2, "x": 1']], [3, 3])


@case
def each_level_compares_its_versions(site):
    api = site.registry
    api.register("levels", record(a="int"))
    api.register("levels", record(a="int", b=("int", 0)))
    for level, expected in [("none", "111"), ("backward", "110"), ("backward_transitive", "010"), ("forward", "101"), ("full", "100"), ("full_transitive", "000")]:
        equal(api("PUT", "/config/levels", {"compatibility": level}), {"compatibility": level.upper()})
        candidates = [record(a="int", b="int"), record(a="long"), record(a="int", c="int")]
        verdicts = [api("POST", "/compatibility/subjects/levels/versions/", {"schema": one})["is_compatible"] for one in candidates]
        equal((level, verdicts), (level, [digit == "1" for digit in expected]))
    api.rejects(40901, "missing_field", "levels", record(a="int", missing_field="int"))
    api.rejects(40901, "schemaType", "levels", "{}", schemaType="json")
    proto = 'syntax = "proto3"; import "google/type/date.proto"; message M { %s amount = 1; google.type.Date day = 2; }'
    api.register("levels-proto", proto % "int32", schemaType="PROTOBUF")
    api.rejects(40901, "amount", "levels-proto", proto % "string", schemaType="PROTOBUF")
    wider = compact({"type": "object", "properties": {"added": {"type": "string"}}})
    api.register("levels-json", '{"type":"object"}', schemaType="JSON")
    api.rejects(40901, "added", "levels-json", wider, schemaType="JSON")
    api("PUT", "/config/levels-json", {"compatibilityPolicy": "LENIENT"})
    api.register("levels-json", wider, schemaType="JSON")


@case
def references_protect_versions_from_deletion(site):
    api, references = site.registry, [{"name": "Inner", "subject": "inner", "version": -1}]
    api.rejects(42201, "inner", "outer", record("Outer", a="Inner"), references=references)
    inner = api.register("inner", record("Inner"))
    outer = api.register("outer", record("Outer", a="Inner"), references=references)
    equal(api.register("outer", record("Outer", a=json.loads(record("Inner")))), outer)
    equal(api("GET", "/subjects/inner/versions/1/referencedby"), [outer])
    api.fails(42206, str(outer), "DELETE", "/subjects/inner")
    api.fails(40405, "", "DELETE", "/subjects/outer?permanent=true")
    equal([api("DELETE", "/subjects/outer"), api("DELETE", "/subjects/inner/versions/latest")], [[1], 1])
    api.fails(40404, "", "DELETE", "/subjects/outer")
    api.fails(42206, "permanently", "DELETE", "/subjects/inner/versions/1?permanent=true")
    equal(api("GET", "/subjects?deletedOnly=true"), ["inner", "outer"])
    equal(api("GET", f"/schemas/ids/{outer}")["references"], [{**references[0], "version": 1}])
    api("DELETE", "/subjects/outer?permanent=true")
    api.fails(40403, "", "GET", f"/schemas/ids/{outer}")
    equal((api.register("inner", record("Inner")), api("GET", "/subjects/inner/versions?deleted=true")), (inner, [2]))


@case
def contexts_have_their_own_ids_and_modes(site):
    api = site.registry
    equal(api.register(":.c:s", '"int"'), 1)
    api.rejects(42205, "import mode", ":.c:s", '"long"', id=50)
    api.fails(42205, "force", "PUT", "/mode/:.c:", {"mode": "IMPORT"})
    api("PUT", "/contexts/.c/mode?force=true", {"mode": "import"})
    equal(api.register(":.c:s", '"string"', id=50, version=7), 50)
    api.rejects(42205, "another schema", ":.c:t", '"bytes"', id=50)
    api.rejects(42205, "another ID", ":.c:s", '"bytes"', id=51, version=7)
    api("PUT", "/mode/:.c:", {"mode": "READONLY"})
    equal(api.register(":.c:s", '"int"'), 1)
    api.rejects(42205, "read-only", ":.c:s", '"bytes"')
    for request in ["DELETE /subjects/:.c:s", "DELETE /subjects/:.c:s/versions/1", "DELETE /config/:.c:s", 'PUT /config/:.c:s {"normalize":true}']:
        api.fails(42205, "read-only", *request.split())
    api.fails(42205, "default context", "DELETE", "/contexts/.")
    api("DELETE", "/mode/:.c:")
    equal((api.register(":.c:s", '"bytes"'), api("GET", "/contexts/c/subjects/s/versions")), (51, [1, 7, 8]))
    equal((api("GET", "/schemas/ids/1?subject=s"), api("GET", "/contexts")), ({"schema": '"int"'}, [".", ".c"]))
    api.fails(42211, "", "DELETE", "/contexts/.c")
    for path in ["/subjects/:.c:s", "/subjects/:.c:s?permanent=true", "/contexts/.c"]:
        api("DELETE", path)
    equal(api("GET", "/contexts"), ["."])


@case
def metadata_is_inherited_and_selects_versions(site):
    api, one, two = site.registry, {"properties": {"major": "1"}}, {"properties": {"major": "2"}}
    api("PUT", "/config/contract", {"compatibilityGroup": "major"})
    api("PUT", "/config/nickname", {"alias": "contract"})
    first = api.register("contract", '"int"', metadata=one)
    equal([api.register("contract", '"int"'), api.register("nickname", '"long"'), api.register("contract", '"string"', metadata=two)], [first, first + 1, first + 2])
    equal(api("GET", "/subjects/contract/metadata?key=major&value=1")["version"], 2)


@case
def bad_input_changes_nothing_and_fetches_nothing(site):
    api = site.registry
    api.register("good", '"int"')
    before = site.consume("_schemas")
    api.rejects(42201, "as a string", "bad", {"type": "string"})
    api.rejects(42201, "PROTOBUF", "bad", 'syntax = "proto3";')
    for subject, cause in [("bad%0D", "control"), ("x" * 1025, "1024"), ("*", "reserved")]:
        api.rejects(42208, cause, subject, '"int"')
    for schema, cause in [('{"type" "int"}', "expected ':'"), ("{'type': 'int'}", "double quotes")]:
        api.rejects(42201, cause, "bad", schema)
    api.rejects(42201, "is 2, not 5", "good", '"long"', version=5)
    api.rejects(42201, "AVRO, not JSON", "bad", "{}", schemaType="JSON", references=[{"name": "a", "subject": "good", "version": 1}])
    api.fails(42201, "invalid default", "POST", "/compatibility/subjects/good/versions", {"schema": record(a=("int", "x"))})
    for code, cause, path, body in [(42203, "no setting", "good", {}), (42208, "control", "good", {"alias": "\n"}), (42208, "control", "a%0A", {"normalize": True})]:
        api.fails(code, cause, "PUT", f"/config/{path}", body)
    for size in [1 << 20, 5 << 20]:
        api.rejects(42209, "1048576", "bad", record(doc="x" * size))
    api.rejects(42209, "256", "bad", '"int"', references=[{"name": str(n), "subject": "good", "version": 1} for n in range(257)])
    for kind, opening in [("AVRO", '{"type":"array","items":'), ("JSON", '{"items":'), ("PROTOBUF", "message M {")]:
        api.rejects(42201, "100", "bad", opening * 20_000 + "{}" + "}" * 20_000, schemaType=kind)
    api.fails(42203, "FULL_TRANSITIVE", "PUT", "/config", {"compatibility": "BACKWARDS"})
    api.fails(400, "version", "DELETE", "/subjects/good?version=1")
    api.fails(400, "subject", "PUT", "/config?subject=good", {"compatibility": "NONE"})
    api.fails(400, "UTF-16", "PUT", "/config", "{}".encode("utf-16"))
    api.fails(403, "web pages", "POST", "/subjects/bad/versions", {"schema": '"int"'}, {"Origin": "http://other.example"})
    api.fails(403, "--console-host", "GET", "/subjects", None, {"Host": "rebound.example"})
    with socket.create_server(("127.0.0.1", 0)) as own:
        api.rejects(42201, "references", "bad", compact({"$ref": f"http://127.0.0.1:{own.getsockname()[1]}/a.json"}), schemaType="JSON")
        equal(select.select([own], [], [], 0)[0], [])
    equal(site.consume("_schemas"), before)


@case
def concurrent_registrations_get_distinct_ids(site):
    with ThreadPoolExecutor(6) as pool:
        ids = list(pool.map(lambda n: site.registry.register("race", record(doc=str(n // 2))), range(60)))
    equal((ids[::2], len(set(ids))), (ids[1::2], 30))
    equal(site.registry("GET", "/subjects/race/versions"), list(range(1, 31)))
