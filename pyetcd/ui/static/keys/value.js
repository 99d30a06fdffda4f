// The read-only view of a key's value.

import { decode, decodeBytes } from "../api.js";
import { concealable } from "../conceal.js";
import { copyable } from "../copy.js";
import { h } from "../dom.js";
import { hexDump } from "../hex.js";
import { highlight } from "../highlight.js";
import { withLineBreaks } from "../json.js";
import { readable } from "../readable.js";

// Longer values are truncated until the user asks for the rest.
const SHOWN_CHARACTERS = 50_000;

// Too narrow for 16 bytes in a line
const NARROW = "(max-width: 1200px)";
const ABOUT_BINARY = "A binary value.";

// Draws a value in base64, with a button that copies the shown text. Binary values have several views.
export function drawValue(base64) {
  const { text, about } = readable(base64);
  const draw = (shown, isHex) => copyable(concealable("div", drawText(shown, isHex)), "Copy value", shown);
  if (!about && decode(base64).isText) return draw(text);
  const drawHex = () => draw(hexDump(decodeBytes(base64), matchMedia(NARROW).matches ? 8 : 16), true);
  const folded = readable(base64, { isFolded: true }).text;
  // The views, keyed by button label. The first one is the default.
  const views = about
    ? { ...(folded !== text && { "Known fields": () => draw(folded) }), "All fields": () => draw(text), Hex: drawHex }
    : { Hex: drawHex, "Escaped text": () => draw(text) };
  const place = h("div", { className: "content" });
  const buttons = Object.keys(views).map((label) => h("button", { onclick: () => choose(label) }, label));
  function choose(label) {
    for (const button of buttons) button.setAttribute("aria-pressed", button.textContent === label);
    place.replaceChildren(views[label]());
  }
  choose(buttons[0].textContent);
  const note = h("p", { className: "small muted" }, about || ABOUT_BINARY);
  return h("div", { className: "content" }, h("div", { className: "tabs" }, ...buttons), place, note);
}

function drawText(text, isHex) {
  const formatted = withLineBreaks(text);
  const start = formatted.slice(0, SHOWN_CHARACTERS);
  const value = isHex
    ? h("pre", { className: "value hex", tabIndex: 0 }, start)
    : h("pre", { className: "value" }, ...highlight(start));
  if (text === "") value.append(h("span", { className: "muted" }, "(empty)"));
  if (formatted.length <= SHOWN_CHARACTERS) return value;
  const label = `Show all ${text.length.toLocaleString("en")} characters`;
  const button = h("button", { onclick: () => value.replaceChildren(text) }, label);
  value.append("…\n", button);
  return value;
}
