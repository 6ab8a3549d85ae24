// One message of a list.
import { memo, type ReactElement, type ReactNode, useLayoutEffect, useRef } from "react";
import type { Message } from "tigerchat";
import { attachmentsOf } from "tigerchat/attachments";
import { Icon } from "../base/buttons.js";
import { classes } from "../base/dom.js";
import { Avatar, usePeople, usePerson } from "../base/people.js";
import { coverOf, dateOf, labelOf, richText, summaryOf, textOf, warningOf } from "../base/text.js";
import { useUi } from "../context.js";
import { Part } from "../parts.js";
import { useScope } from "../rooms/scope.js";
import { FailedChange, Failure, type Outbox } from "./failures.js";
import { Files } from "./files.js";
import { Reactions, Tools } from "./tools.js";

const READERS_NAMED = 3;
const ONLY_EMOJI = /^(\p{Extended_Pictographic}\uFE0F?\s?){1,3}$/u;

export interface MessageProps extends Outbox {
  message: Message;
  /** The thread whose list shows it. */
  thread?: string;
  /** It shares the heading of the message above. */
  continues?: boolean;
  /** The users for whom this is the last message that they have read. */
  readers?: string[];
  onOpenThread?: (seq: string) => void;
}

/** Only the current message's controls are in the tab order, so that Tab leaves a long list in a few steps. */
function setTabStops(article: HTMLElement, focused: Element | null): void {
  for (const control of article.querySelectorAll<HTMLElement>("button, a")) control.tabIndex = article.contains(focused) ? 0 : -1;
}

export const MessageRow = memo(function MessageRow(props: MessageProps): ReactElement {
  const { message, continues, cancel } = props;
  const { texts, lang, clock, user, isConnected, attempt, notify } = useUi();
  const { room } = useScope();
  const author = usePerson(message.author || user);
  const element = useRef<HTMLElement>(null);

  // A control that removes itself, such as the last reaction, leaves the focus with its message.
  const hadFocus = element.current?.contains(document.activeElement);
  useLayoutEffect(() => {
    if (hadFocus && document.activeElement === document.body) element.current!.focus({ preventScroll: true });
    setTabStops(element.current!, document.activeElement);
  });

  const { id, seq, status, time, mentioned, blocked } = message;
  const date = time ? dateOf(time) : undefined;
  const progress = isConnected ? texts.sending : texts.waiting;
  const when = date ? clock.format(date) : progress;
  const summary = labelOf(message, texts);
  const warning = warningOf(message, texts);
  const withdraw = (): void => attempt(cancel(id).then((isGone) => isGone || notify(texts.maybeSent)));

  return (
    <article
      ref={element}
      className={classes("tc-message", continues && "tc-continues", mentioned && !blocked && "tc-mentioned", !date && "tc-pending", status === "failed" && "tc-refused")}
      tabIndex={-1}
      data-seq={seq}
      aria-label={status === "failed" ? texts.notSent(summary) : `${author.name}, ${when}: ${summary}`}
      onFocus={({ currentTarget }) => setTabStops(currentTarget, currentTarget)}
      onBlur={({ currentTarget, relatedTarget }) => setTabStops(currentTarget, relatedTarget)}
    >
      <Part name="Message" props={{ room, message }}>
        {!continues && <div className="tc-avatar"><Avatar user={author.user} /></div>}
        <div className="tc-by">
          <bdi className="tc-who">{author.name}</bdi>
          {/* Anyone can choose any display name. */}
          {author.name !== author.user && <small><bdi>@{author.user}</bdi></small>}
          {date && <time dir="auto" dateTime={date.toISOString()} title={date.toLocaleString(lang)}>{when}</time>}
          {status === "pending" && <span className="tc-status"><Icon name="clock" />{progress}<button type="button" className="tc-link" onClick={withdraw}>{texts.cancel}</button></span>}
        </div>
        <Content {...props} />
        {seq && !message.erased && <Tools {...props} />}
      </Part>
      {/* It is outside the part, so that a replacement cannot lose it. */}
      {warning && <small className="tc-failure tc-warning" dir="auto">{warning}</small>}
    </article>
  );
});

function Content(props: MessageProps): ReactElement {
  const { message, readers, retry, cancel } = props;
  const { id, seq, status, error, edited, changes = [] } = message;
  const { texts } = useUi();
  const { room } = useScope();
  const cover = coverOf(message, texts);
  const text = seq ? textOf(message) : summaryOf(message, texts);
  const files = seq && !cover ? attachmentsOf(message.body) : [];

  return (
    <div className="tc-content">
      {cover ? <span className="tc-text tc-erased">{cover}</span> : (
        <Part name="MessageText" props={{ room, message }}>
          {text && <span className={classes("tc-text", ONLY_EMOJI.test(text) && "tc-emoji")} dir="auto">{richText(text)}</span>}
        </Part>
      )}
      {edited && !cover && <span className="tc-aside">{texts.edited}</span>}
      {changes.some((change) => change.status === "pending") && <span className="tc-aside">{texts.saving}</span>}
      {files.length > 0 && <Files message={message} files={files} />}
      {message.reactions.length > 0 && <Reactions message={message} />}
      <ThreadLink {...props} />
      {readers && <Readers users={readers} />}
      {status === "failed" && <Failure id={id} error={error!} retry={retry} cancel={cancel} />}
      {changes.filter((change) => change.status === "failed").map((change) => <FailedChange key={change.id} id={change.id} error={change.error!} />)}
    </div>
  );
}

function ThreadLink({ message: { seq, parent, replies, unreadReplies = 0 }, thread, onOpenThread }: MessageProps): ReactNode {
  const { texts } = useUi();
  const target = replies > 0 ? seq : parent;
  if (!onOpenThread || !target || target === thread) return null;

  const text = replies > 0 ? texts.replies(replies) : texts.showThread;
  return (
    <button type="button" className="tc-replies" aria-label={unreadReplies > 0 ? `${text}, ${texts.unread(unreadReplies)}` : text} onClick={() => onOpenThread(target)}>
      <Icon name="thread" /><bdi>{text}</bdi> {unreadReplies > 0 && <bdi className="tc-badge">{texts.unread(unreadReplies)}</bdi>}
    </button>
  );
}

function Readers({ users }: { users: string[] }): ReactElement {
  const { texts } = useUi();
  const names = usePeople(users.slice(0, READERS_NAMED)).map(({ name }) => name);
  return <small className="tc-seen"><Icon name="check" />{texts.seenBy(names, users.length - names.length)}</small>;
}
