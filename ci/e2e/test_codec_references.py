"""Seeded random schemas and records, converted both ways and compared with fastavro and Google's protobuf.

CODEC_SEEDS sets the number of seeds.
"""

import base64
import io
import json
import math
import os
import struct
from decimal import Decimal
from random import Random

import fastavro
import pytest
from google.protobuf import any_pb2, descriptor_pb2, descriptor_pool, json_format, message_factory, struct_pb2, timestamp_pb2, wrappers_pb2
from support import record

SEEDS = [pytest.param(seed, marks=pytest.mark.slow if seed < 2 else pytest.mark.night) for seed in range(int(os.environ.get("CODEC_SEEDS", "5")))]
pytestmark = pytest.mark.parametrize("seed", SEEDS)

RECORDS = 20
Field = descriptor_pb2.FieldDescriptorProto


def integer(rng, bits, is_signed=True):
    low = -(1 << bits - 1) * is_signed
    return rng.choice([0, low, low + (1 << bits) - 1, low + rng.getrandbits(bits), rng.getrandbits(rng.randrange(1, bits))])


def real(rng, code):
    value = struct.unpack(code, rng.randbytes(struct.calcsize(code)))[0]
    return rng.choice([0.0, -0.0, "NaN", "-Infinity"]) if math.isnan(value) or rng.random() < 0.3 else value


def text(rng):
    return "".join(rng.choices(["a", "é", "\0", '"', "\\", "\n", "😀", "12e3", "null", "{"], k=rng.randrange(4)))


def several(rng, make):
    return [make() for _ in range(rng.randrange(4))]


def convert(site, topic, header, lines, payloads):
    """Returns Millrace's bytes for the JSON `lines`, and its JSON for the reference's `payloads`."""
    site.http("POST", f"/topics/{topic}/records?format=lines&schema=latest", "\n".join(lines).encode())
    done = site.command("produce", topic, "--schema", "latest", stdin="\n".join(lines).encode())
    assert done.returncode == 0, done.stderr
    encoded = [base64.b64decode(one["value_base64"]) if "value_base64" in one else one["value"].encode() for one in site.consume(topic)]
    assert encoded[: len(lines)] == encoded[len(lines) :], "HTTP and the command differ"
    records = [json.dumps({"value_base64": base64.b64encode(header + payload).decode()}) for payload in payloads]
    site.http("POST", f"/topics/{topic}/records?format=records", "\n".join(records))
    return [one.removeprefix(header) for one in encoded[: len(lines)]], site.values(topic, "--decode")[len(encoded) :]


def json_object(members):
    return {name: pair[0] for name, pair in members.items()}, "{" + ",".join(f"{json.dumps(name)}:{pair[1]}" for name, pair in members.items()) + "}"


def avro_type(rng, depth):
    """Returns a schema, and a function that makes a value for fastavro together with its JSON."""
    name, scale = f"T{rng.getrandbits(48)}", rng.randrange(8)
    if depth == 0 or rng.random() < 0.5:
        decimal = {"logicalType": "decimal", "precision": 25, "scale": scale}
        schema, make, native, spell = rng.choice([
            ("boolean", lambda: rng.random() < 0.5, bool, json.dumps),
            ("int", lambda: integer(rng, 32), int, str),
            ("long", lambda: integer(rng, 64), int, lambda value: f"{value}.0"),
            ("float", lambda: real(rng, "f"), float, json.dumps),
            ("double", lambda: real(rng, "d"), float, json.dumps),
            ("string", lambda: text(rng), str, json.dumps),
            ("bytes", lambda: rng.randbytes(3), bytes, lambda value: json.dumps(value.decode("latin-1"))),
            ({"type": "enum", "name": name, "symbols": ["A", "B"]}, lambda: rng.choice("AB"), str, json.dumps),
            *(({**base, **decimal}, lambda: f"{integer(rng, 80)}e-{scale}", Decimal, str) for base in [{"type": "bytes"}, {"type": "fixed", "name": name, "size": 12}]),
        ])
        return schema, lambda: (native(value := make()), spell(value))
    inner, make = avro_type(rng, depth - 1)

    def array():
        items = several(rng, make)
        return [item[0] for item in items], "[" + ",".join(item[1] for item in items) + "]"

    return rng.choice([
        ({"type": "array", "items": inner}, array),
        ({"type": "map", "values": inner}, lambda: json_object(dict(several(rng, lambda: ("k" + text(rng), make()))))),
        (json.loads(record(name, f=["null", inner])), lambda: json_object({"f": rng.choice([(None, "null"), make()])})),
    ])


