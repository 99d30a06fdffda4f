// Draws moving dots on a canvas, because moving elements would need ten times as much CPU.

import { h } from "../dom.js";

const COLOURS = {
  write: "--accent",
  heartbeat: "--muted",
  answer: "--faint",
  ask: "--warning",
  yes: "--good",
  no: "--bad",
};

export class Dots {
  element = h("canvas", { "aria-hidden": "true" });
  #width;
  #dots = [];
  #isDrawing = false;

  // `width` is the width of the picture in its own coordinate system, which all positions use.
  constructor(width) {
    this.#width = width;
  }

  // Moves a dot from `a` to `b`, which are {x, y}. A lost one vanishes halfway.
  add(a, b, { kind, size, milliseconds, isLost = false }) {
    if (document.hidden) return;
    const colour = getComputedStyle(this.element).getPropertyValue(COLOURS[kind]);
    this.#dots.push({ a, b, colour, size, milliseconds, isLost, begin: performance.now() });
    if (!this.#isDrawing) requestAnimationFrame(this.#draw);
    this.#isDrawing = true;
  }

  clear() {
    this.#dots = [];
  }

  #draw = (now) => {
    const { element } = this;
    const [width, height] = [element.clientWidth, element.clientHeight].map((pixels) => pixels * devicePixelRatio);
    if (element.width !== Math.round(width)) [element.width, element.height] = [width, height];
    const context = element.getContext("2d");
    const scale = width / this.#width;
    context.setTransform(scale, 0, 0, scale, 0, 0);
    context.clearRect(0, 0, this.#width, height / scale);
    this.#dots = this.#dots.filter(({ begin, milliseconds }) => now - begin < milliseconds);
    for (const { a, b, colour, size, milliseconds, isLost, begin } of this.#dots) {
      const time = Math.max(0, now - begin) / milliseconds;
      const part = time * time * (3 - 2 * time) * (isLost ? 0.5 : 1);
      context.globalAlpha = isLost ? 1 - time ** 3 : 1;
      context.fillStyle = colour;
      context.beginPath();
      context.arc(a.x + (b.x - a.x) * part, a.y + (b.y - a.y) * part, size, 0, 2 * Math.PI);
      context.fill();
    }
    this.#isDrawing = this.#dots.length > 0;
    if (this.#isDrawing) requestAnimationFrame(this.#draw);
  };
}
