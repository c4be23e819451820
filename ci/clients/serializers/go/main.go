// Serves the requests of clients.py with the serdes of confluent-kafka-go.
package main

import (
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/rest"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"github.com/jhump/protoreflect/desc"
	"github.com/jhump/protoreflect/desc/protoparse"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
)

// Order is the source of the Avro and JSON schemas, which these serializers derive by reflection.
type Order struct {
	Quantity int32            `avro:"quantity" json:"quantity"`
	Price    float64          `avro:"price" json:"price"`
	State    string           `avro:"state" json:"state"`
	Tags     []string         `avro:"tags" json:"tags"`
	Stock    map[string]int32 `avro:"stock" json:"stock"`
	Note     *string          `avro:"note" json:"note,omitempty"`
	Customer Customer         `avro:"customer" json:"customer"`
}

type Customer struct {
	Name string `avro:"name" json:"name"`
}

type request struct {
	Action, URL, Format, Topic string
	Normalize                  bool
	Value                      json.RawMessage
	Payload, Header            []byte
}

type response map[string]any

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func serializer(r request, client schemaregistry.Client) (serde.Serializer, *serde.BaseSerializer) {
	config := *serde.NewSerializerConfig()
	config.AutoRegisterSchemas = r.Action == "register" || r.Action == "header"
	config.UseLatestVersion = r.Action == "latest"
	config.NormalizeSchemas = r.Normalize
	switch r.Format {
	case "AVRO":
		s := must(avrov2.NewSerializer(client, serde.ValueSerde, &avrov2.SerializerConfig{SerializerConfig: config}))
		return s, &s.BaseSerializer
	case "JSON":
		s := must(jsonschema.NewSerializer(client, serde.ValueSerde, &jsonschema.SerializerConfig{SerializerConfig: config, EnableValidation: true}))
		return s, &s.BaseSerializer
	default:
		s := must(protobuf.NewSerializer(client, serde.ValueSerde, &protobuf.SerializerConfig{SerializerConfig: config}))
		return s, &s.BaseSerializer
	}
}

func write(r request, client schemaregistry.Client, file *desc.FileDescriptor) (response, error) {
	var value any
	var err error
	if r.Format == "PROTOBUF" {
		message := dynamicpb.NewMessage(file.FindMessage("shop.Order").UnwrapMessage())
		value, err = message, protojson.Unmarshal(r.Value, message)
	} else {
		value = &Order{}
		err = json.Unmarshal(r.Value, value)
	}
	if err != nil {
		return nil, err
	}
	s, base := serializer(r, client)
	if r.Action == "header" {
		base.SchemaIDSerializer = serde.HeaderSchemaIDSerializer
	}
	headers, payload, err := s.SerializeWithHeaders(r.Topic, value)
	result := response{"payload": payload}
	if len(headers) > 0 {
		result["header"] = headers[0].Value
	}
	return result, err
}

func read(r request, client schemaregistry.Client, file *desc.FileDescriptor) (response, error) {
	var headers []kafka.Header
	if r.Header != nil {
		headers = []kafka.Header{{Key: "__value_schema_id", Value: r.Header}}
	}
	order := map[string]any{}
	switch r.Format {
	case "AVRO":
		d := must(avrov2.NewDeserializer(client, serde.ValueSerde, avrov2.NewDeserializerConfig()))
		err := d.DeserializeWithHeadersInto(r.Topic, headers, r.Payload, &order)
		if union, ok := order["note"].(map[string]any); ok {
			order["note"] = union["string"]
		}
		return response{"value": order}, err
	case "JSON":
		d := must(jsonschema.NewDeserializer(client, serde.ValueSerde, &jsonschema.DeserializerConfig{EnableValidation: true}))
		err := d.DeserializeWithHeadersInto(r.Topic, headers, r.Payload, &order)
		return response{"value": order}, err
	default:
		d := must(protobuf.NewDeserializer(client, serde.ValueSerde, protobuf.NewDeserializerConfig()))
		// The name comes from the registry's schema and the record's message indexes.
		d.MessageFactory = func(_, name string) (any, error) {
			if message := file.FindMessage(name); message != nil {
				return dynamicpb.NewMessage(message.UnwrapMessage()), nil
			}
			return nil, protoregistry.NotFound
		}
		message, err := d.DeserializeWithHeaders(r.Topic, headers, r.Payload)
		if err != nil {
			return nil, err
		}
		text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(message.(proto.Message))
		return response{"value": json.RawMessage(text)}, err
	}
}

func handle(r request, file *desc.FileDescriptor) (response, error) {
	if r.Action == "compile" {
		descriptors, err := proto.Marshal(desc.ToFileDescriptorSet(file))
		return response{"descriptors": descriptors}, err
	}
	config := schemaregistry.NewConfig(r.URL)
	config.RequestTimeoutMs = 120_000
	client := must(schemaregistry.NewClient(config))
	defer client.Close()
	if r.Action == "read" {
		return read(r, client, file)
	}
	return write(r, client, file)
}

func main() {
	file := must(protoparse.Parser{}.ParseFiles("order.proto"))[0]
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var r request
		if err := input.Decode(&r); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		result, err := handle(r, file)
		if err != nil {
			result = response{"error": err.Error()}
			if rejection, ok := errors.AsType[*rest.Error](err); ok {
				result["code"] = rejection.Code
			}
		}
		if err := output.Encode(result); err != nil {
			log.Fatal(err)
		}
	}
}
