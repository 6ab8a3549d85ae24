// Sending a draft.
//
// Invariant: text that leaves the box is kept by the client, or returns to the box.
import { attachmentsOf, withAttachments } from "tigerchat/attachments";
import { EVERYONE, mentionsIn, textOf } from "../base/text.js";
import { isKept, useUi } from "../context.js";
import { useScope } from "../rooms/scope.js";
import type { Draft, Editing } from "./drafts.js";

export function useCanMentionRoom(): boolean {
  const { client } = useUi();
  const { canModerate } = useScope();
  return canModerate && client.features.includes("attention");
}

export function useSubmit(draft: Draft, thread: string | undefined): () => void {
  const { client, texts, notify, attempt } = useUi();
  const { room, isKnown, isLocked, source } = useScope();
  const canMentionRoom = useCanMentionRoom();
  const writer = source.encryption ?? client;

  async function send(): Promise<void> {
    const { uploads } = draft.value;
    const text = draft.value.text.trim();
    const attachments = uploads.flatMap(({ attachment }) => attachment ?? []);
    if (uploads.some(({ error }) => error)) return notify(texts.hasFailedUpload);
    if (attachments.length < uploads.length) return notify(texts.stillUploading);
    if (!text && attachments.length === 0) return;

    const mentions = mentionsIn(text);
    const mention_room = (canMentionRoom && mentions.includes(EVERYONE)) || undefined;
    draft.set({ text: "", uploads: [] });
    draft.list?.showEnd();

    try {
      await writer.timeline(room, { thread }).send({ text }, { mentions, mention_room, attachments });
    } catch (error) {
      draft.set({ text: `${text}\n${draft.value.text}`.trim(), uploads: [...uploads, ...draft.value.uploads] });
      throw error;
    }
  }

  async function edit(editing: Editing): Promise<void> {
    const { message, cluster } = editing;
    const text = editing.text.trim();
    if (cluster && cluster !== client.cluster) {
      draft.set({ editing: undefined, text: `${text}\n${draft.value.text}`.trim() });
      return notify(texts.editOutdated);
    }

    // A file may have been removed since the edit began.
    const { body } = draft.list?.messages.find(({ seq }) => seq === message.seq) ?? message;
    const attachments = attachmentsOf(body);
    if (!text && attachments.length === 0) return;

    draft.set({ editing: undefined });
    if (text === textOf(message)) return;

    // Fields and mentions that another program has set stay.
    const fields = typeof body === "object" && !Array.isArray(body) ? body : {};
    const mentions = mentionsIn(`${textOf(message)} ${text}`).length > 0 ? mentionsIn(text) : undefined;
    try {
      await writer.edit(room, message.seq!, withAttachments({ ...fields, text }, attachments), { mentions });
    } catch (error) {
      if (!isKept(client, error)) draft.set(draft.value.editing ? { text: `${text}\n${draft.value.text}` } : { editing });
      throw error;
    }
  }

  return () => {
    if (!isKnown || isLocked) return notify(texts.roomNotLoaded);
    const { editing } = draft.value;
    attempt(editing ? edit(editing) : send());
  };
}
