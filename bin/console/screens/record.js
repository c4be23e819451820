// Shows one record, and produces a new or edited one.

import { change, get, url } from "../api.js";
import { badge, button, failure, h, muted, row, stack, update } from "../dom.js";
import { bytes, time, TIME_ZONE } from "../format.js";
import { dialog, field, fields, input, prompt, select, submit } from "../forms.js";
import { go, link, remember } from "../route.js";
import { table } from "../table.js";

/** @import { Content } from "../dom.js" */
/** @import { Column } from "../table.js" */
/** @import { Decoded, KeyValue, LogRecord, View } from "../types.js" */
/** @typedef {"key" | "value"} Part */

const PREVIEW_CHARS = 300;
/** Formatting more would freeze the page. */
const FORMATTED_CHARS_MAX = 200000;
const INDENT_MAX = 40;

/** @param {string} base64 @param {number} bytesMax */
function hex(base64, bytesMax) {
  const raw = atob(base64);
  return [...raw.slice(0, bytesMax)].map((byte) => byte.charCodeAt(0).toString(16).padStart(2, "0")).join(" ") + (raw.length > bytesMax ? " …" : "");
}

/** @param {Decoded} decoded */
const schemaBadge = ({ type, id, json }) => badge(json ? "good" : "neutral", `${type.toLowerCase()} ${id}`);

/** @param {KeyValue} pair @param {Part} part @returns {Content} */
export function preview(pair, part, charsMax = PREVIEW_CHARS) {
  const [text, base64] = [pair[part], pair[`${part}_base64`]];
  const decoded = pair[`${part}_decoded`];
  if (decoded?.json) return [schemaBadge(decoded), " ", h("span", {}, preview({ value: decoded.json }, "value", charsMax))];
  if (decoded) return [schemaBadge(decoded), " ", muted(`The ${part} ${decoded.error}. `), h("span", {}, preview({ ...pair, [`${part}_decoded`]: undefined }, part, charsMax))];
  if (base64 !== undefined) return [badge("neutral", "binary"), " ", hex(base64, charsMax / 3)];
  return text ? text.slice(0, charsMax) + (text.length > charsMax ? "…" : "") : badge("neutral", text === "" ? "empty" : "null");
}

/** @param {string} text */
function isJsonDocument(text) {
  try {
    return JSON.parse(text) instanceof Object;
  } catch {
    return false;
  }
}

/** Indents the tokens as they are: parsing would round large numbers, and reorder or drop keys. @param {string} json */
function indent(json) {
  const tokens = json.match(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/gs) ?? [];
  let depth = 0;
  const newline = (/** @type {number} */ step) => `\n${"  ".repeat(Math.min((depth += step), INDENT_MAX))}`;
  return tokens.map((token, index) => {
    if (token === "{" || token === "[") return token + newline(1);
    if (token === "}" || token === "]") return newline(-1) + token;
    if (token === "," || token === ":") return token + (token === "," ? newline(0) : " ");
    return h("span", { class: tokens[index + 1] === ":" ? "json-key" : token[0] === '"' ? "json-string" : "json-literal" }, token);
  });
}

/** @param {string} title @param {LogRecord} record @param {Part} part */
function block(title, record, part) {
  const decoded = record[`${part}_decoded`];
  const text = decoded?.json ?? record[part];
  const content = text && text.length <= FORMATTED_CHARS_MAX && isJsonDocument(text) ? indent(text) : preview(record, part, FORMATTED_CHARS_MAX);
  return h("section", { class: "field", "aria-label": title }, h("h3", {}, title, decoded && ` · schema ID ${decoded.id}`), h("pre", { tabindex: 0 }, content));
}

/** @type {Column<KeyValue>[]} */
const HEADER_COLUMNS = [
  { title: "Header", style: "mono", cell: (header) => preview(header, "key") },
  { title: "Value", style: "mono wrap", cell: (header) => h("p", {}, preview(header, "value", FORMATTED_CHARS_MAX)) },
];

