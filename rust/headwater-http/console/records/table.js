// The options that make a table of the records on the screen. A download and "Copy as Python" both use them.

import { call, path, request } from "../api.js";
import { queryString } from "../router.js";

const isObject = (text) => /^\s*\{/.test(text);

/** The screen opens only the envelope of Kafka Connect. By default, a scan also takes the row out of a change event. */
function envelopeOf({ records, selection }) {
  // No other JSON is decoded.
  const isOpened = (name) => records.some((record) => record.decoded?.[name] && isObject(record[name]));
  if (!isOpened("key") && !isOpened("value")) return "none";
  // `none` would leave the keys closed, and `connect` rejects values that are text.
  const hasFields = records.some(({ decoded, value }) => isObject(decoded?.value ?? value));
  return isOpened("value") || (hasFields && selection.value_format !== "string") ? "connect" : undefined;
}

/** Returns the selection of a page or tail as a scan takes it. */
export async function scanSelection(topic, { order, ...selection }, signal) {
  // A page limits one offset for all partitions to what each of them has. A scan would stop at deleted records.
  const names = ["start", "end"].filter((name) => /^\d+$/.test(selection[name]));
  if (!names.length) return selection;
  const { partitions } = await call("GET", path("topics", topic), undefined, { signal }).catch(() => ({}));
  for (const name of names) {
    const offset = Number(selection[name]);
    if (!partitions?.some(({ start_offset }) => start_offset > offset)) continue;
    const limited = ({ start_offset, end_offset }) => Math.min(Math.max(offset, start_offset), end_offset ?? offset);
    selection[name] = partitions.map((one) => `${one.partition}:${limited(one)}`).join();
  }
  return selection;
}

/** `view` has the `selection` of the page or tail, and the `records` that it shows. */
export async function tableOptions(topic, view, signal) {
  const selection = await scanSelection(topic, view.selection, signal);
  // A scan decodes keys only on request.
  const hasDecodedKeys = view.records.some(({ decoded }) => decoded?.key);
  const options = { ...selection, key_format: selection.key_format ?? (hasDecodedKeys ? "auto" : undefined) };
  options.envelope = envelopeOf(view);
  // The server samples the values before it answers. Without a search and with one column, that takes no time.
  const probe = { search: null, filter: null, columns: "__offset", value_format: options.value_format ?? "auto" };
  const url = path("topics", topic, "records.arrow") + queryString({ ...options, ...probe });
  const error = await request("GET", url, { signal }).then(({ body }) => body.cancel(), (error) => error);
  // The download or the program reports any other error itself.
  return error?.code === "AMBIGUOUS_FORMAT" ? { ...options, bad_rows: "column" } : options;
}
