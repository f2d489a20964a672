// Calls of the REST API (../openapi.yaml), and the token that authenticates them. All URLs are relative.

import { queryString } from "./router.js";
import { emit } from "./view.js";

const BASE = "api/v1/";
// Behind a proxy, several consoles share an origin and its storage.
const TOKEN_KEY = `headwater.token:${location.pathname}`;

export const token = {
  get: () => sessionStorage.getItem(TOKEN_KEY),
  set: (value) => sessionStorage.setItem(TOKEN_KEY, value),
  clear: () => sessionStorage.removeItem(TOKEN_KEY),
};

/** Returns the token of a link that ends with `#token=…`. */
export const tokenOfLink = (link) => link.match(/#token=([!-~]+)/)?.[1];

/** An error in the form that the server uses. `status` and `code` are missing if it has not answered. */
export class ApiError extends Error {
  constructor({ message, hint, status, code }) {
    super(message);
    Object.assign(this, { hint, status, code });
  }
}

/**
 * Joins the segments of an API path, with `~` as the escape character. With `%`, a name could address something else:
 * proxies decode `%2F`, and browsers resolve `%2E%2E`.
 */
export function path(...segments) {
  if (segments.includes("")) {
    throw new ApiError({
      message: "an empty name cannot be part of a URL",
      hint: "use the `headwater` command or `headwater.Admin`",
    });
  }
  const encode = (name) => encodeURIComponent(name).replaceAll("~", "%7E").replace(/^\.(?=\.?$)/, "%2E");
  return segments.map(encode).join("/").replaceAll("%", "~");
}

/** Sends a request and returns the successful response. */
export async function request(method, url, { body, headers, signal } = {}) {
  const response = await fetch(BASE + url, {
    method,
    signal,
    cache: "no-store",
    body: JSON.stringify(body),
    headers: {
      "X-Requested-With": "headwater",
      "Headwater-Path-Escape": "~",
      ...(body && { "Content-Type": "application/json" }),
      ...(token.get() && { "Headwater-Token": token.get() }),
      ...headers,
    },
  }).catch(() => {
    throw new ApiError({ message: "the server of this console does not answer", hint: "check that it still runs" });
  });
  if (response.ok) return response;
  const { status } = response;
  if (status === 401 && url !== "session") emit("credentials");
  // The errors of a proxy are not JSON.
  const error = await response.json().catch(() => null);
  throw new ApiError({ status, message: `the server has answered with the status ${status}`, ...error });
}

/** Sends a request and returns its JSON answer, if it has one. */
export async function call(method, url, body, options) {
  const response = await request(method, url, { body, ...options });
  return response.status === 204 ? null : response.json();
}

/** Lets the browser save a response to a file. */
export async function download(url, parameters) {
  // A link cannot report an error, so a first request reads the status and the warnings.
  const probe = await request("GET", url + queryString(parameters));
  await probe.body.cancel();
  // The browser remembers the URL, so it gets a token that expires after a minute.
  const temporary = token.get() && (await call("POST", "session")).token;
  const href = BASE + url + queryString({ ...parameters, token: temporary });
  Object.assign(document.createElement("a"), { href, download: "" }).click();
  return { warning: probe.headers.get("Headwater-Warning") };
}
