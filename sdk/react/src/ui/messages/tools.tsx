// What a user can do with a committed message.
import { type ReactElement, useLayoutEffect, useRef } from "react";
import { emojiKey, type Message } from "tigerchat";
import { IconButton } from "../base/buttons.js";
import { Dialog, Field, Modal } from "../base/dialog.js";
import { textOf } from "../base/text.js";
import { useUi } from "../context.js";
import { Part } from "../parts.js";
import { useScope } from "../rooms/scope.js";
import type { MessageProps } from "./message.js";

const SCREEN_MARGIN_PX = 8;

function useToggleReaction({ seq, reactions }: Message): (emoji: string) => void {
  const { client, attempt } = useUi();
  const { room } = useScope();
  return (picked) => {
    const isOwn = reactions.some(({ emoji, own }) => own && emojiKey(emoji) === emojiKey(picked));
    attempt(client[isOwn ? "unreact" : "react"](room, seq!, picked));
  };
}

export function Reactions({ message }: { message: Message }): ReactElement {
  const toggle = useToggleReaction(message);
  return (
    <div className="tc-reactions">
      {message.reactions.map(({ emoji, count, own }) => (
        <button key={emoji} type="button" className="tc-chip" aria-label={`${emoji} ${count}`} aria-pressed={own} onClick={() => toggle(emoji)}>
          <bdi>{emoji}</bdi>{count}
        </button>
      ))}
    </div>
  );
}

function EmojiPicker({ anchor, onPick }: { anchor: DOMRect; onPick: (emoji: string) => void }): ReactElement {
  const { texts } = useUi();
  const element = useRef<HTMLDialogElement>(null);

  useLayoutEffect(() => {
    const { style, offsetWidth, offsetHeight } = element.current!;
    const clamp = (wanted: number, most: number): number => Math.max(SCREEN_MARGIN_PX, Math.min(wanted, most - SCREEN_MARGIN_PX));
    const top = clamp(anchor.bottom + SCREEN_MARGIN_PX, innerHeight - offsetHeight);
    const left = clamp(anchor.right - offsetWidth / 2, innerWidth - offsetWidth);
    style.inset = `${top}px auto auto ${left}px`;
  }, [anchor]);

  function pick(emoji: string): void {
    element.current!.close();
    onPick(emoji);
  }

  return (
    <Modal label={texts.chooseReaction} className="tc-picker" element={element}>
      <div>{texts.emoji.map((emoji) => <button key={emoji} type="button" onClick={() => pick(emoji)}>{emoji}</button>)}</div>
    </Modal>
  );
}

export function Tools({ message, thread, onOpenThread }: MessageProps): ReactElement {
  const { client, user, texts, drafts, attempt, notify, showDialog } = useUi();
  const { room, canModerate, source } = useScope();
  const toggle = useToggleReaction(message);
  const seq = message.seq!;
  const isOwn = message.author === user;

  function edit(): void {
    const draft = drafts.of(room, thread);
    if (draft.hasUnsavedEdit) notify(texts.stillEditing);
    else draft.set({ editing: { message, text: textOf(message), cluster: client.cluster } });
  }

  const erase = (): void => showDialog(
    <Dialog title={texts.eraseTitle} verb={texts.erase} onSubmit={() => attempt((source.encryption ?? client).erase(room, seq))}>
      <p>{texts.eraseWarning}</p>
    </Dialog>,
  );
  const report = (): void => showDialog(
    <Dialog title={texts.reportTitle} verb={texts.report} onSubmit={(field) => client.report(room, seq, field("reason") || undefined)} onDone={() => notify(texts.reported)}>
      <Field name="reason" label={texts.reason} hint={texts.reportHint} />
    </Dialog>,
  );

  return (
    <div className="tc-tools">
      <Part name="MessageTools" props={{ room, message }}>
        <IconButton icon="smile" label={texts.react} onClick={({ currentTarget }) => showDialog(<EmojiPicker anchor={currentTarget.getBoundingClientRect()} onPick={toggle} />)} />
        {onOpenThread && !thread && <IconButton icon="thread" label={texts.replyInThread} onClick={() => onOpenThread(seq)} />}
        {isOwn && !message.unreadable && <IconButton icon="pencil" label={texts.edit} onClick={edit} />}
        {!isOwn && <IconButton icon="flag" label={texts.report} onClick={report} />}
        {(isOwn || canModerate) && <IconButton icon="bin" label={texts.erase} onClick={erase} />}
      </Part>
    </div>
  );
}
