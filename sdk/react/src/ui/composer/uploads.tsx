// The files of the next message: chosen, pasted or dropped, each with its progress.
import { type DOMAttributes, type ReactElement, type SyntheticEvent, useRef } from "react";
import { upload, type UploadOptions } from "tigerchat/attachments";
import { Icon, IconButton } from "../base/buttons.js";
import { useUi } from "../context.js";
import { useScope } from "../rooms/scope.js";
import type { Draft, Upload } from "./drafts.js";

const FILES_MAX = 10;
let lastId = 0;

function useAddFiles(draft: Draft): (files: FileList) => void {
  const { client, texts, notify } = useUi();
  const { room, isKnown, isLocked, source } = useScope();

  async function start(file: File): Promise<void> {
    const item: Upload = { id: ++lastId, name: file.name, controller: new AbortController() };
    const { signal } = item.controller;
    const options: UploadOptions = { signal, onProgress: ({ loaded, total }) => draft.setUpload(item.id, { progress: loaded / total || 0 }) };
    draft.set({ uploads: [...draft.value.uploads, item] });

    try {
      draft.setUpload(item.id, { attachment: await (source.encryption?.upload(room, file, options) ?? upload(client, room, file, options)) });
    } catch (error) {
      if (!signal.aborted) notify(new Error(texts.uploadFailed(file.name, texts.error(error as Error))));
      draft.removeUpload(item);
    }
  }

  return (files) => {
    if (!isKnown || isLocked) return notify(isLocked ? texts.locked : texts.roomNotLoaded);
    if (draft.value.editing) return notify(texts.noFilesInEdit);

    for (const file of files) {
      if (draft.value.uploads.length >= FILES_MAX) return notify(texts.tooManyFiles(FILES_MAX));
      void start(file);
    }
  };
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
    onPaste: (event) => take(event, event.clipboardData),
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
  return (
    <ul className="tc-uploads" aria-label={texts.uploads}>
      {uploads.map((item) => (
        <li key={item.id}>
          <span className="tc-label"><bdi>{item.name}</bdi></span>
          {item.attachment ? <Icon name="check" /> : <progress aria-label={texts.uploading(item.name)} value={item.progress} />}
          <IconButton icon="close" label={texts.removeNamed(item.name)} onClick={() => draft.removeUpload(item)} />
        </li>
      ))}
    </ul>
  );
}
