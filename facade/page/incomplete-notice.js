// Says above every screen that its data may be incomplete, as after an outage of all hosts.
const reasons = new Map(); // by the path of each request whose latest answer had one
let notice = null;

/** Show the notice until each request that had such an answer has been repeated with a complete one. */
export function noteCompleteness(url, answer) {
  const [path] = String(url).split("?");
  const reason = answer.headers.get("X-Incomplete");
  if (reason) reasons.set(path, reason);
  else if (answer.ok) reasons.delete(path);

  if (!reasons.size) {
    notice?.remove();
    notice = null;
  } else if (reason) {
    notice ??= Object.assign(document.createElement("p"), { className: "notice incomplete", role: "alert" });
    notice.textContent = `${reason[0].toUpperCase()}${reason.slice(1).replaceAll("`", "")}. Then reload this page.`;
    if (!notice.isConnected) document.getElementById("app").before(notice);
  }
}
