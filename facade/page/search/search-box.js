// The search box with its suggestions, the summary of the query syntax, and syntax errors.
import { useEffect, useLayoutEffect, useMemo, useState } from "preact/hooks";
import { jsonOf } from "../requests.js";
import { Completer } from "./completion.js";
import { html } from "../elements.js";
import { noteQuery } from "./recent-queries.js";

const TYPING_MS = 120; // pause after which suggestions are requested
const SYNTAX = [
  ["disk full", "both words, in the text or in a field"],
  ["4711", "that number; *4711* also finds it inside longer ones"],
  ['"disk full"', "this phrase"],
  ["-cron", "without this word; also NOT cron"],
  ["(a OR b) c", "alternatives and groups"],
  ['host="web 1"', "the whole value of a field; != excludes it"],
  ["host=web-*", "a wildcard; host=* if the field exists"],
  ["status>=500", "numbers; also >, < and <="],
  ["path~^/api", "a regular expression; msg~ for the text"],
  ["level>=warn", "trace, debug, info, warn, error or fatal"],
  ["@error(type) = KeyError", "the root cause of a stack trace; also frame"],
  ["@record(release) = 1.4.0", "from the usual fields; also environment, status, user and trace"],
  ["timeo*", "a wildcard in a word"],
  ["host=(a, b)", "one of these values"],
  ["timeout | stats count() by host", "a | before its name begins a stage"],
];

const SECTIONS = {
  row_stages: "Stages for messages and tables",
  table_stages: "Stages that make a table",
  aggregates: "Functions of stats",
  scalars: "Functions of values",
};

let language = null; // the response of /v1/language, once it has been read

/** The suggestions for the text before the caret; none while they are being requested, or if it is null. */
function useSuggestions(view, topics, before) {
  const completer = useMemo(() => new Completer(view, topics), [view, topics]);
  const [answer, setAnswer] = useState({});
  useEffect(() => {
    if (before === null) return undefined;
    const stopped = new AbortController();
    const request = () =>
      completer.suggest(before, stopped.signal).then(
        (suggestions) => !stopped.signal.aborted && setAnswer({ before, suggestions }),
        () => {}, // the search itself reports what is wrong
      );
    const timer = setTimeout(request, TYPING_MS);
    return () => {
      clearTimeout(timer);
      stopped.abort();
    };
  }, [completer, before]);
  return answer.before === before ? answer.suggestions : [];
}

