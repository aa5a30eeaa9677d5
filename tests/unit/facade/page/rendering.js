// Expands components to plain objects. Hooks have their initial state: no effect runs, and nothing is rendered again.
import { h, options, render } from "preact";

options.debounceRendering = () => {};

/** The result of a function that may call hooks. */
export function withHooks(compute) {
  const finished = new Error("Leaves the render before its effects, which need a DOM.");
  let result;
  function Host() {
    result = compute();
    throw finished;
  }
  try {
    render(h(Host), {});
  } catch (error) {
    if (error !== finished) throw error;
  }
  return result;
}

/** What a component shows, as an element with `tag`, `props` and `children`. Texts are strings. */
export function shown(component, props) {
  return { tag: "", props: {}, children: withHooks(() => expanded(h(component, props))) };
}

/** The text of an element, with single spaces. */
export function textOf(element) {
  const raw = (node) => (typeof node === "string" ? node : node.children.map(raw).join(""));
  return raw(element).replace(/ +/g, " ").trim();
}

/** The elements with a tag such as "li", or a class such as ".value", in the order of the document. */
export function select(element, selector) {
  const isSelected = ({ tag, props }) =>
    selector.startsWith(".") ? (props.class ?? "").split(" ").includes(selector.slice(1)) : tag === selector;
  return element.children
    .filter((child) => typeof child !== "string")
    .flatMap((child) => [...(isSelected(child) ? [child] : []), ...select(child, selector)]);
}

export const textsOf = (element, selector) => select(element, selector).map(textOf);

/** Call the handler of the first button with a text, and return its result. */
export function click(element, text, event = {}) {
  const button = select(element, "button").find((candidate) => textOf(candidate) === text);
  if (!button) throw new Error(`There is no button "${text}" among ${JSON.stringify(textsOf(element, "button"))}`);
  return button.props.onClick(event);
}

function expanded(node) {
  if (node === null || node === undefined || typeof node === "boolean") return [];
  if (Array.isArray(node)) return node.flatMap(expanded);
  if (typeof node !== "object") return [String(node)];
  const { type, props } = node;
  if (typeof type === "string") return [{ tag: type, props, children: expanded(props.children) }];
  return expanded(type.prototype?.render ? new type(props).render(props) : type(props));
}
