// The options that make a table of the records on the screen. A download and "Copy as Python" both use them.

import { path, request } from "../api.js";
import { queryString } from "../router.js";

// What keeps every record as a row, by the code of the error with which a scan would stop.
const CHOICES = { AMBIGUOUS_FORMAT: { bad_rows: "column" }, AMBIGUOUS_ENVELOPE: { envelope: "none" } };

/** `selection` has the parameters of the page or tail, and `records` are those that it shows. */
export async function tableOptions(topic, { selection: { order, ...selection }, records }, signal) {
  // A scan decodes keys only on request.
  const hasDecodedKeys = records.some(({ decoded }) => decoded?.key);
  const options = { ...selection, key_format: selection.key_format ?? (hasDecodedKeys ? "auto" : undefined) };
  // The server samples the values before it answers. Without a search and with one column, that takes no time.
  const probe = { search: null, filter: null, columns: "__offset", value_format: options.value_format ?? "auto" };
  for (;;) {
    const url = path("topics", topic, "records.arrow") + queryString({ ...options, ...probe });
    const error = await request("GET", url, { signal }).then(({ body }) => body.cancel(), (error) => error);
    const choice = CHOICES[error?.code];
    // The download or the program reports any other error itself.
    if (!choice || Object.keys(choice).some((name) => options[name])) return options;
    Object.assign(options, choice);
  }
}
