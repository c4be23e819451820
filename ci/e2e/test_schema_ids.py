"""A schema ID that records may carry is never assigned to another schema."""

import json
import shutil

import pytest
from support import Site, record


def test_id_of_an_unreadable_schema_stays_used(binary, request):
    with Site(request.node.name, binary, 1, 1) as site:
        site.start_all()
        site.registry.register("first", record())
        for subject, schema_id in [("custom", 41), (":.staging:custom", 7)]:
            entry = {"subject": subject, "version": 1}
            key, value = {"keytype": "SCHEMA", "magic": 1} | entry, entry | {"id": schema_id, "schemaType": "THRIFT", "schema": "struct S {}"}
            assert site.produce("_schemas", [{"key": json.dumps(key), "value": json.dumps(value)}]) == [None]
        assert [site.registry.register(subject, record(amount="int")) for subject in ("next", ":.staging:next")] == [42, 8]
        assert site.registry.attempt("GET", "/schemas/ids/41")[0] == 404


@pytest.mark.slow
def test_restore_from_backups_taken_in_turn_skips_the_forgotten_ids(binary, request):
    with Site(request.node.name, binary, 3, 1) as site:
        site.start_all()
        kept = site.registry.register("kept", record())
        for node in site.nodes:
            node.shut_down()
            shutil.copytree(node.data_dir, f"{node.data_dir}-backup")
            site.start_all()
        subjects = ("orders", ":.staging:orders")
        forgotten = [site.registry.register(subject, record(amount="int")) for subject in subjects]
        site.kill_all()
        for node in site.nodes:
            node.restore_backup()
        site.start_all()
        assert any("admitting older copies" in node.output() for node in site.nodes)
        issued = [site.registry.register(subject, record(name="Other")) for subject in subjects]
        assert all(new > old for new, old in zip(issued, forgotten, strict=True)), (issued, forgotten)
        assert site.registry.register("kept", record()) == kept
