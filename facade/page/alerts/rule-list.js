// Keeps the list of rules up to date, and tells which of them fire for a group that nobody has muted.
import { useEffect, useState } from "preact/hooks";
import { NO_SEARCHES, usePolled } from "../log/refresh.js";
import { jsonOf } from "../requests.js";

/**
 * Poll the rules, and return what `usePolled` does. Each rule gains `unmuted`, the number of its firing groups without
 * the muted ones. The list names no firing groups, so a rule that fires and has muted groups is also read by itself.
 */
export function useRules(pauseMs) {
  const [answer, error, refresh] = usePolled("v1/alerts", pauseMs, NO_SEARCHES);
  const [unmutedByName, setUnmutedByName] = useState(new Map());
  useEffect(() => {
    const partlyMuted = (answer?.alerts ?? []).filter((rule) => rule.state === "firing" && rule.muted_groups.length);
    let isWanted = true;
    // If a rule cannot be read, all its groups count.
    Promise.all(partlyMuted.map(countUnmuted))
      .catch(() => [])
      .then((counts) => isWanted && setUnmutedByName(new Map(counts)));
    return () => {
      isWanted = false;
    };
  }, [answer]);
  const alerts = answer?.alerts.map((rule) => ({ ...rule, unmuted: unmutedByName.get(rule.name) ?? rule.firing }));
  return [answer && { ...answer, alerts }, error, refresh];
}

/** True if a rule of `useRules` fires, and not only for muted groups. */
export const isFiring = ({ state, unmuted }) => state === "firing" && unmuted > 0;

/** The firing groups that no mute covers. A mute from before the rule got further `by` fields covers several. */
export function unmutedGroups({ groups, muted_groups: mutes }) {
  const covers = (mute, group) => Object.entries(mute.group).every(([name, value]) => group[name] === value);
  return groups.filter(({ group }) => !mutes.some((mute) => covers(mute, group)));
}

async function countUnmuted({ name }) {
  const rule = await jsonOf(`v1/alerts/${name}`, { headers: NO_SEARCHES, cache: "no-store" });
  const muted = rule.groups.length - unmutedGroups(rule).length;
  return [name, rule.firing - muted];
}
