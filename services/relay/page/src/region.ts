// One region's panel, with its own client and timeline.
import { button, h, setText, syncRows } from "./dom.js";
import { Client, type Message, type Timeline } from "tigerchat";

const LIKE = "👍";

interface Options {
  name: string;
  title: string;
  user: string;
  url: string;
  room: string;
}

const face = (region: string) => h("span", { class: "face", "data-initials": region.toUpperCase(), "aria-hidden": "true" });

export class Region {
  readonly element: HTMLElement;
  readonly timeline: Timeline;
  readonly #options: Options;
  readonly #chat: Client;
  readonly #log = h("div", { role: "log" });
  readonly #lag = h("span", { class: "lag" }, "Connecting…");
  readonly #failure = h("p", { class: "failure", role: "alert" });

  constructor(options: Options) {
    const { name, title, user, url, room } = (this.#options = options);
    this.#chat = new Client({ url, token: `demo:${user}` });
    this.timeline = this.#chat.timeline(room, { pageSize: 200, limit: 200 });
    const prompt = `Write as ${user} in ${title}`;
    const input = h("input", { "aria-label": prompt, placeholder: prompt, maxlength: "2000", autocomplete: "off" });
    const form = h("form", {}, input, h("button", { class: "pill primary" }, "Send"));
    form.onsubmit = (event) => {
      event.preventDefault();
      if (input.value.trim()) this.#attempt(this.timeline.send({ text: input.value }));
      input.value = "";
    };
    this.element = h(
      "section",
      { "data-region": name, "aria-label": title },
      h("header", {}, face(name), h("div", { class: "label" }, h("h2", {}, title), h("small", {}, new URL(url).host)), this.#lag),
      h("div", { class: "scroller", tabindex: "0" }, this.#log),
      this.#failure,
      form,
    );
  }

  /** What is the same in all copies once they have merged. */
  get content(): string {
    return JSON.stringify(this.timeline.current.messages.map((it) => [it.origin?.id, it.text, it.reactions.map(({ count }) => count)]));
  }

  async showLag(): Promise<void> {
    const { lag = 0, lag_ms = 0 } = (await this.#chat.roomInfo(this.#options.room)).peers?.[0] ?? {};
    this.#lag.classList.toggle("behind", lag > 0);
    setText(this.#lag, lag > 0 ? `Lag: ${lag} ${lag === 1 ? "entry" : "entries"}, ${Math.floor(lag_ms / 1000)} s` : "No lag");
  }

  /** While the link is cut, it marks the messages that `peer` lacks. */
  render(peer: Region, isCut: boolean): void {
    const there = new Set(peer.timeline.current.messages.map(({ origin }) => origin?.id));
    const { messages, error } = this.timeline.current;
    const rows = messages.map((message) => {
      const isAlone = isCut && !there.has(message.origin?.id);
      return { key: message.id, state: [message, isAlone], build: () => this.#row(message, isAlone) };
    });
    syncRows(this.#log, rows);
    if (error) setText(this.#failure, error.message);
  }

  #row(message: Message, isAlone: boolean): HTMLElement {
    const { author, seq, text, erased, error, origin } = message;
    const from = origin?.region ?? this.#options.name;
    return h(
      "article",
      { class: from === this.#options.name ? "message" : "message imported", "data-region": from },
      face(from),
      h(
        "div",
        {},
        h("b", {}, author),
        h("small", {}, seq ? `#${seq}` : (error?.message ?? "sending…")),
        isAlone && h("small", { class: "alone" }, "only here"),
        h("p", { class: erased ? "text erased" : "text", dir: "auto" }, erased ? "Erased" : text),
      ),
      ...this.#tools(message),
    );
  }

  #tools({ author, seq, erased, reactions }: Message): HTMLElement[] {
    if (!seq || erased) return [];
    const { room, user } = this.#options;
    const { count = 0, own = false } = reactions.find(({ emoji }) => emoji === LIKE) ?? {};
    const toggle = () => this.#attempt(this.#chat[own ? "unreact" : "react"](room, seq, LIKE));
    const like = button({ class: "pill", "data-action": "like", "aria-pressed": String(own) }, toggle, count ? `Like ${count}` : "Like");
    const erase = button({ class: "pill", "data-action": "erase" }, () => this.#attempt(this.#chat.erase(room, seq)), "Erase");
    return author === user ? [erase, like] : [like];
  }

  #attempt(write: Promise<unknown>): void {
    setText(this.#failure, "");
    write.catch((error: Error) => setText(this.#failure, error.message));
  }
}
