// Keys, values and headers arrive as text, or as Base64 if they are not UTF-8. These functions recover their bytes.

const BYTES_PER_LINE = 16;

/** The formats of Kafka's serializers for numbers. */
export const NUMBER_FORMATS = { long: "Long", int: "Int", short: "Short", double: "Double", float: "Float" };

/** Returns the `key` or `value` of a record or header as `{text, binary}`. Binary content has Base64 as its text. */
export function content(owner, name) {
  // Small numbers and schema ids are valid UTF-8, but text has no NUL.
  const base64 = owner[`${name}_base64`] ?? (owner[name]?.includes("\0") ? toBase64(owner[name]) : null);
  return { text: base64 ?? owner[name] ?? null, binary: base64 != null };
}

/** Returns a copy of `owner` with other content. */
export const withContent = (owner, name, { text, binary }) =>
  ({ ...owner, [name]: binary ? undefined : text, [`${name}_base64`]: binary ? text : undefined });

export const toBytes = ({ text, binary }) =>
  binary ? Uint8Array.from(atob(text), (byte) => byte.charCodeAt(0)) : new TextEncoder().encode(text);

export const toBase64 = (text) => btoa(Array.from(toBytes({ text }), (byte) => String.fromCharCode(byte)).join(""));

export const hex = (value, digits = 2) => value.toString(16).padStart(digits, "0");
export const hexBytes = (bytes) => Array.from(bytes, (byte) => hex(byte)).join(" ");

/** Returns the character of a byte if it is printable ASCII. */
export const printable = (byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : undefined);

/** Returns lines with a position, bytes in hexadecimal, and the same bytes as ASCII. */
export function hexDump(bytes) {
  const lines = [];
  for (let position = 0; position < bytes.length; position += BYTES_PER_LINE) {
    const line = bytes.subarray(position, position + BYTES_PER_LINE);
    const text = Array.from(line, (byte) => printable(byte) ?? ".").join("");
    lines.push(`${hex(position, 8)}  ${hexBytes(line).padEnd(BYTES_PER_LINE * 3)} ${text}`);
  }
  return lines.join("\n");
}
