"""Serves the requests of clients.py with the serializers of confluent-kafka."""

import json
import sys
import traceback
from base64 import b64decode, b64encode

from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory


def order_class():
    files = descriptor_pb2.FileDescriptorSet.FromString(b64decode(sys.argv[1])).file
    # As in the code that protoc generates for Python.
    for message in (inner for file in files for outer in file.message_type for inner in [outer, *outer.nested_type]):
        for field in message.field:
            field.ClearField("json_name")
    return message_factory.GetMessages(files)["shop.Order"]


Order = order_class()


def write(request, client, context):
    action, value = request["action"], request["value"]
    config = {"auto.register.schemas": action in ("register", "header"), "use.latest.version": action == "latest"}
    config["normalize.schemas"] = request["normalize"]
    if action == "header":
        config["schema.id.serializer"] = header_schema_id_serializer
    if request["format"] == "AVRO":
        payload = AvroSerializer(client, request["schema"], conf=config)(value, context)
    elif request["format"] == "JSON":
        payload = JSONSerializer(request["schema"], client, conf=config)(value, context)
    else:
        payload = ProtobufSerializer(Order, client, config)(json_format.ParseDict(value, Order()), context)
    parts = {"payload": payload, "header": context.headers.get("__value_schema_id")}
    return {name: b64encode(data).decode() for name, data in parts.items() if data}


def read(request, client, context):
    payload = b64decode(request["payload"])
    if "header" in request:
        context.headers["__value_schema_id"] = b64decode(request["header"])
    if request["format"] == "AVRO":
        return AvroDeserializer(client)(payload, context)
    if request["format"] == "JSON":
        return JSONDeserializer(None, schema_registry_client=client)(payload, context)
    order = ProtobufDeserializer(Order, schema_registry_client=client)(payload, context)
    return json_format.MessageToDict(order, preserving_proto_field_name=True)


def handle(request):
    context = SerializationContext(request["topic"], MessageField.VALUE, {})
    try:
        with SchemaRegistryClient({"url": request["url"], "timeout": 120}) as client:
            return {"value": read(request, client, context)} if request["action"] == "read" else write(request, client, context)
    except Exception as error:
        traceback.print_exc()
        return {"error": repr(error), "code": getattr(error, "error_code", None)}


if __name__ == "__main__":
    for line in sys.stdin:
        print(json.dumps(handle(json.loads(line))), flush=True)