/** `input` is a reference to the input element, and `position` that of a syntax error. */
export function SearchBox({ view, topics, position, input, onSearch, onHelp }) {
  const [before, setBefore] = useState(null);
  const [chosen, setChosen] = useState(-1);
  const [content, setContent] = useState(view.search);
  const suggestions = useSuggestions(view, topics, before);
  function suggestFor(text) {
    setContent(input.current.value.trim());
    setBefore(text);
    setChosen(-1);
  }
  const close = () => suggestFor(null);
  const offerRecent = () => suggestFor(input.current.value ? null : "");
  useLayoutEffect(() => {
    if (view.search) noteQuery(view.search, position === undefined);
  }, [view.search, position]);
  useLayoutEffect(() => {
    input.current.value = view.search;
    close();
  }, [view]); // Not only `view.search`: Back must drop a typed text even if the search stays the same.
  useLayoutEffect(() => {
    document.getElementById(`suggestion-${chosen}`)?.scrollIntoView({ block: "nearest" });
  }, [chosen]);
  function edited() {
    const { value, selectionEnd } = input.current;
    suggestFor(!selectionEnd || /^[^\s)]/.test(value.slice(selectionEnd)) ? null : value.slice(0, selectionEnd));
    if (!value && view.search) onSearch("");
  }
  function run(query) {
    input.current.value = query;
    close();
    onSearch(query);
  }
  function accept({ text, typed, isRecent }) {
    if (isRecent) return run(text);
    input.current.setRangeText(text, before.length - typed.length, before.length, "end");
    return edited();
  }
  function press(event) {
    const { key } = event;
    const count = suggestions.length;
    if (event.isComposing) return;
    if (["ArrowLeft", "ArrowRight", "Home", "End"].includes(key)) close();
    if (key === "Escape" && !count) input.current.blur();
    else if (key === "ArrowDown" && !count) offerRecent();
    else if (!count) return;
    else if (key === "Escape") close();
    else if (key === "ArrowDown") setChosen((chosen + 1) % count);
    else if (key === "ArrowUp") setChosen((chosen > 0 ? chosen : count) - 1);
    else if (
      (key === "Tab" && !event.shiftKey && !suggestions[Math.max(chosen, 0)].isRecent) ||
      (key === "Enter" && chosen >= 0)
    )
      accept(suggestions[Math.max(chosen, 0)]);
    else return;
    event.preventDefault();
  }
  function submit(event) {
    event.preventDefault();
    run(input.current.value.trim());
  }
  return html`<form role="search" onSubmit=${submit}>
    <input ref=${input} type="search" aria-label="Search" placeholder="e.g. timeout level>=warn" aria-keyshortcuts="/"
      aria-invalid=${position !== undefined} aria-autocomplete="list" aria-controls="suggestions" aria-activedescendant=${chosen < 0 ? undefined : `suggestion-${chosen}`}
      autocomplete="off" autocapitalize="off" spellcheck=${false} onInput=${edited} onKeyDown=${press} onClick=${offerRecent} onBlur=${close} />
    ${content !== view.search.trim() && html`<small class="unsearched">Not searched yet</small>`}
    <button type="button" aria-label="Query syntax" title="Query syntax" onClick=${onHelp}>?</button>
    <button class="primary">Search</button>
    <ul id="suggestions" role="listbox" aria-label="Suggestions" hidden=${!suggestions.length} onMouseDown=${(event) => event.preventDefault()}>
      ${suggestions.map(
        (
          suggestion,
          at,
        ) => html`<li key=${at} class=${suggestion.isRecent ? "recent" : ""} id="suggestion-${at}" role="option" aria-selected=${at === chosen} onClick=${() => accept(suggestion)}>
        <bdi>${suggestion.text}</bdi>${suggestion.summary && html`<small>${plain(suggestion.summary)}</small>`}
      </li>`,
      )}
    </ul>
  </form>`;
}

/** The server's summaries mark code as Markdown does. */
const plain = (summary) => summary.replaceAll("`", "");

function Definitions({ pairs }) {
  return html`<dl class="syntax">${pairs.map(([example, meaning]) => html`<div key=${example}><dt><code>${example}</code></dt><dd>${meaning}</dd></div>`)}</dl>`;
}

/** The syntax of filters, and the stages and functions that the server knows. */
export function Syntax() {
  const [known, setKnown] = useState(language);
  useEffect(() => {
    if (known) return;
    jsonOf("v1/language").then(
      (answer) => {
        language = answer;
        setKnown(answer);
      },
      () => {}, // the syntax of filters is still of use
    );
  }, []);
  const section = ([name, title]) =>
    html`<h3>${title}</h3><${Definitions} pairs=${known[name].map(({ usage, summary }) => [usage, plain(summary)])} />`;
  return html`<${Definitions} pairs=${SYNTAX} />${known && Object.entries(SECTIONS).map(section)}`;
}

/** The server's message, and the query with a mark at `position`, which counts code points. */
export function QueryError({ search, message, position }) {
  const characters = [...search];
  return html`<section class="empty problem" tabindex="0">
    <p class="wrong" role="alert">${message}</p>
    <pre>${characters.slice(0, position).join("")}<mark>${characters[position] ?? " "}</mark>${characters.slice(position + 1).join("")}</pre>
    <${Syntax} />
  </section>`;
}
