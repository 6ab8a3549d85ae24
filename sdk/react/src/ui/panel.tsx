// The column beside a room's messages.
import type { ReactElement, ReactNode } from "react";
import { IconButton } from "./base/buttons.js";
import { classes } from "./base/dom.js";
import { Composer } from "./composer/composer.js";
import { useUi } from "./context.js";
import { MessageList, type MessageListProps } from "./messages/list.js";
import { InRoom } from "./rooms/scope.js";

export function Panel({ title, className, onClose, children }: { title: string; className?: string; onClose?: () => void; children: ReactNode }): ReactElement {
  const { texts } = useUi();
  return (
    <section className={classes("tc-panel", className)} aria-label={title}>
      <div className="tc-bar">
        <h2 tabIndex={-1}>{title}</h2>
        {onClose && <IconButton icon="close" label={texts.closePanel} onClick={onClose} />}
      </div>
      {children}
    </section>
  );
}

export interface ThreadPanelProps extends MessageListProps {
  thread: string;
  onClose?: () => void;
}

/** A message, its replies, and a composer for the next. */
export function ThreadPanel({ onClose, ...list }: ThreadPanelProps): ReactElement {
  const { texts } = useUi();
  return (
    <InRoom room={list.room}>
      <Panel title={texts.thread} className="tc-thread" onClose={onClose}>
        <MessageList {...list} />
        <Composer room={list.room} thread={list.thread} />
      </Panel>
    </InRoom>
  );
}
