// Serves the requests of clients.py with @confluentinc/schemaregistry or @kafkajs/confluent-schema-registry.
//
// Usage: node client.cjs confluent DESCRIPTORS | kafkajs
const readline = require("node:readline");

function confluent(descriptors) {
  const serdes = require("@confluentinc/schemaregistry");
  const protobuf = require("@bufbuild/protobuf");
  const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
  const files = protobuf.createFileRegistry(protobuf.fromBinary(FileDescriptorSetSchema, Buffer.from(descriptors, "base64")));
  const classes = {
    AVRO: [serdes.AvroSerializer, serdes.AvroDeserializer],
    JSON: [serdes.JsonSerializer, serdes.JsonDeserializer],
    PROTOBUF: [serdes.ProtobufSerializer, serdes.ProtobufDeserializer],
  };

  return async ({ action, url, format, topic, normalize, value, payload, header }) => {
    const client = new serdes.SchemaRegistryClient({ baseURLs: [url] });
    const [Serializer, Deserializer] = classes[format];
    const headers = header ? { __value_schema_id: Buffer.from(header, "base64") } : {};
    if (action === "read") {
      const deserializer = new Deserializer(client, serdes.SerdeType.VALUE, { validate: true });
      const read = await deserializer.deserialize(topic, Buffer.from(payload, "base64"), headers);
      return { value: format === "PROTOBUF" ? protobuf.toJson(files.getMessage(read.$typeName), read, { useProtoFieldName: true }) : read };
    }
    // These serializers derive Avro and JSON schemas from the value.
    const serializer = new Serializer(client, serdes.SerdeType.VALUE, {
      autoRegisterSchemas: action === "register" || action === "header",
      useLatestVersion: action === "latest",
      normalizeSchemas: normalize,
      schemaIdSerializer: action === "header" ? serdes.HeaderSchemaIdSerializer : undefined,
      validate: true,
      registry: protobuf.createMutableRegistry(files),
    });
    const message = format === "PROTOBUF" ? protobuf.fromJson(files.getMessage("shop.Order"), value) : value;
    const written = await serializer.serialize(topic, message, headers);
    return { payload: written.toString("base64"), header: headers.__value_schema_id?.toString("base64") };
  };
}

function kafkajs() {
  const { SchemaRegistry } = require("@kafkajs/confluent-schema-registry");

  return async ({ action, url, format, topic, schema, value, payload }) => {
    // Its Ajv lacks the meta-schema of draft 2020-12, which Go declares. Values are still validated.
    const registry = new SchemaRegistry({ host: url }, { JSON: { validateSchema: false } });
    if (action === "read") return { value: await registry.decode(Buffer.from(payload, "base64")) };
    const subject = `${topic}-value`;
    const id = await {
      register: async () => (await registry.register({ type: format, schema }, { subject })).id,
      lookup: () => registry.getRegistryIdBySchema(subject, { type: format, schema }),
      latest: () => registry.getLatestSchemaId(subject),
    }[action]();
    return { payload: (await registry.encode(id, value)).toString("base64") };
  };
}

async function main(library, descriptors) {
  const handle = { confluent, kafkajs }[library](descriptors);
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const response = await handle(JSON.parse(line)).catch((error) => {
      console.error(error.stack);
      return { error: String(error), code: error.errorCode ?? error.status };
    });
    console.log(JSON.stringify(response));
  }
}

main(...process.argv.slice(2));
