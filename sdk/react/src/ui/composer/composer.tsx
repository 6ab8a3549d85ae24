// The message box of a room or a thread. It also edits.
import { type KeyboardEvent, type ReactElement, type ReactNode, useLayoutEffect, useRef } from "react";
import { useTyping } from "../../hooks.js";
import { Icon } from "../base/buttons.js";
import { isForInputMethod, isTouchScreen } from "../base/dom.js";
import { type Person, usePeople, useRoomName } from "../base/people.js";
import { coverOf, EVERYONE, textOf } from "../base/text.js";
import { useListing, useUi } from "../context.js";
import { Part } from "../parts.js";
import { InRoom, useScope, useScopeMembers } from "../rooms/scope.js";
import { useDraft } from "./drafts.js";
import { useCanMentionRoom, useSubmit } from "./submit.js";
import { FileChooser, UploadList, useFileTarget } from "./uploads.js";

const SUGGESTIONS_MAX = 5;
const LAST_MENTION = /(?<=(?:^|\s)@)\S*$/;

export interface ComposerProps {
  room: string;
  /** The `seq` of the message to reply to. */
  thread?: string;
}

export function Composer({ room, thread }: ComposerProps): ReactElement {
  return <InRoom room={room}><Footer thread={thread} /></InRoom>;
}

function Footer({ thread }: { thread?: string }): ReactNode {
  const { texts, drafts } = useUi();
  const { room, info, hasFailed, isLocked } = useScope();
  const listing = useListing(room);
  const { kind, label, others } = useRoomName(room, { ...listing, ...info });
  const { users, setTyping } = useTyping(room);
  const typists = usePeople(thread ? [] : users).map(({ name }) => name);

  // In a room that the user has lost, the draft stays in sight to be copied.
  const draft = drafts.of(room, thread);
  const isHidden = useDraft(draft, () => hasFailed && draft.isEmpty);
  if (isLocked) return null;

  return (
    <div className="tc-compose" hidden={isHidden}>
      {Boolean(listing?.deleted_users) && others.length === 0 && <p className="tc-divider">{texts.recipientDeleted}</p>}
      <Part name="Composer" props={{ room, thread }}>
        <Box thread={thread} label={thread ? texts.reply : texts.write(kind === "open" ? `#${label}` : label)} setTyping={setTyping} />
      </Part>
      <p className="tc-typing">{typists.length > 0 && texts.typing(typists)}</p>
    </div>
  );
}

/** The members whose names complete a mention at the end of the text. */
function useSuggestions(text: string): Person[] {
  const { texts, user: self } = useUi();
  const { members } = useScopeMembers();
  const everyone = useCanMentionRoom() ? [{ user: EVERYONE, name: texts.everyone }] : [];
  const typed = LAST_MENTION.exec(text)?.[0].toLowerCase();
  const people = usePeople(typed === undefined ? [] : members.map(({ user }) => user).filter((user) => user !== self));

  if (typed === undefined) return [];
  return [...people, ...everyone].filter(({ user, name }) => `${user} ${name}`.toLowerCase().includes(typed)).slice(0, SUGGESTIONS_MAX);
}

function Box({ thread, label, setTyping }: { thread?: string; label: string; setTyping: (isTyping: boolean) => void }): ReactElement {
  const { client, texts, drafts, user } = useUi();
  const draft = drafts.of(useScope().room, thread);
  const { editing, uploads, text: unsent } = useDraft(draft, () => draft.value);
  const text = editing?.text ?? unsent;
  const input = useRef<HTMLTextAreaElement>(null);
  const suggestions = useSuggestions(text);
  const submitDraft = useSubmit(draft, thread);
  const fileTarget = useFileTarget(draft);
  useLayoutEffect(() => void (editing && input.current!.focus()), [editing?.message]);

  function setText(next: string): void {
    draft.set(editing ? { editing: { ...editing, text: next } } : { text: next });
    setTyping(!editing && next !== "");
  }

  const withFocus = (act: () => void) => (): void => {
    act();
    input.current!.focus();
  };
  const complete = (person: Person): void => setText(text.replace(LAST_MENTION, () => `${person.user} `));
  const stopEditing = (): void => draft.set({ editing: undefined });

  function submit(): void {
    submitDraft();
    setTyping(false);
  }

  function onKeyDown(event: KeyboardEvent): void {
    if (isForInputMethod(event) || event.shiftKey) return;
    const { key } = event;
    const last = key === "ArrowUp" && !text && draft.list?.messages.findLast((message) => message.seq && message.author === user && !coverOf(message, texts));

    // A phone's keyboard has no other key for a new line.
    if (key === "Enter" && !isTouchScreen()) submit();
    else if (key === "Escape" && editing) stopEditing();
    else if (key === "Tab" && suggestions[0]) complete(suggestions[0]);
    else if (last) draft.set({ editing: { message: last, text: textOf(last), cluster: client.cluster } });
    else return;
    event.preventDefault();
  }

  return (
    <div className="tc-composer" {...fileTarget}>
      {editing && <div className="tc-editing"><Icon name="pencil" />{texts.editing}<button type="button" onClick={withFocus(stopEditing)}>{texts.cancel}</button></div>}
      <div className="tc-reactions" aria-live="polite">
        {suggestions.map((person) => (
          <button key={person.user} type="button" className="tc-chip" onClick={withFocus(() => complete(person))}>
            {person.name !== person.user && <bdi>{person.name}</bdi>}<bdi>@{person.user}</bdi>
          </button>
        ))}
      </div>
      <UploadList draft={draft} uploads={editing ? [] : uploads} />
      <textarea
        ref={input}
        rows={1}
        placeholder={label}
        aria-label={editing ? texts.editing : label}
        value={text}
        onChange={({ currentTarget }) => setText(currentTarget.value)}
        onKeyDown={onKeyDown}
      />
      {!editing && client.features.includes("attachments") && <FileChooser draft={draft} />}
      <button type="button" className="tc-send" aria-label={texts.send} onClick={withFocus(submit)}><Icon name="send" /></button>
    </div>
  );
}
