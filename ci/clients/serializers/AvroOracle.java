// Prints random pairs of Avro schemas, with the verdict and the canonical text of Avro's Java library, as JSON lines.
//
// Usage: java -cp 'JARS/*' AvroOracle.java SEED COUNT
// Needs org.apache.avro:avro:1.12.1 with jackson-core, jackson-databind, jackson-annotations and slf4j-api.

import com.fasterxml.jackson.core.json.JsonWriteFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.NameValidator;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

public class AvroOracle {
    /** A schema's text, with ' for ", and a default that fits it (null if none is known). */
    record Type(String text, String value) {}

    // Java 17 and later versions print these alike.
    static final String[] DOUBLES = {
        "0", "-0", "-0.0", "1", "1.50", "1e10", "0.001", "0.0001", "9999999.0", "1E+7", "-2.5e-9", "3.14159265358979",
        "4.9e-324"
    };
    static final String[] STRINGS = {"''", "'a'", "'\\u00e9\\/\\u001f\\n\\t\\u007f'", "'\\\\ \\' // x'"};

    final Random spelling;
    final int mutatedChoice;
    final List<String> defined = new ArrayList<>();
    int choices;

    /** Two generators with one seed give the same schema, apart from its spelling and the mutated choice. */
    AvroOracle(Random spelling, int mutatedChoice) {
        this.spelling = spelling;
        this.mutatedChoice = mutatedChoice;
    }

    public static void main(String[] args) throws Exception {
        if (args.length != 2) {
            System.err.println("usage: AvroOracle SEED COUNT");
            System.exit(2);
        }
        var random = new Random(Long.parseLong(args[0]));
        var mapper = new ObjectMapper();
        var printer = mapper.writer().with(JsonWriteFeature.ESCAPE_NON_ASCII);
        for (int left = Integer.parseInt(args[1]); left > 0; ) {
            long seed = random.nextLong();
            var original = new AvroOracle(random, -1);
            var texts = new ArrayList<>(List.of(original.schema(seed)));
            texts.add(new AvroOracle(random, random.nextInt(original.choices)).schema(seed));
            Collections.shuffle(texts, random);
            Schema reader, writer;
            try {
                reader = new Schema.Parser(NameValidator.STRICT_VALIDATOR).parse(texts.get(0));
                writer = new Schema.Parser(NameValidator.STRICT_VALIDATOR).parse(texts.get(1));
            } catch (AvroRuntimeException invalid) {
                continue; // For example, a union drew the same branch twice.
            }
            boolean compatible = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType()
                    == SchemaCompatibility.SchemaCompatibilityType.COMPATIBLE;
            System.out.println(printer.writeValueAsString(mapper.createObjectNode()
                    .put("reader", texts.get(0))
                    .put("writer", texts.get(1))
                    .put("compatible", compatible)
                    .put("canonical", reader.toString())));
            left--;
        }
    }

    String schema(long seed) {
        return type(seed, "", 0).text.replace('\'', '"');
    }

    int choose(Random random, int bound) {
        int choice = random.nextInt(bound);
        return choices++ == mutatedChoice ? (choice + 1 + spelling.nextInt(bound - 1)) % bound : choice;
    }

    String spell(String... options) {
        return options[spelling.nextInt(options.length)];
    }

    /** Each type has its own seed, so that a mutation leaves its siblings as they are. */
    Type type(long seed, String space, int depth) {
        var random = new Random(seed);
        int kind = depth > 3 ? 9 : depth == 0 && random.nextInt(4) > 0 ? 0 : choose(random, 12);
        switch (kind) {
            case 0, 1, 2:
                return named(random, kind, space, depth);
            case 3:
                Type item = type(random.nextLong(), space, depth + 1);
                return new Type(object("'type':'array'", "'items':" + item.text),
                        item.value == null ? "[]" : "[" + item.value + "]");
            case 4:
                Type entry = type(random.nextLong(), space, depth + 1);
                return new Type(object("'type':'map'", "'values':" + entry.text),
                        entry.value == null ? "{}" : "{'z':" + entry.value + ",'a':" + entry.value + "}");
            case 5, 6:
                var branches = new ArrayList<Type>();
                for (int left = choose(random, 3); left >= 0; left--) {
                    branches.add(type(random.nextLong(), space, depth + 1));
                }
                return new Type(branches.stream().map(Type::text).toList().toString(), branches.get(0).value);
            case 7:
                if (defined.isEmpty()) return primitive(random);
                String name = defined.get(random.nextInt(defined.size()));
                // Java 1.12 cannot resolve recursion from within a namespace to a type without one.
                if (!space.isEmpty() && !name.contains(".")) return primitive(random);
                return new Type(spell("['null','" + name + "']", "['null',{'type':'" + name + "'}]"), "null");
            default:
                return primitive(random);
        }
    }