/** @param {View} view @param {string} topic @param {string} position As PARTITION/OFFSET. */
export async function showRecord(view, topic, position) {
  const [partition, offset] = position.split("/").map((part) => String(Number(part)));
  const [path, body] = [["topics", topic, "records", partition, offset], stack(muted("Loading…"))];
  const element = dialog(`Partition ${partition}, offset ${offset}`, body);
  remember(view, { record: position });
  element.addEventListener("close", () => remember(view, { record: "" }));
  try {
    /** @type {LogRecord} */
    const record = await get(path, {}, view.signal);
    const resend = () => {
      element.close();
      produceRecord(topic, record);
    };
    update(
      body,
      muted(`${time(record.timestamp)} ${TIME_ZONE} · ${bytes(record.size_bytes)}${record.transaction ? ` · ${record.transaction} transaction` : ""}`),
      block("Key", record, "key"),
      block("Value", record, "value"),
      record.headers.length > 0 && table("Headers", HEADER_COLUMNS, record.headers),
      row(
        !view.session.read_only && !record.truncated && button("Edit and resend", resend),
        h("a", { class: "button", href: url(path), download: `${topic}-${partition}-${offset}.json` }, "Download"),
        record.key && link("Records with this key", ["topics", topic, "records"], { key: record.key }),
      ),
    );
  } catch (error) {
    update(body, failure(error));
  }
}

/** An editor for a key or a value. Text that was not edited keeps its bytes. @param {string} label @param {Part} part @param {KeyValue} original */
function editor(label, part, original) {
  const base64 = original[`${part}_base64`];
  const text = base64 ?? original[part] ?? "";
  const area = h("textarea", { name: `new-${part}`, rows: part === "key" ? 1 : 9, spellcheck: "false" });
  area.value = text;
  // A textarea turns CRLF into LF.
  const [unedited, usesCrlf] = [area.value, text.includes("\r\n") && !/(?<!\r)\n/.test(text)];
  const format = select(`${label} format`, `${part}-format`, ["text", "base64", "null"], base64 ? "base64" : original[part] === null ? "null" : "text");
  const choice = /** @type {HTMLSelectElement} */ (format.lastChild);
  area.oninput = () => {
    if (choice.value === "null") choice.value = "text";
  };
  const read = () => {
    if (choice.value === "base64") return { [`${part}_base64`]: area.value.replace(/\s/g, "") };
    const edited = area.value === unedited ? text : usesCrlf ? area.value.replaceAll("\n", "\r\n") : area.value;
    return { [part]: choice.value === "null" ? null : edited };
  };
  return { format, area: field(label, area), read };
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
export function produceRecord(topic, original) {
  const decoded = original?.value_editable ? original.value_decoded : undefined;
  const [key, value] = [editor("Key", "key", original ?? { key: null }), editor("Value", "value", decoded ? { value: decoded.json } : (original ?? { value: "" }))];
  const headers = headerEditor(original?.headers ?? []);
  const send = async (/** @type {Record<string, string>} */ values) => {
    const record = { partition: values.partition ? Number(values.partition) : null, ...key.read(), ...value.read(), headers: headers.read() };
    /** @type {{topic: string, partition: number, offset: number}} */
    const written = await change("POST", ["topics", values.topic.trim(), "records"], { ...record, value_schema_id: decoded?.id });
    go(["topics", written.topic, "records"], { record: `${written.partition}/${written.offset}` });
  };
  const partition = h("input", { name: "partition", type: "number", min: 0, value: original?.partition, placeholder: "by key" });
  // The original partition means nothing for another topic or key.
  const forgetPartition = () => partition.removeAttribute("value");
  key.area.oninput = forgetPartition;
  const target = fields(input("Topic", "topic", { value: topic, required: true, oninput: forgetPartition }), field("Partition", partition), key.format, value.format);
  prompt(original ? "Edit and resend" : "Produce record", submit("Produce"), send, key.area, value.area, decoded && muted(`The value is encoded with schema ID ${decoded.id}.`), target, headers.element);
}
