// The element that has the CSS variables, with the notices, the dialog and the drafts of the components in it.
//
// Invariant: all state below it belongs to one client or its login, so the next user sees nothing of the last one.
import { type CSSProperties, Fragment, type ReactElement, type ReactNode, useMemo, useState } from "react";
import type { Client } from "tigerchat";
import { useConnectionState, useInbox } from "../hooks.js";
import { useClient } from "../provider.js";
import { IconButton } from "./base/buttons.js";
import { classes } from "./base/dom.js";
import { useDrafts } from "./composer/drafts.js";
import { type ChatActions, type Encryption, InboxContext, isKept, type Ui, UiContext } from "./context.js";
import type { Parts } from "./parts.js";
import { defaultTexts, type Texts } from "./texts.js";

const NOTICES_MAX = 3;

export interface ChatRootProps {
  texts?: Partial<Texts>;
  parts?: Parts;
  /** The result of `encryption()` from `tigerchat-e2ee`. Without it, an encrypted room shows and takes nothing. */
  encryption?: Encryption;
  /** Names rooms that are encrypted whatever the server reports, also while `encryption` is loading. */
  isEncrypted?: (room: string) => boolean;
  /** The language of the texts, which also formats dates. */
  lang?: string;
  dir?: "ltr" | "rtl";
  className?: string;
  style?: CSSProperties;
  children?: ReactNode;
}

const keys = new WeakMap<Client, number>();
let lastKey = 0;

function keyOf(client: Client): number {
  if (!keys.has(client)) keys.set(client, ++lastKey);
  return keys.get(client)!;
}

export function ChatRoot({ className, style, dir, ...props }: ChatRootProps): ReactElement {
  const client = useClient();
  const texts = useMemo(() => ({ ...defaultTexts, ...props.texts }), [props.texts]);
  return (
    <div className={classes("tc", className)} style={style} dir={dir} lang={props.lang}>
      {client ? <Session key={keyOf(client)} {...props} client={client} texts={texts} /> : <p className="tc-start tc-problem">{texts.loading}</p>}
    </div>
  );
}

function Session(props: ChatRootProps & Pick<Ui, "client" | "texts">): ReactElement {
  const { client, texts, parts, lang, encryption, isEncrypted, children } = props;
  const offersEncryption = "encryption" in props;
  const state = useConnectionState();
  const [notices, setNotices] = useState<(string | Error)[]>([]);
  const [dialog, setDialog] = useState<ReactNode>();
  const drafts = useDrafts(client);

  const actions = useMemo<ChatActions>(() => {
    const notify = (notice: string | Error): void => setNotices((all) => [...all.filter((old) => String(old) !== String(notice)), notice].slice(-NOTICES_MAX));
    return {
      notify,
      attempt: (command) => void command.catch((error: Error) => isKept(client, error) || notify(error)),
      showDialog: (content) => setDialog(<Fragment key={++lastKey}>{content}</Fragment>),
    };
  }, [client]);

  const ui = useMemo<Ui>(() => ({
    ...actions, client, texts, lang, encryption, offersEncryption, drafts,
    clock: new Intl.DateTimeFormat(lang, { timeStyle: "short" }),
    parts: parts ?? {},
    user: client.user ?? "",
    isConnected: state.status === "connected",
    isEncrypted: (room) => Boolean(isEncrypted?.(room) || encryption?.isEncrypted(room)),
  }), [actions, client, texts, lang, encryption, offersEncryption, drafts, parts, state, isEncrypted]);

  return (
    <UiContext.Provider value={ui}>
      <WithInboxes>{children}{dialog}</WithInboxes>
      <div className="tc-notices" role="alert">
        {notices.map((notice) => (
          <div key={String(notice)} className={classes("tc-notice", typeof notice !== "string" && "tc-bad")}>
            <p>{typeof notice === "string" ? notice : texts.error(notice)}</p>
            <IconButton icon="close" label={texts.dismiss} onClick={() => setNotices(notices.filter((other) => other !== notice))} />
          </div>
        ))}
      </div>
    </UiContext.Provider>
  );
}

function WithInboxes({ children }: { children: ReactNode }): ReactElement {
  const inbox = useInbox({ pageSize: 100 });
  const hidden = useInbox({ hidden: true });
  return <InboxContext.Provider value={{ inbox, hidden }}>{children}</InboxContext.Provider>;
}