def test_avro(site, seed):
    rng, topic = Random(seed), f"avro{seed}"
    fields = {f"f{number}": avro_type(rng, 3) for number in range(20)}
    schema = json.loads(record(**{name: pair[0] for name, pair in fields.items()}))
    header = struct.pack(">bi", 0, site.registry.register(f"{topic}-value", json.dumps(schema)))
    values, lines = zip(*(json_object({name: pair[1]() for name, pair in fields.items()}) for _ in range(RECORDS)), strict=True)

    def write(value):
        fastavro.schemaless_writer(out := io.BytesIO(), schema, value)
        return out.getvalue()

    def read(payloads):
        # NaN differs from itself, and fastavro pads some decimals.
        return [repr(fastavro.schemaless_reader(io.BytesIO(payload), schema)) for payload in payloads]

    payloads = list(map(write, values))
    encoded, printed = convert(site, topic, header, lines, payloads)
    assert read(encoded) == read(payloads)
    site.registry.register(f"{topic}-printed-value", json.dumps(schema))
    assert convert(site, f"{topic}-printed", header, printed, payloads)[0] == encoded


def protobuf_types(rng):
    """A function that makes JSON values, for each scalar or well-known type."""
    scalars = {
        f"{prefix}{bits}": lambda bits=bits, prefix=prefix: rng.choice([int, str])(integer(rng, bits, prefix not in ("uint", "fixed")))
        for prefix in ["int", "sint", "sfixed", "uint", "fixed"]
        for bits in [32, 64]
    }
    scalars |= {"bool": lambda: rng.random() < 0.5, "string": lambda: text(rng), "float": lambda: real(rng, "f"), "double": lambda: real(rng, "d")}
    scalars["bytes"] = lambda: rng.choice([base64.b64encode, base64.urlsafe_b64encode])(rng.randbytes(rng.randrange(6))).decode()
    return scalars | {f"{name}Value": scalars[name.lower()] for name in ["Double", "Float", "Int64", "UInt32", "Bool", "String", "Bytes"]} | {
        "Timestamp": lambda: f"{rng.randrange(1900, 2100)}-01-31T12:00:00.{rng.randrange(1000):03}+02:00",
        "Struct": lambda: dict(several(rng, lambda: (text(rng), [None, rng.random(), {"k": text(rng)}, False]))),
        "Any": lambda: {"@type": "x/google.protobuf.Int64Value", "value": scalars["int64"]()},
    }


def add_field(message, name, number, kind, label=Field.LABEL_OPTIONAL):
    if kind[0].islower():
        message.field.add(name=name, number=number, label=label, type=f"TYPE_{kind.upper()}")
    else:
        message.field.add(name=name, number=number, label=label, type=Field.TYPE_MESSAGE, type_name=kind if "." in kind else f".google.protobuf.{kind}")


def random_field(rng, message, number):
    types, form = protobuf_types(rng), rng.choice(["single", "list", "map"])
    kind, key = rng.choice(list(types)), rng.choice(["string", "bool", "sint32", "fixed64"])
    if form == "map":
        entry = message.nested_type.add(name=f"F{number}Entry", options={"map_entry": True})
        add_field(entry, "key", 1, key)
        add_field(entry, "value", 2, kind)
        add_field(message, f"f{number}", number, f".M.{entry.name}", Field.LABEL_REPEATED)
        return lambda: dict(several(rng, lambda: (str(types[key]()).lower(), types[kind]())))
    add_field(message, f"f{number}", number, kind, Field.LABEL_REPEATED if form == "list" else Field.LABEL_OPTIONAL)
    return lambda: rng.choice([None, several(rng, types[kind]) if form == "list" else types[kind]()])


def test_protobuf(site, seed):
    rng, topic, pool = Random(seed), f"protobuf{seed}", descriptor_pool.DescriptorPool()
    file = descriptor_pb2.FileDescriptorProto(name="m.proto", syntax=["proto3", "proto2"][seed % 2])
    for module in (any_pb2, struct_pb2, timestamp_pb2, wrappers_pb2):
        file.dependency.append(pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb).name)
    message = file.message_type.add(name="M")
    fields = {f"f{number}": random_field(rng, message, number) for number in rng.sample(range(1, 3000), 40)}
    kind = message_factory.GetMessageClass(pool.AddSerializedFile(file.SerializeToString()).message_types_by_name["M"])
    schema_id = site.registry.register(f"{topic}-value", base64.b64encode(file.SerializeToString()).decode(), schemaType="PROTOBUF")
    lines = [json.dumps({name: make() for name, make in fields.items()}) for _ in range(RECORDS)]

    def parse(lines):
        return [json_format.Parse(line, kind(), descriptor_pool=pool).SerializeToString(deterministic=True) for line in lines]

    payloads = parse(lines)
    encoded, printed = convert(site, topic, struct.pack(">bib", 0, schema_id, 0), lines, payloads)
    assert [kind.FromString(one).SerializeToString(deterministic=True) for one in encoded] == payloads
    assert parse(printed) == payloads
