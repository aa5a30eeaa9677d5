// What is shown, as the address bar has it, so that a link shows the same.
import { useEffect, useState } from "preact/hooks";
import { LEVELS } from "./levels.js";

export const RANGES = { "15m": ["Last 15 minutes", 9e5], "1h": ["Last hour", 36e5], "1d": ["Last day", 864e5], "7d": ["Last 7 days", 6048e5] };
const INCLUDED = { error: "fatal", debug: "trace" }; // by `level`, the parameter in links of earlier releases

/** search: the query; levels: those that are shown; range: a key of RANGES, or from and to in RFC 3339; id: of a linked message. */
function read() {
  const given = new URLSearchParams(location.search);
  const text = (name) => given.get(name) || "";
  const time = (name) => (Number.isNaN(Date.parse(text(name))) ? "" : new Date(text(name)).toISOString());
  const range = Object.hasOwn(RANGES, text("range")) ? text("range") : "";
  const levels = [...text("levels").split(","), ...text("level").split(",").flatMap((level) => [level, INCLUDED[level]])];
  return {
    search: text("q"),
    levels: LEVELS.filter((level) => levels.includes(level)),
    range,
    from: range ? new Date(Date.now() - RANGES[range][1]).toISOString() : time("from"),
    to: range ? "" : time("to"),
    id: text("id").toLowerCase(),
  };
}

/** The view, and a function that changes parts of it: `search`, `levels`, and either `range`, or `from` and `to`. */
export function useView() {
  const [view, setView] = useState(read);
  useEffect(() => {
    const back = () => setView(read());
    addEventListener("popstate", back);
    return () => removeEventListener("popstate", back);
  }, []);
  function go(changes) {
    const next = { ...view, id: "", ...(changes.from || changes.to || changes.range !== undefined ? { range: "", from: "", to: "" } : {}), ...changes };
    const bounds = next.range ? { range: next.range } : { from: next.from, to: next.to };
    const query = new URLSearchParams(Object.entries({ q: next.search, levels: next.levels.join(), ...bounds }).filter(([, value]) => value));
    history.pushState(null, "", query.size ? `?${query}` : location.pathname);
    setView(read());
  }
  return [view, go];
}
