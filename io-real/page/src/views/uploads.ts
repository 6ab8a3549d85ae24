// The files of the next message: chosen, pasted or dropped, each with its progress.
import type { Attachment } from "tigerchat";
import type { App } from "../app.js";
import { button, h, syncRows } from "../dom.js";
import { icon } from "../icons.js";
import { report } from "./notices.js";

const FILES_MAX = 10;

interface Upload {
  /** The user, room and thread that it is for. */
  place: string;
  element: HTMLElement;
  attachment?: Attachment;
}

export class Uploads {
  readonly list = h("ul", { class: "uploads", "aria-label": "Files to send" });
  readonly chooser: HTMLElement;
  readonly #app: App;
  readonly #all = new Map<string, Upload>();
  #place?: string;
  #lastId = 0;

  /** `area` takes pasted and dropped files. */
  constructor(app: App, area: HTMLElement) {
    this.#app = app;
    const input = h("input", { type: "file", multiple: true });
    input.onchange = () => {
      this.#add(input.files);
      input.value = "";
    };
    this.chooser = button({ class: "icon-button attach", "aria-label": "Attach files", title: "Attach files" }, () => input.click(), icon("clip"));
    area.onpaste = (event) => this.#add(event.clipboardData?.files) && event.preventDefault();
    area.ondrop = (event) => this.#add(event.dataTransfer?.files) && event.preventDefault();
    area.ondragover = (event) => void (event.dataTransfer?.types.includes("Files") && event.preventDefault());
  }

  get isBusy(): boolean {
    return this.#shown().some(([, { attachment }]) => !attachment);
  }

  /** Without a place, it shows and takes no files. */
  show(place?: string): void {
    const { user, client } = this.#app.session;
    this.#place = place && `${user} ${place}`;
    this.chooser.hidden = !place || !client.features.includes("attachments");
    syncRows(this.list, this.#shown().map(([key, { element }]) => ({ key, build: () => element })));
  }

  /** Takes the finished uploads out of the list. `restore` puts them back. */
  take(): { attachments: Attachment[]; restore: () => void } {
    const taken = this.#shown();
    for (const [key] of taken) this.#all.delete(key);
    this.#app.changed();
    const restore = (): void => {
      for (const [key, upload] of taken) this.#all.set(key, upload);
      this.#app.changed();
    };
    return { attachments: taken.flatMap(([, { attachment }]) => attachment ?? []), restore };
  }

  #shown(): [string, Upload][] {
    return [...this.#all].filter(([, { place }]) => place === this.#place);
  }

  /** Returns true if there were files. A handler that returns false would cancel its event. */
  #add(files?: FileList | null): true | undefined {
    for (const file of files ?? []) {
      if (!this.#place) report("An edit cannot add files.");
      else if (this.#shown().length >= FILES_MAX) report(`A message has at most ${FILES_MAX} files.`);
      else void this.#start(file, this.#place);
    }
    return files?.length ? true : undefined;
  }

  async #start(file: File, place: string): Promise<void> {
    const [key, controller] = [String(++this.#lastId), new AbortController()];
    const remove = (): void => {
      controller.abort();
      this.#all.delete(key);
      this.#app.changed();
    };
    const bar = h("progress", { "aria-label": `Uploading ${file.name}` });
    const cancel = button({ class: "icon-button", "aria-label": `Remove ${file.name}` }, remove, icon("close"));
    const upload: Upload = { place, element: h("li", {}, h("bdi", { class: "label" }, file.name), bar, cancel) };
    this.#all.set(key, upload);
    this.#app.changed();
    try {
      const { signal } = controller;
      upload.attachment = await this.#app.session.conversation.upload(file, { signal, onProgress: ({ loaded, total }) => (bar.value = loaded / total || 0) });
      bar.replaceWith(icon("check"));
    } catch (error) {
      const { message, details } = error as Error & { details?: { limit?: string } };
      if (!controller.signal.aborted) report(`${file.name} was not uploaded: ${message}${details?.limit ? `. The limit is ${details.limit}` : ""}`);
      remove();
    }
  }
}
