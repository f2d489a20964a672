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

// The server writes its hints for programs. These replace them, by the code of the error.
const HINTS = {
  UNKNOWN_TOPIC_OR_PARTITION: "check the name, or create the topic on the page Topics",
  UNKNOWN_PARTITION: "the tab Partitions of the topic lists them, starting at 0",
  OFFSET_OUT_OF_RANGE: "choose another position; the tab Partitions of the topic shows the offsets that exist",
  LEADER_NOT_AVAILABLE: "try again, or choose other partitions; the page Doctor finds what has failed",
  NOT_TEXT: "choose Base64 under Bytes, or the format Parquet",
  TOKEN_REQUIRED: "open the link that was shown when this console started",
  LOGIN_REQUIRED: "log in again",
};
// Other hints that name calls, or parameters for which the console has no field, are left out.
const FOR_PROGRAMS = /`(GET |POST |\/openapi|referencedby|bad_rows|value_schema|value_format|columns)|the request/;
// The last line of a download is never longer.
const REPORT_BYTES_MAX = 1 << 20;
// The browser reads a saved file from its URL in the background.
const SAVING_MS = 600_000;

/** An error in the form that the server uses. `status` and `code` are missing if it has not answered. */
export class ApiError extends Error {
  constructor({ message, hint, status, code }) {
    // A position in the JSON that the console has sent means nothing to the user.
    const plain = message.replace(/^invalid query: |(?<!JSON.*) at line 1 column \d+$/g, "");
    super(code === "INVALID_REQUEST" ? plain : message);
    Object.assign(this, { hint: HINTS[code] ?? (FOR_PROGRAMS.test(hint) ? undefined : hint), status, code });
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

/**
 * Saves a download as the file `name` once it is complete, and returns its warnings. With a link, the page would not
 * learn of a failure. `onProgress` gets the number of bytes so far.
 */
export async function download(name, url, parameters, { signal, onProgress }) {
  const response = await request("GET", url + queryString({ ...parameters, report: true }), { signal });
  let received = 0;
  const counter = new TransformStream({
    transform(chunk, controller) {
      onProgress((received += chunk.length));
      controller.enqueue(chunk);
    },
  });
  let body, report, reportBytes;
  try {
    body = await new Response(response.body.pipeThrough(counter)).blob();
    const last = new Uint8Array(await body.slice(-REPORT_BYTES_MAX).arrayBuffer());
    const line = last.subarray(last.lastIndexOf(0x0a));
    reportBytes = line.length;
    const { warnings: [...warnings], error } = JSON.parse(new TextDecoder().decode(line));
    report = { warnings, error };
  } catch {
    throw new ApiError({
      message: "the connection broke, or the browser has no room for the file",
      hint: "try again, choose a smaller range, or use Copy as Python",
    });
  }
  if (report.error) throw new ApiError(report.error);
  const href = URL.createObjectURL(body.slice(0, -reportBytes, response.headers.get("Content-Type")));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(URL.revokeObjectURL, SAVING_MS, href);
  return report.warnings;
}
