// Returns a time such as "45 s", "2 min 5 s" or "3 h 20 min".
export function duration(seconds) {
  const whole = Math.max(0, Math.round(seconds));
  for (const [size, unit, smaller, smallerUnit] of UNITS) {
    if (whole >= size) {
      const rest = Math.floor((whole % size) / smaller);
      return `${Math.floor(whole / size)} ${unit}${rest ? ` ${rest} ${smallerUnit}` : ""}`;
    }
  }
  return `${whole} s`;
}

// Returns a time such as "2.5 ms", "45 ms" or "1.3 s".
export function preciseDuration(milliseconds) {
  if (milliseconds < 10) return `${milliseconds.toFixed(1)} ms`;
  return milliseconds < 1000 ? `${Math.round(milliseconds)} ms` : `${(milliseconds / 1000).toFixed(1)} s`;
}

// Formats a Unix time in local time, followed by the user: "2 May, 14:30:05, ann", or "2 May 2025, 14:30:05, ann"
// for another year. Either part may be missing.
export function moment(time, user) {
  const date = new Date(Number(time ?? 0) * 1000);
  const year = date.getFullYear() === new Date().getFullYear() ? undefined : "numeric";
  const parts = { day: "numeric", month: "short", year, hour: "2-digit", minute: "2-digit", second: "2-digit" };
  return [Number(time) && date.toLocaleString("en-GB", parts), user].filter(Boolean).join(", ");
}

const UNITS = [
  [86400, "d", 3600, "h"],
  [3600, "h", 60, "min"],
  [60, "min", 1, "s"],
];
