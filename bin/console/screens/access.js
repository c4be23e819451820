// Users, ACLs and quotas, and why an operation is allowed or denied.

import { change, dryRun, get, poll } from "../api.js";
import { badge, button, card, h, heading, notice, row, stack, update, withCode } from "../dom.js";
import { byteRate, decimal } from "../format.js";
import { DANGER, dialog, fields, form, input, prompt, reviewedPrompt, select, submit } from "../forms.js";
import { go, link, reload, sections } from "../route.js";
import { listing, table, text } from "../table.js";

/** @import { Review } from "../forms.js" */
/** @import { Column } from "../table.js" */
/** @import { Acl, Quota, User, View } from "../types.js" */

const OPERATIONS = ["read", "write", "create", "delete", "alter", "describe", "describe_configs", "alter_configs", "cluster_action", "idempotent_write"];
const RESOURCE_TYPES = ["topic", "group", "cluster", "transactional_id"];
const FIRST_USER =
  "Once a user exists, the console requires a sign-in. Unless authorizer.class.name is set, this user becomes the superuser, and later users need ACLs. " +
  "Running clients keep their access, through ACLs that you can remove.";

/** @type {Column<Acl>[]} */
const ACL_COLUMNS = [
  text("Principal", (acl) => acl.principal, "principal"),
  text("Permission", ({ permission }) => badge(permission === "allow" ? "good" : "critical", permission)),
  text("Operation", (acl) => acl.operation),
  text("Resource type", (acl) => acl.resource_type),
  text("Resource", (acl) => acl.resource_name, "resource_name"),
  text("Pattern", (acl) => acl.pattern_type),
  text("Host", (acl) => acl.host),
];

/** @type {Column<User>[]} */
const USER_COLUMNS = [
  text("User", ({ user, superuser }) => [link(user, ["access", "acls"], { filter: `User:${user}` }), superuser && badge("warning", "superuser")], "user"),
  text("Mechanisms", ({ mechanisms }) => mechanisms.join(", ")),
];

/** @type {Column<Quota>[]} */
const QUOTA_COLUMNS = [
  text("Applies to", ({ entity }) => Object.entries(entity).map(([type, name]) => h("p", {}, name === null ? `every ${type} by default` : `${type} ${name}`))),
  text("Limits", ({ quotas }) => Object.entries(quotas).map(([name, limit]) => h("p", {}, `${name}: ${name.endsWith("byte_rate") ? byteRate(limit) : decimal(limit)}`))),
];

/** @param {Record<string, string>} values @param {string[]} operations */
const requestFields = (values, operations) => [
  input("User", "principal", { value: values.principal, required: true }),
  select("Operation", "operation", operations, values.operation),
  select("Resource type", "resource_type", RESOURCE_TYPES, values.resource_type),
  input("Resource name", "resource_name", { value: values.resource_name }),
];

/** @param {Record<string, string>} values */
const trimmed = (values) => Object.fromEntries(Object.entries(values).map(([name, value]) => [name, value.trim()]));

function addAcl() {
  /** @param {Record<string, string>} values @returns {Promise<Review>} */
  const review = async (values) => {
    const acl = { ...trimmed(values), ...(values.resource_type === "cluster" && { resource_name: "kafka-cluster" }) };
    /** @type {{warnings: string[]}} */
    const { warnings } = await dryRun("POST", ["acls"], acl);
    const apply = () => change("POST", ["acls"], acl).then(() => void reload());
    return { apply, confirm: warnings.length > 0 && submit("Add anyway", DANGER), content: warnings.map((warning) => notice("warning", warning)) };
  };
  const scope = fields(select("Permission", "permission", ["allow", "deny"]), select("Pattern", "pattern_type", ["literal", "prefixed"]), input("Host", "host", { value: "*" }));
  reviewedPrompt("Add ACL", submit("Add"), review, fields(requestFields({}, [...OPERATIONS, "all"])), scope);
}

/** @param {Acl} acl */
function removeAcl(acl) {
  const remove = async () => {
    await change("DELETE", ["acls"], acl);
    reload();
  };
  prompt("Remove ACL", submit("Remove", DANGER), remove, table("ACL", ACL_COLUMNS, [acl]));
}

