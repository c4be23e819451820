// Labelled inputs and modal dialogs.

import { button, failure, h, row, spread, stack, update } from "./dom.js";

/** @import { Attributes, Content } from "./dom.js" */
/** @typedef {Record<string, string>} Values */

/** @param {string} label @param {HTMLElement} control */
export function field(label, control) {
  control.id = `field-${control.getAttribute("name")}-${label.replace(/\W/g, "")}`;
  return h("div", { class: "field" }, h("label", { for: control.id }, label), control);
}

/** @param {string} label @param {string} name @param {Attributes} attributes */
export function input(label, name, attributes = {}) {
  return field(label, h("input", { name, autocomplete: "off", autocapitalize: "none", spellcheck: "false", ...attributes }));
}

/** @param {string} label @param {string} name @param {(string | [value: string, text: string])[]} options @param {string} [selected] */
export function select(label, name, options, selected) {
  const pairs = options.map((option) => (typeof option === "string" ? [option, option] : option));
  if (selected && !pairs.some(([value]) => value === selected)) pairs.push([selected, selected]);
  return field(label, h("select", { name }, pairs.map(([value, text]) => h("option", { value, selected: value === selected }, text))));
}

/** @param {string} label @param {string} name @param {Attributes} attributes */
export function checkbox(label, name, attributes) {
  return h("label", { class: "row" }, h("input", { type: "checkbox", id: `check-${name}`, name, value: "true", ...attributes }), label);
}

/** @param {Content[]} content */
export const fields = (...content) => h("div", { class: "fields" }, ...content);

/** @param {string} label @param {Attributes} attributes */
export const submit = (label, attributes = {}) => h("button", { class: "primary", ...attributes }, label);

/** @param {HTMLFormElement} element @returns {Values} */
export const valuesOf = (element) => Object.fromEntries([...new FormData(element)].map(([name, value]) => [name, String(value)]));

/** A form that shows the failure of `action`, and ignores submits while it runs. @param {(values: Values) => unknown} action @param {Content[]} content */
export function form(action, ...content) {
  const status = stack();
  const element = h("form", { class: "stack" }, ...content, status);
  element.onsubmit = async (event) => {
    event.preventDefault();
    if (element.ariaBusy) return;
    element.ariaBusy = "true";
    update(status);
    try {
      await action(valuesOf(element));
    } catch (error) {
      update(status, failure(error));
      status.scrollIntoView({ block: "nearest" });
    }
    element.ariaBusy = null;
  };
  return element;
}

/** @param {string} title @param {Content[]} content */
export function dialog(title, ...content) {
  const element = h("dialog", { "aria-label": title });
  element.append(stack(spread(h("h2", {}, title), button("Close", () => element.close())), ...content));
  element.addEventListener("close", () => element.remove());
  document.body.append(element);
  element.showModal();
  /** @type {HTMLElement | null} */ (element.querySelector("input, select, textarea"))?.focus();
  return element;
}

/**
 * A dialog that closes once `action` has succeeded.
 * @param {string} title @param {HTMLElement} confirm @param {(values: Values) => Promise<void>} action @param {Content[]} content
 */
export function prompt(title, confirm, action, ...content) {
  const element = dialog(title, form((values) => action(values).then(() => element.close()), ...content, row(confirm)));
}

export const DANGER = { class: "primary danger" };

/** @param {string} text */
export function copyButton(text) {
  const onclick = (/** @type {{currentTarget: HTMLElement}} */ { currentTarget }) => {
    const fill = (/** @type {ClipboardEvent} */ event) => {
      event.clipboardData?.setData("text/plain", text);
      event.preventDefault();
    };
    // navigator.clipboard does not exist on a page without TLS.
    document.addEventListener("copy", fill);
    update(currentTarget, document.execCommand("copy") ? "Copied" : "The browser does not allow copying");
    document.removeEventListener("copy", fill);
  };
  return h("button", { type: "button", class: "link", onclick }, "Copy");
}
