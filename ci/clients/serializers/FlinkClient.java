// Serves the requests of clients.py with Flink's Avro coder, and the copy of Confluent's Java client that Flink ships.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.util.Map;
import java.util.Scanner;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException;
import org.apache.flink.avro.shaded.org.apache.avro.Schema;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumWriter;
import org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory;
import org.apache.flink.avro.shaded.org.apache.avro.io.EncoderFactory;
import org.apache.flink.formats.avro.registry.confluent.ConfluentSchemaRegistryCoder;

public class FlinkClient {
    static final ObjectMapper MAPPER = new ObjectMapper();

    public static void main(String[] args) throws IOException {
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            Map<String, Object> response;
            try {
                response = handle(MAPPER.readTree(lines.nextLine()));
            } catch (IOException | RuntimeException error) {
                error.printStackTrace();
                response = error.getCause() instanceof RestClientException rejection
                        ? Map.of("error", rejection.toString(), "code", rejection.getErrorCode())
                        : Map.of("error", error.toString());
            }
            System.out.write(MAPPER.writeValueAsBytes(response));
            System.out.println();
        }
    }

    static Map<String, Object> handle(JsonNode request) throws IOException {
        var client = new CachedSchemaRegistryClient(request.get("url").asText(), 10);
        var coder = new ConfluentSchemaRegistryCoder(request.get("topic").asText() + "-value", client);
        if (request.get("action").asText().equals("read")) {
            var input = new ByteArrayInputStream(request.get("payload").binaryValue());
            var reader = new GenericDatumReader<>(coder.readSchema(input));
            Object order = reader.read(null, DecoderFactory.get().binaryDecoder(input, null));
            return Map.of("value", MAPPER.readTree(order.toString()));
        }
        Schema schema = new Schema.Parser().parse(request.get("schema").asText());
        var value = request.withObjectProperty("value");
        // Avro's JSON encoding names the branch of a union.
        value.set("note", MAPPER.createObjectNode().set("string", value.get("note")));
        Object order = new GenericDatumReader<>(schema).read(null, DecoderFactory.get().jsonDecoder(schema, value.toString()));
        var output = new ByteArrayOutputStream();
        coder.writeSchema(schema, output);
        new GenericDatumWriter<>(schema).write(order, EncoderFactory.get().directBinaryEncoder(output, null));
        return Map.of("payload", output.toByteArray());
    }
}
