// The subjects of the schema registry, their versions, and the differences between those.

import { change, get, poll } from "../api.js";
import { badge, button, card, h, heading, muted, row, spread, stack, stats, update, warnings } from "../dom.js";
import { copyButton, DANGER, field, fields, input, prompt, select, submit } from "../forms.js";
import { go, link, reload } from "../route.js";
import { listing, longName, number, text } from "../table.js";

/** @import { Column } from "../table.js" */
/** @import { Values } from "../forms.js" */
/** @import { Subject, SubjectDetail, View } from "../types.js" */

const LEVELS = ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];
const CONTEXT_LINES = 8;

/** @type {Column<Subject>[]} */
const COLUMNS = [
  longName("Subject", (one) => link(one.subject, ["schemas", one.subject]), "subject"),
  text("Type", ({ type }) => badge("neutral", type.toLowerCase()), "type"),
  number("Latest version", (one) => one.version, "version"),
  number("ID", (one) => one.id, "id"),
  text("Compatibility", (one) => one.compatibility),
];

/** @param {string} lines */
function parseReferences(lines) {
  return (lines.match(/\S.*/g) ?? []).map((line) => {
    const [, name, subject, version] = /^(.+?)=(.+):(-?\d+)$/.exec(line.trim()) ?? [];
    if (!name) throw new Error(`The reference ${line} is not NAME=SUBJECT:VERSION.`);
    return { name: name.trim(), subject: subject.trim(), version: Number(version) };
  });
}

/** @param {SubjectDetail} [base] */
function register(base) {
  const send = async (/** @type {Values} */ { name, schemaType, schema, imports }) => {
    /** @type {{version?: number}} */
    const { version } = await change("POST", ["schemas", base?.subject ?? name.trim()], { schemaType, schema, references: parseReferences(imports) });
    go(["schemas", base?.subject ?? name.trim()], { version });
  };
  const area = h("textarea", { name: "schema", rows: 16, spellcheck: "false", required: true });
  area.value = base?.schema ?? "";
  const imports = h("textarea", { name: "imports", rows: 2, spellcheck: "false", placeholder: "money.proto=money:1" });
  imports.value = (base?.references ?? []).map((to) => `${to.name}=${to.subject}:${to.version}`).join("\n");
  const name = !base && input("Subject", "name", { required: true, placeholder: "orders-value" });
  const type = select("Type", "schemaType", ["AVRO", "PROTOBUF", "JSON"], base?.type);
  prompt(base ? `New version of ${base.subject}` : "Register schema", submit("Register"), send, fields(name, type), field("Schema", area), field("References", imports));
}

/** @param {SubjectDetail} detail */
function actionsOf(detail) {
  const path = ["schemas", detail.subject];
  const setLevel = (/** @type {Values} */ values) => change("PUT", [...path, "config"], values).then(() => void reload());
  const remove = () => change("DELETE", path).then(() => go(["schemas"]));
  const effect = "This soft-deletes all versions. Existing records still decode, but producers that look up this subject fail.";
  return [
    detail.operations.includes("write") && button("New version", () => register(detail), { class: "primary" }),
    detail.operations.includes("alter_configs") &&
      button("Set compatibility", () => prompt("Set compatibility", submit("Save"), setLevel, select("Level", "compatibility", LEVELS, detail.compatibility))),
    detail.operations.includes("delete") && button("Delete subject", () => prompt(`Delete ${detail.subject}`, submit("Delete", DANGER), remove, h("p", {}, effect)), { class: "danger" }),
  ];
}

/** Folds the lines that are far from a change. @param {string[]} lines */
function difference(lines) {
  const isShown = lines.map((_, at) => lines.slice(Math.max(0, at - CONTEXT_LINES), at + CONTEXT_LINES + 1).some((line) => line[0] !== " "));
  if (!isShown.includes(true)) return "The two texts are equal.";
  return lines.map((line, at) => {
    if (!isShown[at]) return isShown[at - 1] !== false && muted("…\n");
    return line[0] === " " ? `${line}\n` : h(line[0] === "+" ? "ins" : "del", {}, line);
  });
}

/** @param {View} view @param {SubjectDetail} detail */
function versionChoice({ path, params }, { versions, version }) {
  const numbers = versions.map(String).reverse();
  const choice = row(select("Version", "version", numbers, String(version)), select("Changes since", "compare", [["", "–"], ...numbers], params.compare));
  choice.onchange = ({ target }) => target instanceof HTMLSelectElement && go(path, { ...params, version, [target.name]: target.value });
  return choice;
}

/** @param {View} view */
export function subject(view) {
  const [[, name], { version, compare }] = [view.path, view.params];
  const [actions, body] = [row(), stack()];
  const status = poll(view.signal, async () => {
    if (body.firstChild) return;
    /** @type {SubjectDetail} */
    const detail = await get(["schemas", name], { version, compare }, view.signal);
    const qualified = (/** @type {string} */ other) => (other.startsWith(":.") ? "" : (/^:\.[^:]*:/.exec(name)?.[0] ?? "")) + other;
    const references = detail.references.map((to) => link(`${to.name} (version ${to.version})`, ["schemas", qualified(to.subject)], { version: to.version > 0 ? to.version : null }));
    const source = h("pre", { class: "source", tabindex: 0 }, detail.diff ? difference(detail.diff) : detail.schema);
    update(actions, !view.session.read_only && actionsOf(detail));
    body.append(
      ...warnings(detail.warnings),
      card(stats([["Type", detail.type], ["Schema ID", detail.id], ["Versions", detail.versions.length], ["Compatibility", detail.compatibility.replace("_", " ")]])),
      h("div", { class: "card padded stack" }, spread(versionChoice(view, detail), copyButton(detail.schema)), references.length > 0 && h("p", { class: "row" }, muted("References"), references), source),
    );
  });
  return [heading(name, actions, link("Schemas", ["schemas"])), status, body];
}

/** @param {View} view */
export const schemas = (view) => [
  heading("Schemas", !view.session.read_only && button("Register schema", () => register(), { class: "primary" })),
  listing(view, { label: "Schemas", path: ["schemas"], columns: COLUMNS, sort: "subject", empty: "No subjects that you may describe" }),
];
