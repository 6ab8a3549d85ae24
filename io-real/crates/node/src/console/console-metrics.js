// One scrape of the Prometheus text format, and the rates and quantiles between two.

/** @typedef {Record<string, string>} Labels */
/** @typedef {{ labels: Labels, value: number }} Sample */

export class Scrape {
  /** @type {Map<string, Sample[]>} */
  #families = new Map();

  /** @param {string} text */
  constructor(text) {
    for (const [, name = "", list = "", value] of text.matchAll(/^tigerchat_(\w+)(?:\{(.*)\})? (\S+)$/gm)) {
      /** @type {Labels} */
      const labels = {};
      for (const [, key = "", quoted = ""] of list.matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g)) {
        labels[key] = quoted.replace(/\\(.)/g, (_, /** @type {string} */ it) => (it === "n" ? "\n" : it));
      }
      this.#families.set(name, [...this.all(name), { labels, value: Number(value) }]);
    }
  }

  /** @param {string} name @param {Labels} [wanted] @returns {Sample[]} */
  all(name, wanted = {}) {
    const samples = this.#families.get(name) ?? [];
    return samples.filter(({ labels }) => Object.entries(wanted).every(([key, value]) => labels[key] === value));
  }

  /** The sum of the matching samples, or NaN if there are none. @param {string} name @param {Labels} [wanted] */
  sum(name, wanted) {
    const samples = this.all(name, wanted);
    return samples.length ? samples.reduce((sum, { value }) => sum + value, 0) : NaN;
  }
}

/** What happened between two scrapes. Its figures are NaN if they come from different processes. */
export class Interval {
  /** @param {Scrape} before @param {Scrape} after */
  constructor(before, after) {
    this.before = before;
    this.after = after;
    const seconds = after.sum("uptime_seconds") - before.sum("uptime_seconds");
    const isSame = Object.is(before.sum("replica_id"), after.sum("replica_id"));
    this.seconds = isSame && seconds > 0 ? seconds : NaN;
  }

  /** @param {string} name @param {Labels} [wanted] */
  rate(name, wanted) {
    const growth = this.after.sum(name, wanted) - this.before.sum(name, wanted);
    return growth >= 0 ? growth / this.seconds : NaN;
  }

  /** Interpolates within a bucket, as Prometheus does. @param {number} share @param {string} name @param {Labels} [wanted] */
  quantile(share, name, wanted = {}) {
    const rank = share * this.rate(`${name}_count`, wanted);
    if (!(rank > 0)) return NaN;
    let [low, below] = [0, 0];
    for (const le of new Set(this.after.all(`${name}_bucket`, wanted).map(({ labels }) => labels.le ?? ""))) {
      if (le === "+Inf") break;
      const count = this.rate(`${name}_bucket`, { ...wanted, le });
      if (count >= rank) return low + ((Number(le) - low) * (rank - below)) / (count - below);
      [low, below] = [Number(le), count];
    }
    return low;
  }
}
