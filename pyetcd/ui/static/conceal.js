// The switch that hides all values, for shared screens. Whatever shows a value must be wrapped in `concealable`.

import { h } from "./dom.js";

// Unlike local storage, a cookie is shared by all ports, and `pyetcdctl ui` gets another port each time.
const COOKIE = "pyetcd-hide-values";
const REMEMBERED_SECONDS = 365 * 86400;

// Returns an element whose children are replaced by dots while the switch is on; see parts.css.
export const concealable = (tag, ...children) => h(tag, { className: "concealable" }, h(tag, {}, ...children));

export function connectSwitch(button) {
  const otherTabs = new BroadcastChannel(COOKIE);
  const isSaved = () => document.cookie.split("; ").includes(`${COOKIE}=1`);
  const set = (isOn) => {
    document.body.classList.toggle("concealed", isOn);
    button.setAttribute("aria-checked", isOn);
    document.cookie = `${COOKIE}=1; path=/; samesite=strict; max-age=${isOn ? REMEMBERED_SECONDS : 0}`;
  };
  button.onclick = () => {
    const isOn = !document.body.classList.contains("concealed");
    set(isOn);
    otherTabs.postMessage(isOn);
  };
  otherTabs.onmessage = ({ data }) => set(data);
  // The channel does not reach tabs with another port.
  document.addEventListener("visibilitychange", () => isSaved() && set(true));
  set(isSaved());
}
