// Writes files with keys and their values, in JSON or YAML. pyetcd/v3/key_files describes and reads them.

import { decode } from "../api.js";
import { toYaml } from "../yaml.js";

export const FORMATS = { json: "JSON", yaml: "YAML" };

// Returns the parts of a file. `entries` is a possibly asynchronous iterable of {key, value, lease}.
export async function writeFile(entries, format) {
  const named = [];
  for await (const entry of entries) named.push([decode(btoa(entry.key)).text, describe(entry)]);
  // The escaped form of a binary name can be the real name of another key.
  const taken = new Set(named.filter(([, value]) => !value.key).map(([name]) => name));
  for (const binary of named.filter(([, value]) => value.key)) {
    while (taken.has(binary[0])) binary[0] += " (binary)";
    taken.add(binary[0]);
  }
  if (format === "yaml") return named.map(([name, value]) => toYaml(name, value));
  const lines = named.map(([name, value]) => `  ${JSON.stringify(name)}: ${JSON.stringify(value)}`);
  return [`{\n${lines.join(",\n")}\n}\n`];
}

function describe({ key, value, lease }) {
  const { text, isText } = decode(value);
  const isName = decode(btoa(key)).isText;
  if (isText && isName && !lease) return text;
  return {
    ...(isText ? { text } : { base64: value }),
    ...(isName ? {} : { key: btoa(key) }),
    ...(lease ? { lease } : {}),
  };
}
