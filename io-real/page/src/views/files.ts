// A message's files: pictures, which load when they come into view, and buttons that save the others.
//
// Invariant: a file reaches the page only as a checked blob of a type that no browser runs.
import type { Message } from "tigerchat";
import { type Attachment, attachmentsOf } from "tigerchat/attachments";
import type { App } from "../app.js";
import { button, type Child, h } from "../dom.js";
import { icon } from "../icons.js";
import { save, sizeText } from "./parts.js";

const PICTURE = /^image\/(png|jpeg|gif|webp|avif)$/;
/** A larger picture is offered like any other file. */
const PICTURE_BYTES_MAX = 10 << 20;

/** A message that is drawn again takes its pictures along. */
const pictures = new Map<string, { element: HTMLElement; removed: AbortController }>();

/** Frees the pictures that have left the page. It must follow the views that show messages. */
export function mountPictures(app: App): void {
  app.addView(() => {
    for (const [key, { element, removed }] of pictures) {
      if (element.isConnected) continue;
      pictures.delete(key);
      removed.abort();
    }
  });
}

export function fileList(app: App, { body, seq }: Message, inThread: boolean): Child {
  const { conversation } = app.session;
  const items = attachmentsOf(body).map((file, index) => {
    const load = (signal?: AbortSignal): Promise<Blob> => conversation.download(file, { seq, signal });
    const isPicture = PICTURE.test(file.type) && file.size <= PICTURE_BYTES_MAX;
    const attributes = { class: "file", "data-action": `save ${index}`, title: "Download" };
    return button(attributes, () => app.attempt(load().then((blob) => save(blob, file.name || "file"))),
      isPicture && picture(JSON.stringify([inThread, conversation.room, seq, index, file]), load),
      caption(file),
    );
  });
  return items.length > 0 && h("div", { class: "files" }, ...items);
}

function caption({ name, size }: Attachment): HTMLElement {
  return h("span", { class: "caption" }, icon("clip"), h("bdi", { class: "label" }, name || "file"), h("small", {}, sizeText(size)));
}

function picture(key: string, load: (signal: AbortSignal) => Promise<Blob>): HTMLElement {
  const known = pictures.get(key);
  if (known) return known.element;
  const [element, removed] = [h("span", { class: "picture" }), new AbortController()];
  const { signal } = removed;
  const show = async (): Promise<void> => {
    const src = URL.createObjectURL(await load(signal));
    const image = h("img", { src, alt: "" });
    await image.decode().finally(() => URL.revokeObjectURL(src));
    element.append(image);
  };
  const observer = new IntersectionObserver((entries) => {
    if (!entries.some(({ isIntersecting }) => isIntersecting)) return;
    observer.disconnect();
    show().catch((error: Error) => element.append(h("small", {}, `This picture cannot be shown: ${error.message}`)));
  });
  observer.observe(element);
  signal.onabort = () => observer.disconnect();
  pictures.set(key, { element, removed });
  return element;
}
