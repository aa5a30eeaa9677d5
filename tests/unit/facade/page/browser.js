// The globals of a browser that the page's modules use, without a DOM. Node.js loads this before each test file.
import { CLOCK_GLOBALS } from "./clock.js";

function storage() {
  const stored = new Map();
  return {
    getItem: (key) => stored.get(key) ?? null,
    setItem: (key, value) => stored.set(key, String(value)),
    removeItem: (key) => stored.delete(key),
  };
}

const GLOBALS = {
  location: new URL("http://localhost:5000/"),
  innerWidth: 1600,
  localStorage: storage(),
  sessionStorage: storage(),
  navigator: {},
  document: undefined, // Preact compares its container with it.
  requestAnimationFrame: () => 1,
  fetch: (url) => Promise.reject(new Error(`The test did not expect a request for ${url}`)),
  matchMedia: () => ({ matches: false }),
  // The real one would keep the process alive.
  BroadcastChannel: class {
    postMessage() {}
  },
  ...CLOCK_GLOBALS,
};
for (const [name, value] of Object.entries(GLOBALS)) {
  Object.defineProperty(globalThis, name, { value, writable: true, configurable: true });
}

// Node.js 18, which Debian 12 has, lacks these methods.
Array.prototype.toSorted ??= function (compare) {
  return [...this].sort(compare);
};
Array.prototype.toSpliced ??= function (start, count) {
  return [...this.slice(0, start), ...this.slice(start + count)];
};
