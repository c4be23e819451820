// The state of a screen is in the fragment of its URL: #/topics/orders/records?key=7.

import { h } from "./dom.js";

/** @import { View } from "./types.js" */
/** @typedef {Record<string, string | number | null | undefined>} Params Empty values are left out. */

/** @param {string[]} path @param {Params} params */
export function encode(path, params = {}) {
  const given = Object.entries(params).filter(([, value]) => value != null && value !== "");
  const query = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return path.map(encodeURIComponent).join("/") + (query && `?${query}`);
}

export function current() {
  const [path, ...query] = location.hash.slice(2).split("?");
  // Unlike decodeURIComponent, this accepts a stray percent sign.
  const decode = (/** @type {string} */ part) => new URLSearchParams(`=${part.replace(/[+&]/g, encodeURIComponent)}`).get("") ?? "";
  return { path: path.split("/").map(decode), params: Object.fromEntries(new URLSearchParams(query.join("?"))) };
}

/** @param {string[]} path @param {Params} params */
export const href = (path, params = {}) => `#/${encode(path, params)}`;

/** @param {string} text @param {string[]} path @param {Params} params */
export const link = (text, path, params = {}) => h("a", { href: href(path, params), title: text.length > 40 && text }, text.trim() ? text : `"${text}"`);

/** Renders the current screen again. */
export const reload = () => dispatchEvent(new Event("hashchange"));

/** @param {string[]} path @param {Params} params */
export function go(path, params = {}) {
  if (location.hash === href(path, params)) reload();
  else location.hash = href(path, params);
}

/** Records state in the URL without rendering again. @param {View} view @param {Record<string, string>} changes */
export function remember(view, changes) {
  Object.assign(view.params, changes);
  if (!view.signal.aborted) history.replaceState(history.state, "", href(view.path, view.params));
}

/** @param {string} label @param {[text: string, href: string, isCurrent: boolean][]} items */
export function tabs(label, items) {
  const links = items.map(([text, to, isCurrent]) => h("a", { href: to, id: `tab-${text.replace(/\W/g, "")}`, "aria-current": isCurrent && "page" }, text));
  return h("nav", { class: "tabs", "aria-label": label }, links);
}

/** Tabs whose names in lower case are the last segment of the path. @param {string[]} base @param {string[]} names @param {string} selected */
export function sections(base, names, selected) {
  return tabs("Sections", names.map((name) => [name, href([...base, name.toLowerCase()]), name.toLowerCase() === selected]));
}
