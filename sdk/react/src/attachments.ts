"use client";
// Hooks that upload files and show them.
import { useCallback, useEffect, useMemo, useRef, useState } from "react";
import { type Attachment, ClientError, type U64Like } from "tigerchat";
import { cancelUpload, download, type DownloadOptions, type Progress, upload, type UploadOptions } from "tigerchat/attachments";
import { useClient } from "./provider.js";

interface Files {
  upload(room: string, file: Blob, options: UploadOptions): Promise<Attachment>;
  download(room: string, attachment: Attachment, options: DownloadOptions): Promise<Blob>;
}

export interface FilesOption {
  /** The result of `encryption()` from `tigerchat-e2ee`. While it is given as `undefined`, nothing is sent or read. */
  encryption?: Files;
}

export interface Upload extends Progress {
  /** The key for a list, and for `discard` and `remove`. */
  id: number;
  file: Blob;
  status: "uploading" | "done" | "failed";
  attachment?: Attachment;
  error?: Error;
}

export interface AttachmentValue {
  status: "loading" | "ready" | "failed";
  /** An object URL of the checked file. It never opens as a page, and ends with the component. */
  url?: string;
  blob?: Blob;
  error?: Error;
}

const LOADING: AttachmentValue = { status: "loading" };

function useFiles(options: FilesOption): Files | undefined {
  const client = useClient();
  const plain = useMemo<Files | undefined>(() => client && { upload: upload.bind(null, client), download: download.bind(null, client) }, [client]);
  return { encryption: plain, ...options }.encryption;
}

/** The files of the next message. Unmounting, or another room or client, cancels and drops them. */
export function useUploads(room: string, options: FilesOption = {}) {
  const client = useClient();
  const files = useFiles(options);
  const [uploads, setUploads] = useState<readonly Upload[]>([]);
  const { current: own } = useRef({ lastId: 0, running: new Map<number, AbortController>() });

  const remove = useCallback((id: number): void => {
    own.running.get(id)?.abort();
    setUploads((all) => all.filter((item) => item.id !== id));
  }, [own]);

  // `remove` must not cancel, because the file's message may still wait in an outbox.
  const discard = useCallback((id: number): void => {
    const attachment = uploads.find((item) => item.id === id)?.attachment;
    // If this fails, as on an older server, the upload expires.
    if (client && attachment) cancelUpload(client, room, attachment).catch(() => {});
    remove(id);
  }, [client, room, uploads, remove]);

  const clear = useCallback((): void => {
    for (const controller of own.running.values()) controller.abort();
    setUploads((all) => (all.length > 0 ? [] : all));
  }, [own]);

  const add = useCallback((file: Blob, { name, type, width, height, preview }: Pick<UploadOptions, "name" | "type" | "width" | "height" | "preview"> = {}): number => {
    const [id, controller] = [++own.lastId, new AbortController()];
    const change = (next: Partial<Upload>): void => setUploads((all) => all.map((item) => (item.id === id ? { ...item, ...next } : item)));
    own.running.set(id, controller);
    setUploads((all) => [...all, { id, file, status: "uploading", loaded: 0, total: file.size }]);
    (files?.upload(room, file, { name, type, width, height, preview, signal: controller.signal, onProgress: change }) ?? Promise.reject(new ClientError("closed", "the hook has no client yet")))
      .then((attachment) => change({ status: "done", attachment }), (error: Error) => change({ status: "failed", error }))
      .finally(() => own.running.delete(id));
    return id;
  }, [files, room, own]);

  useEffect(() => clear, [clear, files, room]);
  const attachments = useMemo(() => uploads.flatMap(({ attachment }) => attachment ?? []), [uploads]);
  return { uploads, attachments, isUploading: uploads.some(({ status }) => status === "uploading"), add, discard, remove, clear };
}

/** Reads and checks a file of the message `seq`, or with `preview` its preview if it has one. Without an attachment, it stays loading. */
export function useAttachment(room: string, attachment: Attachment | undefined, { seq, preview, ...rest }: FilesOption & { seq?: U64Like; preview?: boolean } = {}): AttachmentValue {
  const files = useFiles(rest);
  // `attachmentsOf` makes new objects at each render.
  const described = JSON.stringify((preview && attachment?.preview) || attachment);
  const request = useMemo(() => files && described && { files, room, seq, attachment: JSON.parse(described) as Attachment }, [files, room, seq, described]);
  const [result, setResult] = useState<{ request: object; value: AttachmentValue }>();
  useEffect(() => {
    if (!request) return;
    const controller = new AbortController();
    const { signal } = controller;
    const onBlob = (blob: Blob): void => {
      if (signal.aborted) return;
      const url = URL.createObjectURL(blob);
      signal.addEventListener("abort", () => URL.revokeObjectURL(url));
      setResult({ request, value: { status: "ready", url, blob } });
    };
    const onError = (error: Error): unknown => signal.aborted || setResult({ request, value: { status: "failed", error } });
    request.files.download(request.room, request.attachment, { seq: request.seq, signal }).then(onBlob, onError);
    return () => controller.abort();
  }, [request]);
  return result && result.request === request ? result.value : LOADING;
}
