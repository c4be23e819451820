// Produces a new or an edited record.

import { change, get } from "../api.js";
import { button, h, row, stack, warnings } from "../dom.js";
import { field, fields, input, prompt, select, submit } from "../forms.js";
import { go } from "../route.js";

/** @import { Part } from "./record.js" */
/** @import { KeyValue, LogRecord, Subject } from "../types.js" */

export const FORMATS = ["text", "hex", "short", "int", "long", "float", "double"];

/** The format and the text that reproduce a key or value. @param {Part} part @param {LogRecord} record */
function draftOf(part, record) {
  const [decoded, deserialized, base64] = [record[`${part}_decoded`], record[`${part}_deserialized`], record[`${part}_base64`]];
  if (decoded?.json && record[`${part}_editable`]) return ["schema", decoded.json];
  if (deserialized?.text && FORMATS.includes(deserialized.format)) return [deserialized.format, deserialized.text];
  return base64 ? ["base64", base64] : [record[part] === null ? "null" : "text", record[part] ?? ""];
}

/**
 * An editor for a key or a value. Text that was not edited keeps its bytes.
 * @param {string} label @param {Part} part @param {Subject | null | undefined} latest @param {LogRecord} [original]
 */
function editor(label, part, latest, original) {
  const usual = latest ? "schema" : "text";
  const [initial, text] = original ? draftOf(part, original) : [part === "key" ? "null" : usual, ""];
  const area = h("textarea", { name: `new-${part}`, rows: part === "key" ? 1 : 9, spellcheck: "false" });
  area.value = text;
  // A textarea turns CRLF into LF.
  const [unedited, usesCrlf] = [area.value, text.includes("\r\n") && !/(?<!\r)\n/.test(text)];
  const format = select(`${label} format`, `${part}-format`, ["schema", ...FORMATS, "base64", "null"], initial);
  const choice = /** @type {HTMLSelectElement} */ (format.lastChild);
  const selector = h("input", { name: `${part}-schema`, value: original?.[`${part}_decoded`]?.id, placeholder: "latest", title: "latest, an ID, or SUBJECT[:VERSION]" });
  const schema = field(`${label} schema`, selector);
  const showSchema = () => void (schema.hidden = choice.value !== "schema");
  choice.onchange = showSchema;
  area.oninput = () => {
    if (choice.value === "null") choice.value = usual;
    showSchema();
  };
  showSchema();
  const read = () => {
    if (choice.value === "null") return { [part]: null };
    if (choice.value === "base64") return { [`${part}_base64`]: area.value.replace(/\s/g, "") };
    const edited = area.value === unedited ? text : usesCrlf ? area.value.replaceAll("\n", "\r\n") : area.value;
    return { [part]: edited, ...(choice.value === "schema" ? { [`${part}_schema`]: selector.value || "latest" } : { [`${part}_format`]: choice.value }) };
  };
  return { options: [format, schema], area: field(label, area), read, shownAs: () => (FORMATS.indexOf(choice.value) > 0 ? choice.value : "") };
}

/** @param {KeyValue[]} originals */
function headerEditor(originals) {
  const list = stack();
  /** @type {Map<HTMLElement, KeyValue>} */
  const headers = new Map();
  const add = (/** @type {KeyValue} */ original) => {
    const header = { ...original };
    const box = (/** @type {Part} */ part) => {
      const placeholder = header[`${part}_base64`] ? "binary, unchanged" : header[part] === null ? "null" : `header ${part}`;
      const element = h("input", { value: header[part], placeholder, "aria-label": `Header ${part}` });
      element.oninput = () => Object.assign(header, { [part]: element.value, [`${part}_base64`]: undefined });
      return element;
    };
    /** @type {HTMLElement} */
    const line = row(box("key"), box("value"), button("Remove", () => headers.delete(line) && line.remove()));
    headers.set(line, header);
    list.append(line);
    return line;
  };
  originals.forEach(add);
  const more = button("Add header", () => add({ value: "" }).querySelector("input")?.focus());
  return { element: stack(list, row(more)), read: () => [...headers.values()] };
}

/** @param {string} topic @param {LogRecord} [original] */
export async function produceRecord(topic, original) {
  /** @type {{key?: Subject | null, value?: Subject | null, warnings: string[]}} */
  const latest = await get(["topics", topic, "schemas"]).catch((error) => ({ warnings: [`Cannot look up the topic's schemas: ${error.message}`] }));
  const [key, value] = [editor("Key", "key", latest.key, original), editor("Value", "value", latest.value, original)];
  const headers = headerEditor(original?.headers ?? []);
  const send = async (/** @type {Record<string, string>} */ values) => {
    const record = { partition: values.partition ? Number(values.partition) : null, ...key.read(), ...value.read(), headers: headers.read() };
    /** @type {{topic: string, partition: number, offset: number}} */
    const written = await change("POST", ["topics", values.topic.trim(), "records"], record);
    go(["topics", written.topic, "records"], { record: `${written.partition}/${written.offset}`, key_format: key.shownAs(), value_format: value.shownAs() });
  };
  const partition = h("input", { name: "partition", type: "number", min: 0, value: original?.partition, placeholder: "by key" });
  // The original partition means nothing for another topic or key.
  const forgetPartition = () => partition.removeAttribute("value");
  for (const control of [key.area, ...key.options]) control.oninput = forgetPartition;
  const target = fields(input("Topic", "topic", { value: topic, required: true, oninput: forgetPartition }), field("Partition", partition));
  prompt(original ? "Edit and resend" : "Produce record", submit("Produce"), send, warnings(latest.warnings), key.area, value.area, fields(key.options, value.options), target, headers.element);
}
