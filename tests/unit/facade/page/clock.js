// Virtual time. The page's clock stands still, and its timers fire only in `passTime`.
export const NOON = Date.parse("2026-12-22T12:00:00Z"); // 14:00 in the time zone of the tests

let now = NOON;
const timers = new Set();

export const CLOCK_GLOBALS = {
  Date: class extends Date {
    constructor(...parts) {
      super(...(parts.length ? parts : [now]));
    }

    static now() {
      return now;
    }
  },
  performance: { now: () => now },
  setTimeout(callback, delayMs = 0) {
    const timer = { callback, due: now + delayMs };
    timers.add(timer);
    return timer;
  },
  clearTimeout: (timer) => timers.delete(timer),
};

/** Go back to NOON, and drop all timers. */
export function resetClock() {
  now = NOON;
  timers.clear();
}

/** Run all promises that can settle, and the timers that are due within some milliseconds. */
export async function passTime(milliseconds = 0) {
  const end = now + milliseconds;
  for (;;) {
    await new Promise(setImmediate);
    const [next] = [...timers].filter(({ due }) => due <= end).sort((a, b) => a.due - b.due);
    if (!next) break;
    timers.delete(next);
    now = next.due;
    next.callback();
  }
  now = end;
}
