// The order of the rows in the Errors view.

const SCREEN_ROWS = 10; // A service with more rows than these would push the others out of sight.

/** The orders that a user can choose, by their names in the URL. `sort` is the parameter of GET /v1/patterns. */
export const ORDERS = new Map([
  ["", { label: "Back and new first", sort: "new" }],
  ["last", { label: "By last seen", sort: "last" }],
  ["first", { label: "By first seen", sort: "new" }],
  ["count", { label: "By count", sort: "occurrences" }],
  ["users", { label: "By users", sort: "users" }],
]);

/** Put the server's rows into one of ORDERS. `isFull` says that the server has left kinds out. */
export function sorted(kinds, order, isFull) {
  if (order === "first") return kinds.toSorted((a, b) => b.first_ever.localeCompare(a.first_ever));
  return order ? kinds : inOrder(kinds, isFull);
}

/**
 * Order kinds into three sections: those that are back, new ones and known ones. Each section goes by count, so that
 * later one-off errors do not bury an outage. If one service would fill the screen, the services take turns in that
 * section. If the server has left kinds out (`isFull`), each service's rows beyond SCREEN_ROWS go after all sections.
 */
export function inOrder(kinds, isFull) {
  const rowsSoFar = [new Map(), new Map(), new Map()]; // by service, for each section
  const rows = [...kinds]
    .sort((a, b) => b.back - a.back || b.isNew - a.isNew || b.occurrences - a.occurrences)
    .map((kind) => {
      const section = [kind.back, kind.isNew, true].findIndex(Boolean);
      const counts = rowsSoFar[section];
      const sender = JSON.stringify([...kind.services].sort());
      const turn = counts.get(sender) ?? 0;
      counts.set(sender, turn + 1);
      return { kind, section, turn, isSurplus: isFull && turn >= SCREEN_ROWS };
    });
  const crowded = new Set(rows.filter(({ turn }) => turn >= SCREEN_ROWS).map(({ section }) => section));
  return rows
    .sort(
      (a, b) => a.isSurplus - b.isSurplus || a.section - b.section || (crowded.has(a.section) ? a.turn - b.turn : 0),
    )
    .map(({ kind }) => kind);
}
