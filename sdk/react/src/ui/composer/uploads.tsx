// The files of the next message: chosen, pasted or dropped, each with its progress.
import { type DOMAttributes, type ReactElement, type SyntheticEvent, useRef } from "react";
import { cancelUpload, upload, type UploadOptions } from "tigerchat/attachments";
import { Icon, IconButton } from "../base/buttons.js";
import { useUi } from "../context.js";
import { useScope } from "../rooms/scope.js";
import type { Draft, Upload } from "./drafts.js";

const FILES_MAX = 10;
let lastId = 0;

function useAddFiles(draft: Draft): (files: Iterable<File>, replaced?: Upload) => void {
  const { client, texts, notify } = useUi();
  const { room, isKnown, isLocked, source } = useScope();

  async function start(file: File): Promise<void> {
    const item: Upload = { id: ++lastId, file, controller: new AbortController() };
    const { signal } = item.controller;
    const options: UploadOptions = { signal, onProgress: ({ loaded, total }) => draft.setUpload(item.id, { progress: loaded / total || 0 }) };
    draft.set({ uploads: [...draft.value.uploads, item] });
    const stopWatching = client.on("state", ({ status }) => status === "closed" && item.controller.abort());

    try {
      const attachment = await (source.encryption?.upload(room, file, options) ?? upload(client, room, file, options));
      draft.setUpload(item.id, { attachment });
      // A file that leaves the draft unsent must not count against the user's limits.
      signal.onabort = () => cancelUpload(client, room, attachment).catch(() => {});
    } catch (error) {
      // The file stays, because a pasted picture or a new photo may have no other copy.
      draft.setUpload(item.id, { error: error as Error });
    }
    stopWatching();
  }

  return (files, replaced) => {
    if (!isKnown || isLocked) return notify(isLocked ? texts.locked : texts.roomNotLoaded);
    if (draft.value.editing) return notify(texts.noFilesInEdit);

    if (replaced) draft.removeUpload(replaced);
    for (const file of files) {
      if (draft.value.uploads.length >= FILES_MAX) return notify(texts.tooManyFiles(FILES_MAX));
      void start(file);
    }
  };
}

/** Office programs copy a picture of the text along with it. A copied picture has no plain text, and a copied file no HTML. */
function isFormattedText(data: DataTransfer): boolean {
  return data.types.includes("text/html") && data.getData("text/plain").trim() !== "";
}

/** The handlers of an element that takes pasted and dropped files. */
export function useFileTarget(draft: Draft): DOMAttributes<HTMLElement> {
  const add = useAddFiles(draft);

  function take(event: SyntheticEvent, { files }: DataTransfer): void {
    if (files.length === 0) return;
    event.preventDefault();
    add(files);
  }

  return {
    onPaste: (event) => void (isFormattedText(event.clipboardData) || take(event, event.clipboardData)),
    onDrop: (event) => take(event, event.dataTransfer),
    onDragOver: (event) => void (event.dataTransfer.types.includes("Files") && event.preventDefault()),
  };
}

export function FileChooser({ draft }: { draft: Draft }): ReactElement {
  const { texts } = useUi();
  const add = useAddFiles(draft);
  const input = useRef<HTMLInputElement>(null);

  function onChange(): void {
    add(input.current!.files!);
    input.current!.value = "";
  }

  return (
    <>
      <input ref={input} type="file" multiple hidden onChange={onChange} />
      <IconButton icon="clip" className="tc-attach" label={texts.attach} onClick={() => input.current!.click()} />
    </>
  );
}

export function UploadList({ draft, uploads }: { draft: Draft; uploads: readonly Upload[] }): ReactElement {
  const { texts } = useUi();
  const add = useAddFiles(draft);
  return (
    <ul className="tc-uploads" aria-label={texts.uploads}>
      {uploads.map((item) => (
        <li key={item.id}>
          <span className="tc-label"><bdi>{item.file.name}</bdi></span>
          {item.attachment && <Icon name="check" />}
          {!item.attachment && !item.error && <progress aria-label={texts.uploading(item.file.name)} value={item.progress} />}
          {item.error && (
            <div className="tc-failure" role="alert">
              {texts.uploadFailed(texts.error(item.error))}
              <button type="button" className="tc-link" onClick={() => add([item.file], item)}>{texts.retry}</button>
            </div>
          )}
          <IconButton icon="close" label={texts.removeNamed(item.file.name)} onClick={() => draft.removeUpload(item)} />
        </li>
      ))}
    </ul>
  );
}
