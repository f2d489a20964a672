// Preact, its hooks, and the `html` template tag. Values in a template become text nodes, never markup.

import { createContext, h } from "preact";
import htm from "./vendor/htm/htm.mjs";
import { useLayoutEffect } from "./vendor/preact/hooks.mjs";

export { render } from "preact";
export * from "./vendor/preact/hooks.mjs";

// Control and format characters, except tab, line feed, and the joiners that emoji and some scripts need.
const INVISIBLE = /(?![\t\n\u200c\u200d])[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu;

/** Spells out invisible characters, which could reorder text or make two names look the same. */
function reveal(child) {
  if (Array.isArray(child)) return child.map(reveal);
  if (typeof child !== "string") return child;
  return child.replace(INVISIBLE, (found) => `‹U+${found.codePointAt(0).toString(16).toUpperCase().padStart(4, "0")}›`);
}

export const html = htm.bind((type, properties, ...children) => h(type, properties, ...reveal(children)));

/** The answer of `GET session`. */
export const Session = createContext();

/** Sends an event to every `useEvent` with this name. */
export const emit = (name, detail) => dispatchEvent(new CustomEvent(name, { detail }));

/** Listens to an event of the window. Keeps the `listener` of the first render. */
export function useEvent(name, listener) {
  useLayoutEffect(() => {
    addEventListener(name, listener);
    return () => removeEventListener(name, listener);
  }, []);
}
