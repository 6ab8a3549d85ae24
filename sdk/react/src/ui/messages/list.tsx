// The messages of a room or a thread.
import { memo, type ReactElement, useLayoutEffect, useRef } from "react";
import { isError, type Message } from "tigerchat";
import { useTimeline } from "../../hooks.js";
import { Button, Icon } from "../base/buttons.js";
import { RoomIcon, useRoomName } from "../base/people.js";
import { useFileTarget } from "../composer/uploads.js";
import { useListing, useUi } from "../context.js";
import { Part } from "../parts.js";
import { InRoom, useScope } from "../rooms/scope.js";
import type { Texts } from "../texts.js";
import { Announcer } from "./announcer.js";
import { MessageRow } from "./message.js";
import { type Timeline, usePaced } from "./paced.js";
import { usePaging, useTarget } from "./position.js";
import { useRows } from "./rows.js";
import { type Row, Scroller } from "./scroller.js";

export interface MessageListProps {
  room: string;
  /** Lists the message with this `seq`, and its replies. */
  thread?: string;
  /** Where it opens: a `seq`, "end", or by default "unread". */
  at?: string;
  /** Something covers the list, so it marks nothing as read and suppresses no notifications. */
  background?: boolean;
  /** With it, replies are left out, and messages have buttons that call it. `at` is the reply to show. */
  onOpenThread?: (seq: string, at?: string) => void;
}

export function MessageList(props: MessageListProps): ReactElement {
  const Kind = props.thread ? ThreadList : List;
  return <InRoom room={props.room}><Kind key={`${props.thread} ${props.at}`} {...props} /></InRoom>;
}

function ThreadList(props: MessageListProps): ReactElement {
  const { messages } = useTimeline(props.room, { at: props.thread, pageSize: 1, background: true, ...useScope().source });
  return <List {...props} root={messages.find(({ seq }) => seq === props.thread)} />;
}

function List(props: MessageListProps & { root?: Message }): ReactElement {
  const { room, thread, at = "unread", background, onOpenThread } = props;
  const timeline = useTimeline(room, { thread, at, background, replies: Boolean(thread) || !onOpenThread, ...useScope().source });
  return <ListView {...props} timeline={usePaced(timeline)} />;
}

const ListView = memo(function ListView(props: MessageListProps & { root?: Message; timeline: Timeline }): ReactElement {
  const { room, thread, background, root, timeline, onOpenThread } = props;
  const { texts, drafts } = useUi();
  const { info, isLocked, reopen } = useScope();
  const replies = Boolean(thread) || !onOpenThread;
  const element = useRef<HTMLDivElement>(null);

  const { messages, status, error, cached, hasOlder, hasNewer, retry, cancel } = timeline;
  const { target, show } = useTarget(timeline, props);
  const { isAtEnd, load, onEdges } = usePaging(timeline, background);

  // The timeline stops the marker just before a mention in an unread reply.
  const mention = info?.first_mention;
  const isMentionInThread = !replies && Number(mention) === Number(info?.read) + 1 && !messages.some(({ seq }) => seq === mention);

  const draft = drafts.of(room, thread);
  const fileTarget = useFileTarget(draft);
  useLayoutEffect(() => {
    draft.list = { messages, showEnd: () => show("end") };
    return () => (draft.list = undefined);
  });

  function startRows(): Row[] {
    if (status === "loading") return [{ key: "loading", content: <p className="tc-divider">{texts.loading}</p> }];
    if (error || hasOlder) return [];
    if (!thread) return [{ key: "start", content: <Part name="RoomStart" props={{ room }}><Introduction /></Part> }];
    if (!root) return [];
    return [
      { key: "root", isMessage: true, content: <MessageRow message={root} thread={thread} retry={retry} cancel={cancel} /> },
      { key: "count", content: <p className="tc-divider"><bdi>{texts.replies(root.replies)}</bdi></p> },
    ];
  }

  function showLatest(): void {
    show("end");
    element.current!.querySelector<HTMLElement>(".tc-log")!.focus();
  }

  // The first page arrives before the timeline is ready, and would show at its end before it moves to the target.
  const shown = status === "loading" ? messages.filter(({ seq }) => !seq) : messages;
  const rows = [...startRows(), ...useRows({ ...timeline, messages: shown }, { thread, retry, cancel, onOpenThread })];
  if (hasNewer) rows.push({ key: "newer", content: <Button className="tc-page" onClick={() => load(timeline.loadNewer)}>{texts.newer}</Button> });
  const header = hasOlder && <Button className="tc-page" onClick={() => load(timeline.loadOlder)}>{texts.older}</Button>;

  if (isLocked) return <div className="tc-start tc-problem"><h2>{texts.locked}</h2><Part name="Locked" props={{ room }}><p>{texts.noKeys}</p></Part></div>;
  return (
    <div ref={element} className="tc-list" {...fileTarget}>
      {error && <Problem error={error} onRetry={reopen} />}
      <Scroller label={thread ? texts.thread : texts.messages} rows={rows} header={header} target={target} isLive={!hasNewer} onEdges={onEdges} />
      {(!isAtEnd || isMentionInThread) && (
        <div className="tc-jumps">
          {mention && !thread && <Button aria-label={texts.firstMention} title={texts.firstMention} onClick={() => show(mention)}>@</Button>}
          {!isAtEnd && <Button onClick={showLatest}><Icon name="down" />{texts.latest}</Button>}
        </div>
      )}
      {status === "ready" && !cached && !hasNewer && <Announcer messages={messages} />}
    </div>
  );
});

function Introduction(): ReactElement {
  const { texts } = useUi();
  const { room, info } = useScope();
  const name = useRoomName(room, { ...useListing(room), ...info });
  return <div className="tc-start"><RoomIcon {...name} /><h2><bdi>{name.label}</bdi></h2><p dir="auto">{texts.introductions[name.kind]}</p></div>;
}

function isGone(error: Error): boolean {
  return isError(error, "room_deleted") || isError(error, "room_unknown");
}

function headline(error: Error, texts: Texts): string {
  if (isError(error, "unauthenticated")) return texts.notSignedIn;
  if (isError(error, "not_member") || isError(error, "banned")) return texts.notMember;
  return isGone(error) ? texts.roomDeleted : texts.roomFailed;
}

export function Problem({ error, onRetry }: { error: Error; onRetry?: () => void }): ReactElement {
  const { client, texts } = useUi();
  const canRetry = onRetry && client.state.status !== "closed" && !isGone(error);
  return (
    <div className="tc-start tc-problem" role="alert">
      <h2>{headline(error, texts)}</h2>
      <p>{texts.error(error)}</p>
      {canRetry && <Button onClick={onRetry}>{texts.retry}</Button>}
    </div>
  );
}
