// The name of a key or a folder, with buttons that copy it and its link.

import { copyButton } from "../copy.js";
import { h } from "../dom.js";
import { localServer } from "../settings.js";
import { reveal } from "./names.js";

export const drawTitle = (text) =>
  h(
    "div",
    { className: "title" },
    h("h2", {}, reveal(text)),
    copyButton("Copy name", () => text),
    // The URL includes the current search. That of `pyetcdctl ui` is a secret, which must not be passed on.
    localServer ? "" : copyButton("Copy link", () => location.href, "link"),
  );