/** @param {View} view @param {string} [existing] */
function setPassword(view, existing) {
  const save = async (/** @type {Record<string, string>} */ { user, password, repeated }) => {
    if (password !== repeated) throw new Error("The passwords do not match.");
    await change(existing ? "PUT" : "POST", ["users", existing ?? user.trim()], { password });
    reload();
  };
  const secret = { type: "password", required: true, autocomplete: "new-password" };
  const effect = existing ? "The user's connections and sessions end." : view.session.user === null && FIRST_USER;
  const inputs = fields(!existing && input("User", "user", { required: true }), input("Password", "password", secret), input("Repeat the password", "repeated", secret));
  prompt(existing ? `Change the password of ${existing}` : "Create user", submit("Save"), save, effect && h("p", {}, effect), inputs);
}

/** @param {View} view @returns {Column<User>} */
function userActions(view) {
  const confirm = (/** @type {string} */ user) => {
    const remove = async () => {
      /** @type {{ warnings?: string[] }} */
      const { warnings = [] } = await change("DELETE", ["users", user]);
      reload();
      if (warnings.length) dialog(`Deleted ${user}`, ...warnings.map((warning) => notice("warning", ...withCode(warning))));
    };
    prompt(`Delete ${user}`, submit("Delete", DANGER), remove, h("p", {}, "The user's connections and sessions end. Its Allow ACLs and quotas are removed, unless that could affect other clients."));
  };
  return text("Actions", ({ user }) =>
    row(button("Change password", () => setPassword(view, user), { class: "link" }), user !== view.session.user && button("Delete", () => confirm(user), { class: "link" })),
  );
}

/** @param {View} view */
function check(view) {
  const result = stack();
  const explain = async () => {
    /** @type {{principal: string, host: string, allowed: boolean, reason: string, acl: Acl | null}} */
    const { principal, host, allowed, reason, acl } = await get(["authorization"], view.params, view.signal);
    const verdict = notice(allowed ? "good" : "warning", h("b", {}, allowed ? "Allowed" : "Denied"), ` for ${principal} from ${host}: ${reason}.`);
    update(result, verdict, acl && card(table("Deciding ACL", ACL_COLUMNS, [acl])));
  };
  const host = input("Client address", "host", { value: view.params.host, placeholder: "yours" });
  const question = form((values) => go(view.path, trimmed(values)), fields(requestFields(view.params, OPERATIONS), host), row(submit("Check", { id: "check" })));
  return stack(h("div", { class: "card padded" }, question), view.params.principal && poll(view.signal, explain), result);
}

/** @param {View} view @param {string} tab */
function section(view, tab) {
  const none = (/** @type {string} */ what, /** @type {string} */ command) => [`No ${what}. Add one with `, h("code", {}, command)];
  if (tab === "check") return check(view);
  const mayAlter = !view.session.read_only && view.session.cluster_operations.includes("alter");
  if (tab === "users") {
    const tools = mayAlter && button("Create user", () => setPassword(view), { class: "primary" });
    return listing(view, { label: "Users", path: [tab], columns: mayAlter ? [...USER_COLUMNS, userActions(view)] : USER_COLUMNS, sort: "user", empty: "No users", tools });
  }
  if (tab === "quotas") return listing(view, { label: "Quotas", path: [tab], columns: QUOTA_COLUMNS, sort: "entity", empty: none("quotas", "millrace quota set") });
  /** @type {Column<Acl>[]} */
  const columns = mayAlter ? [...ACL_COLUMNS, text("Action", (acl) => button("Remove", () => removeAcl(acl), { class: "link" }))] : ACL_COLUMNS;
  return listing(view, { label: "ACLs", path: ["acls"], columns, sort: "principal", empty: "No ACLs", tools: mayAlter && button("Add ACL", addAcl, { class: "primary" }) });
}

/** @param {View} view */
export function access(view) {
  const [, tab = "acls"] = view.path;
  return [heading("Access"), sections(["access"], ["ACLs", "Users", "Quotas", "Check"], tab), section(view, tab)];
}
