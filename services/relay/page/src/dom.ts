// Building and updating elements. Strings only ever become text nodes.

export type Child = Node | string | false | undefined;

export function byId<T extends HTMLElement = HTMLElement>(id: string): T {
  return document.getElementById(id) as T;
}

export function h<Tag extends keyof HTMLElementTagNameMap>(
  tag: Tag,
  attributes: Record<string, string | boolean | undefined> = {},
  ...children: Child[]
): HTMLElementTagNameMap[Tag] {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== undefined && value !== false) element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.filter((child) => child !== undefined && child !== false));
  return element;
}

export function button(attributes: Record<string, string | boolean | undefined>, onClick: (self: HTMLElement) => unknown, ...children: Child[]): HTMLButtonElement {
  const element = h("button", { type: "button", ...attributes }, ...children);
  element.onclick = () => void onClick(element);
  return element;
}

/** Leaves unchanged text alone, so that a live region does not repeat it. */
export function setText(element: HTMLElement, text: string): void {
  if (element.textContent !== text) element.textContent = text;
}

export interface Row {
  key: string;
  /** The row is built again when this changes, compared as JSON. */
  state?: unknown;
  build(): HTMLElement;
}

const built = new WeakMap<Element, { key: string; state: string | undefined }>();

/** Makes `rows` the children of `parent`. Unchanged rows keep their elements, and a changed one keeps the focus. */
export function syncRows(parent: HTMLElement, rows: Row[]): void {
  const focused = parent.contains(document.activeElement) ? (document.activeElement as HTMLElement) : undefined;
  const old = new Map([...parent.children].map((child) => [built.get(child)?.key, child as HTMLElement]));
  let successor: HTMLElement | undefined;
  const elements = rows.map((row) => {
    const [before, state] = [old.get(row.key), JSON.stringify(row.state)];
    const element = before && built.get(before)?.state === state ? before : row.build();
    built.set(element, { key: row.key, state });
    if (focused && before?.contains(focused)) successor = element;
    return element;
  });
  const kept = new Set(elements);
  for (const element of old.values()) if (!kept.has(element)) element.remove();
  let next = parent.firstElementChild;
  for (const element of elements) {
    if (element === next) next = next.nextElementSibling;
    else parent.insertBefore(element, next);
  }
  if (focused && document.activeElement !== focused) {
    const same = [...(successor?.querySelectorAll<HTMLElement>("[data-action]") ?? [])].find(({ dataset }) => dataset.action === focused.dataset.action);
    (same ?? successor ?? parent).focus({ preventScroll: true });
  }
}
