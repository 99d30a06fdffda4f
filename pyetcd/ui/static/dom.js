// DOM helpers. Data is always inserted as text; nothing uses innerHTML.

const SVG = "http://www.w3.org/2000/svg";

// h("button", {className: "primary", onclick: save, disabled: true}, "Save")
// Names with a dash, and `role`, are attributes; all others are properties of the element.
export function h(tag, properties = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(properties)) {
    if (name.includes("-") || name === "role") element.setAttribute(name, value);
    else element[name] = value;
  }
  element.append(...children);
  return element;
}

// svg("circle", {cx: 10, cy: 10, r: 5}): all properties are attributes.
export function svg(tag, attributes = {}, ...children) {
  const element = document.createElementNS(SVG, tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

// Replaces the children of an element. The focused element keeps the focus, or passes it to a new element with
// the same label.
export function replace(root, ...children) {
  const isSame = (child, index) => child === root.childNodes[index];
  if (children.length === root.childNodes.length && children.every(isSame)) return;
  const focused = root.contains(document.activeElement) ? document.activeElement : null;
  root.replaceChildren(...children);
  if (!focused) return;
  const label = (element) => element.getAttribute("aria-label") ?? element.textContent;
  const candidates = [focused, ...root.querySelectorAll(focused.localName)];
  candidates.find((candidate) => candidate.isConnected && label(candidate) === label(focused))?.focus();
}

// Sets an element's text only if it has changed, so that screen readers don't announce it repeatedly.
export function write(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

// Briefly highlights an element whose content has changed.
export function flash(element) {
  if (matchMedia("(prefers-reduced-motion: reduce)").matches) return;
  element.animate({ backgroundColor: ["var(--flash)", "transparent"] }, 1500);
}

// A section with a heading, a button and a list. `empty` is shown if the list has no items.
export function card(title, button, items, empty = "") {
  return h(
    "section",
    { className: "card" },
    h("header", {}, h("h2", {}, title), button),
    items.length ? h("ul", { className: "items" }, ...items) : h("p", { className: "muted" }, empty),
  );
}

// Lets the user save a Blob as a file.
export function saveFile(blob, name) {
  const url = URL.createObjectURL(blob);
  h("a", { href: url, download: name }).click();
  URL.revokeObjectURL(url);
}
