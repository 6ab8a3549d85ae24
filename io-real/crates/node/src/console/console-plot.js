// Elements, number formats and line plots. Text only ever becomes text nodes.

/** @typedef {(value: number) => string} Format */
/** @typedef {import("./console-metrics.js").Interval} Interval */

const SHOWN_MS = 120_000;

/** @param {string} tag @param {string} className @param {(Node | string)[]} children */
export function element(tag, className, ...children) {
  const made = Object.assign(document.createElement(tag), { className });
  made.append(...children);
  return made;
}

/** @param {string} tag @param {Record<string, string | number>} attributes @param {(Node | string)[]} children */
function shape(tag, attributes, ...children) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, String(value));
  made.append(...children);
  return made;
}

/** @param {[number, string][]} units From the largest. @returns {Format} */
function scaled(units) {
  return (value) => {
    if (Number.isNaN(value)) return "–";
    const [size, unit] = units.find(([size]) => value >= size) ?? units.at(-1) ?? [1, ""];
    return `${(value / size).toLocaleString("en", { maximumSignificantDigits: 3 })}${unit}`;
  };
}

/** @type {Format} */
export const count = (value) => (Number.isNaN(value) ? "–" : value.toLocaleString("en"));
export const perSecond = scaled([[1e6, "M/s"], [1e3, "k/s"], [1, "/s"]]);
export const bytes = scaled([[2 ** 40, " TiB"], [2 ** 30, " GiB"], [2 ** 20, " MiB"], [2 ** 10, " KiB"], [1, " B"]]);
export const duration = scaled([[86_400, " d"], [3600, " h"], [60, " min"], [1, " s"], [1e-3, " ms"]]);

export class Plot {
  /** @type {{ at: number, values: number[] }[]} */
  #points = [];
  figure = element("figure", "");

  /**
   * @param {string} title @param {Format} format @param {string} whenEmpty
   * @param {Record<string, (interval: Interval) => number>} lines
   */
  constructor(title, format, whenEmpty, lines) {
    this.title = title;
    this.format = format;
    this.whenEmpty = whenEmpty;
    this.lines = lines;
  }

  /** @param {Interval | undefined} interval Without one, the lines get a gap. */
  add(interval) {
    const now = performance.now();
    const values = Object.values(this.lines).map((line) => (interval ? line(interval) : NaN));
    this.#points = [...this.#points.filter(({ at }) => now - at <= SHOWN_MS), { at: now, values }];
    const legend = Object.keys(this.lines).map((name, line) =>
      element("span", `line-${line}`, `${name} ${this.format(values[line] ?? NaN)}`),
    );
    this.figure.replaceChildren(element("figcaption", "", element("h2", "", this.title), ...legend), this.#draw(now));
  }

  /** @param {number} now */
  #draw(now) {
    const known = this.#points.flatMap(({ values }) => values).filter(Number.isFinite);
    const most = Math.max(0, ...known) || 1;
    const power = 10 ** Math.floor(Math.log10(most));
    const top = power * ([1, 2, 4, 6].find((step) => step * power >= most) ?? 10);
    const paths = Object.keys(this.lines).map((_, line) => {
      const steps = this.#points.map(({ at, values }, index) => {
        const value = values[line] ?? NaN;
        const place = `${100 - (100 * (now - at)) / SHOWN_MS} ${100 - (100 * value) / top}`;
        if (Number.isNaN(value)) return "";
        return Number.isFinite(this.#points[index - 1]?.values[line]) ? `L${place}` : `M${place}h0`;
      });
      return shape("path", { class: `line-${line}`, d: steps.join("") });
    });
    const area = { y: 17, height: 116, viewBox: "0 -1 100.3 102", preserveAspectRatio: "none" };
    const scale = [top, top / 2].map((value, row) => shape("text", { y: 14 + 57 * row }, this.format(value)));
    const note = shape("text", { x: "50%", y: 52, "text-anchor": "middle" }, this.whenEmpty);
    return shape(
      "svg",
      { role: "img", "aria-label": `${this.title}, over the last two minutes` },
      ...[18, 75, 132].map((y) => shape("line", { x2: "100%", y1: y, y2: y })),
      shape("svg", area, ...paths),
      ...(known.length ? scale : [note]),
      shape("text", { y: 147 }, "2 min ago"),
      shape("text", { x: "100%", y: 147, "text-anchor": "end" }, "now"),
    );
  }
}
