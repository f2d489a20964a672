// JSON as it was written, but with readable characters instead of escapes, and a tree that shows it.
//
// `JSON.parse` rounds large numbers, drops repeated keys and reorders numeric ones, so it only checks the syntax here.

import { counted, number, shortened } from "../format.js";
import { html, useState } from "../view.js";

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]|[^\s,:{}[\]]+/g;
const KINDS = { "{": "object", "[": "array", '"': "string" };
const ENTRIES_STEP = 100;
const ENTRIES_OPEN_MAX = 300;
const DEPTH_OPEN_MAX = 4;
const TEXT_LENGTH_MAX = 2000;

function split(text) {
  const parts = [];
  let [depth, start] = [0, 0];
  for (const { 0: token, index } of text.matchAll(TOKEN)) {
    if (depth === 1) start = index;
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
    if (depth === 1 && index > 0) parts.push(text.slice(start, index + token.length));
  }
  return parts;
}

export const kindOf = (json) => KINDS[json[0]] ?? "literal";

/** Returns `text` without the space around it if it is a JSON object or array, and otherwise `null`. */
export function asJson(text) {
  try {
    return JSON.parse(text) instanceof Object ? text.trim() : null;
  } catch {
    return null;
  }
}

/** Returns the `[name, JSON text]` pairs of an object or array. Reads one level, so any depth is safe. */
export function entriesOf(json) {
  const parts = split(json);
  if (kindOf(json) === "array") return [...parts.entries()];
  return parts.flatMap((part, index) => (index % 2 ? [[JSON.parse(parts[index - 1]), part]] : []));
}

/** Resolves escapes like `\u00fc` and `\/`. Quotes, backslashes and control characters stay escaped. */
export const unescaped = (json) =>
  json.replace(/(?:\\u[\da-fA-F]{4})+|\\[\\/]/g, (escapes) => JSON.stringify(JSON.parse(`"${escapes}"`)).slice(1, -1));

/** Returns `text` without escapes if it looks like JSON. Python also writes `NaN`, which `JSON.parse` rejects. */
export const readable = (text) =>
  (/^[\s[]*(?:\{\s*"|"|(?<=\[)[^\]]*,)/.test(text.slice(0, 200)) ? unescaped(text) : text);

export const JsonText = ({ json, length = TEXT_LENGTH_MAX }) =>
  html`<span class="json-${kindOf(json)}">${shortened(unescaped(json), length)}</span>`;

/** `budget` is the number of entries that may be open at first. A branch divides it among its children. */
function Branch({ label, json, depth, budget }) {
  const [entries] = useState(() => entriesOf(json));
  const [open, setOpen] = useState(depth === 0 || (depth < DEPTH_OPEN_MAX && entries.length <= budget));
  const [limit, setLimit] = useState(ENTRIES_STEP);
  const size = json[0] === "[" ? `[${counted(entries.length, "item")}]` : `{${counted(entries.length, "field")}}`;
  return html`
    <details open=${open} onToggle=${(event) => setOpen(event.target.open)}>
      <summary>${label}<span class="muted">${size}</span></summary>
      ${open && html`
        <div class="branch">
          ${entries.slice(0, limit).map(([name, json]) => html`
            <${JsonTree} name=${name} json=${json} depth=${depth + 1} budget=${budget / entries.length} />`)}
          ${entries.length > limit && html`
            <button onClick=${() => setLimit(limit * 2)}>Show more (${number(entries.length - limit)} left)</button>`}
        </div>`}
    </details>`;
}

export function JsonTree({ name, json, depth = 0, budget = ENTRIES_OPEN_MAX }) {
  const label = depth > 0 && html`<bdi>${shortened(`${name}`, TEXT_LENGTH_MAX)}</bdi>: `;
  if ("{[".includes(json[0])) return html`<${Branch} ...${{ label, json, depth, budget }} />`;
  return html`<div>${label}<${JsonText} json=${json} /></div>`;
}
