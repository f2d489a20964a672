// "Copy as Python". Records and URLs are untrusted, so they only enter the code as escaped literals or as integers.

import { DialogButton } from "../components/dialog.js";
import { Copy } from "../components/form.js";
import { Loading } from "../components/status.js";
import { shortened } from "../format.js";
import { useTask } from "../resource.js";
import { Session, html, useContext, useState } from "../view.js";
import { content, hex, printable, toBytes } from "./bytes.js";

const SHOWN_LENGTH_MAX = 20_000;
const TEXT_OPTIONS = [
  "search", "search_in", "filter", "key_format", "value_format", "envelope", "bad_rows", "isolation_level",
];
const CONFIG_FILE = "'client.properties'";

function escape(code) {
  if (code > 0xff) return `\\U${hex(code, 8)}`;
  return printable(code)?.replace(/['\\]/, "\\$&") ?? `\\x${hex(code)}`;
}

const string = (text) => `'${Array.from(text, (character) => escape(character.codePointAt(0))).join("")}'`;
const bytes = (data) => (data.text === null ? "None" : `b'${Array.from(toBytes(data), escape).join("")}'`);
const integerOrString = (text) => (/^\d+$/.test(text) ? BigInt(text) : string(text));
const target = ({ bootstrap_servers }) => (bootstrap_servers ? string(bootstrap_servers) : "broker");

const program = (session, ...lines) => [
  "import headwater\n",
  !session.bootstrap_servers && "# `broker` is your headwater.Broker, which has no port.",
  session.secured && "# client.properties has your TLS and login settings.",
  ...lines,
].filter(Boolean).join("\n") + "\n";

/** Returns a program that reads a table with these options into a DataFrame. */
export function readingCode(session, topic, table) {
  const config = session.secured ? `, config={'config_file': ${CONFIG_FILE}}` : "";
  const options = [
    table.partitions && `partitions=[${table.partitions.split(",").map(integerOrString).join(", ")}]`,
    ...["start", "end"].map((name) => table[name] && `${name}=${integerOrString(table[name])}`),
    ...TEXT_OPTIONS.map((name) => table[name] && `${name}=${string(table[name])}`),
    "include_metadata=True",
  ];
  return program(
    session,
    `topic = headwater.Topic(${string(topic)}, ${target(session)}${config})`,
    "records = topic.to_pandas(",
    ...options.map((option) => option && `    ${option},`),
    ")",
    "print(records)",
  );
}

/** Returns a program that writes the record again. */
export function producingCode(session, topic, record) {
  const config = session.secured ? `, config_file=${CONFIG_FILE}` : "";
  const name = (header) => ("key" in header ? string(header.key) : bytes(content(header, "key")));
  const headers = record.headers.map((header) => `(${name(header)}, ${bytes(content(header, "value"))})`);
  return program(
    session,
    record.headers.some((header) => header.key_base64) && "# Python needs text as header names: replace the bytes.",
    `with headwater.Producer(${target(session)}${config}) as producer:`,
    "    producer.produce(",
    `        ${string(topic)},`,
    `        key=${bytes(content(record, "key"))},`,
    `        value=${bytes(content(record, "value"))},`,
    headers.length && `        headers=[${headers.join(", ")}],`,
    `        partition=${record.partition},  # Remove this for another topic or key, so that the key decides.`,
    "    )",
  );
}

function Program({ code }) {
  const session = useContext(Session);
  const [text, setText] = useState(null);
  useTask(async (signal) => setText(await code(session, signal)), []);
  if (text === null) return html`<${Loading} />`;
  return html`
    <div class="card code unwrapped" tabindex="0" role="group" aria-label="Program">
      ${shortened(text, SHOWN_LENGTH_MAX)}
    </div>
    <div class="row end"><${Copy} text=${text} /></div>`;
}

/** `code` gets the `Session` and a signal, and returns the program or a promise of it. */
export const CopyAsPython = ({ code }) =>
  html`<${DialogButton} label="Copy as Python" icon="code">${() => html`<${Program} code=${code} />`}<//>`;
