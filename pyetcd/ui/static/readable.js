// Converts values to human-readable text.

import { decode, decodeBytes } from "./api.js";
import { readKubernetes } from "./kubernetes.js";
import { CONTROL, guess } from "./protobuf.js";
import { drawYaml } from "./yaml.js";

const ABOUT_PROTOBUF = "This seems to be protobuf. Without its schema, fields have only numbers.";
const ABOUT_KUBERNETES = "A Kubernetes object. Fields that the web UI does not know have numbers instead of names.";

// Returns {text, about}; `about` says what was decoded, or is "" if the text is the value itself.
// With `isFolded`, a Kubernetes object has only its known fields.
export function readable(base64, { isFolded = false } = {}) {
  const { text, isText } = decode(base64);
  // Short messages are often valid UTF-8.
  if (isText && !CONTROL.test(text)) return { text, about: "" };
  const bytes = decodeBytes(base64);
  const kubernetes = readKubernetes(bytes, { isFolded });
  if (kubernetes) return { text: drawYaml(kubernetes), about: ABOUT_KUBERNETES };
  const message = guess(bytes);
  return typeof message === "object" ? { text: drawYaml(message), about: ABOUT_PROTOBUF } : { text, about: "" };
}