    Type primitive(Random random) {
        Type type = List.of(
                new Type("'null'", "null"), new Type("'boolean'", "true"),
                new Type("'int'", "-7"), new Type("'long'", "9007199254740993"),
                new Type("'float'", spell(DOUBLES)), new Type("'double'", spell(DOUBLES)),
                new Type("'bytes'", spell(STRINGS)), new Type("'string'", spell(STRINGS))).get(choose(random, 8));
        return new Type(spell(type.text, object("'type':" + type.text, logicalType())), type.value);
    }

    Type named(Random random, int kind, String outer, int depth) {
        String space = List.of(outer, outer, outer, "a", "a.b", "").get(choose(random, 6));
        String stem = "T" + random.nextInt(100_000);
        int naming = choose(random, 3);
        String simple = naming == 0 ? stem : stem + "_" + naming;
        String full = space.isEmpty() ? simple : space + "." + simple;
        String name = "'namespace':'" + space + "','name':'" + simple + "'";
        if (!space.isEmpty()) name = spell(name, "'name':'" + full + "'");
        if (space.equals(outer)) name = spell(name, "'name':'" + simple + "'");
        String aliases = naming == 1 ? "'aliases':['z.Old','" + stem + "','a." + stem + "_2']" : "";
        defined.add(full);
        if (kind == 1) {
            String symbols = List.of("['A']", "['B','A']", "['A','B','C']").get(choose(random, 3));
            String fallback = choose(random, 3) == 0 ? "'default':'A'" : "";
            return new Type(object("'type':'enum'", name, aliases, "'symbols':" + symbols, fallback), "'A'");
        }
        if (kind == 2) {
            int size = List.of(1, 12, 16).get(choose(random, 3));
            return new Type(object("'type':'fixed'", name, aliases, "'size':" + size, logicalType()),
                    "'" + "x".repeat(size) + "'");
        }
        var fields = new ArrayList<String>();
        for (int left = choose(random, 5); left > 0; left--) {
            fields.add(field(random, "f" + fields.size(), space, depth));
        }
        String keyword = spell("'type':'record'", "'type':'record'", "'type' : 'record'", "'type':'error'");
        return new Type(object(keyword, name, aliases, "'fields':" + fields), fields.isEmpty() ? "{}" : null);
    }

    String field(Random random, String stem, String space, int depth) {
        Type type = type(random.nextLong(), space, depth + 1);
        int naming = choose(random, 3);
        String value = type.text.equals("'double'") ? spell(type.value, "'NaN'", "'2.50'") : type.value;
        return object(
                "'name':'" + stem + "_" + naming + "'",
                "'type':" + type.text,
                naming == 1 ? "'aliases':['old-name','" + stem + "_0']" : spell("", "'aliases':[]"),
                random.nextBoolean() && value != null ? "'default':" + value : "",
                spell("", "", "", "'order':'ascending'", "'order':'DESCENDING'", "'order':'ignore'"));
    }

    /** Often invalid for its type, which Avro tolerates. */
    String logicalType() {
        return spell("", "'logicalType':" + spell("'date'", "'uuid'", "'duration'", "'timestamp-millis'", "'odd'", "7"),
                spell("", "'scale':0,", "'scale':2,") + "'logicalType':'decimal','precision':" + spell("1", "9"));
    }

    String object(String... given) {
        var members = new ArrayList<>(List.of(given));
        members.add(spell("", "", "", "'doc':" + spell(STRINGS), "'doc':" + spell("null", "'\\ud83d\\ude00'")));
        for (int left = spelling.nextInt(5) - 2; left > 0; left--) {
            members.add(spell("'x':", "'connect.name':", "'q':")
                    + spell(spell(DOUBLES), spell(STRINGS), "{'b':[null,1.0],'a':false}"));
        }
        members.removeIf(String::isEmpty);
        Collections.shuffle(members, spelling);
        return "{" + String.join(spell(",", ", ", ",\r\n\t", ", /* note */ ", ", // note\n"), members) + "}";
    }
}
