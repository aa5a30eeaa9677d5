// The parts of a browser that the page's modules use while they are imported. Node.js loads this before each test file.
const stored = new Map();

const GLOBALS = {
  location: new URL("http://localhost:5000/"),
  innerWidth: 1600,
  localStorage: {
    getItem: (key) => stored.get(key) ?? null,
    setItem: (key, value) => stored.set(key, String(value)),
    removeItem: (key) => stored.delete(key),
  },
  matchMedia: () => ({ matches: false }),
  BroadcastChannel: class {}, // The real one would keep the process alive.
};
for (const [name, value] of Object.entries(GLOBALS)) {
  Object.defineProperty(globalThis, name, { value, writable: true, configurable: true });
}

// Node.js 18, which Debian 12 has, lacks this method.
Array.prototype.toSorted ??= function (compare) {
  return [...this].sort(compare);
};
