// The queries that the user last ran in this browser.
import { session } from "../requests.js";

const RECENT_KEY = "threefold-recent"; // in the local storage
const USER_KEY = "threefold-recent-user"; // who ran them; a user who loses access never signs out
const REMEMBERED = 100;

const currentUser = () => (session.name ? `${session.via} ${session.name}` : "");

/** The newest comes first. */
export function recentQueries() {
  if ((localStorage.getItem(USER_KEY) ?? "") !== currentUser()) return [];
  return JSON.parse(localStorage.getItem(RECENT_KEY) ?? "[]");
}

/** Put a query first, or drop it if it is not valid. */
export function noteQuery(query, isValid) {
  const others = recentQueries().filter((other) => other !== query);
  localStorage.setItem(USER_KEY, currentUser());
  localStorage.setItem(RECENT_KEY, JSON.stringify((isValid ? [query, ...others] : others).slice(0, REMEMBERED)));
}

export function forgetQueries() {
  localStorage.removeItem(RECENT_KEY);
  localStorage.removeItem(USER_KEY);
}
