// Writes that the server has refused. They stay until the user retries or discards them.
import { type ReactElement, useEffect } from "react";
import { useFailed } from "../../hooks.js";
import { Dialog } from "../base/dialog.js";
import { RoomLabel } from "../base/people.js";
import { summaryOf } from "../base/text.js";
import { useUi } from "../context.js";

export interface Outbox {
  retry: (id: string) => Promise<unknown>;
  cancel: (id: string) => Promise<boolean>;
}

export function Failure({ id, error, retry, cancel }: { id: string; error: Error } & Outbox): ReactElement {
  const { texts, attempt } = useUi();
  return (
    <div className="tc-failure">
      {texts.notSent(texts.error(error))}
      <button type="button" className="tc-link" onClick={() => attempt(retry(id))}>{texts.retry}</button>
      <button type="button" className="tc-link" onClick={() => attempt(cancel(id))}>{texts.discard}</button>
    </div>
  );
}

/** A refused edit, reaction or erasure. The message shows its committed text, so that of an edit is shown here. */
export function FailedChange({ id, error }: { id: string; error: Error }): ReactElement {
  const { texts } = useUi();
  const { failed, retry, cancel } = useFailed(useUi());
  const params = failed.find(({ entry }) => entry.id === id)?.entry.params;
  return (
    <div>
      {params && "body" in params && <p className="tc-text" dir="auto">{summaryOf(params, texts)}</p>}
      <Failure id={id} error={error} retry={retry} cancel={cancel} />
    </div>
  );
}

/** The failures of all rooms, also of rooms that the user can no longer open. */
export function FailuresDialog(): ReactElement {
  const { texts, showDialog } = useUi();
  const { failed, retry, cancel } = useFailed(useUi());
  useEffect(() => void (failed.length === 0 && showDialog(undefined)), [failed, showDialog]);

  return (
    <Dialog title={texts.unsentTitle} className="tc-wide">
      <ul className="tc-failures">
        {failed.map(({ entry: { id, params }, error }) => (
          <li key={id}>
            <small><bdi><RoomLabel room={params.room} /></bdi></small>
            <p className="tc-text" dir="auto">{"body" in params ? summaryOf(params, texts) : "emoji" in params ? params.emoji : texts.erase}</p>
            <Failure id={id} error={error} retry={retry} cancel={cancel} />
          </li>
        ))}
      </ul>
    </Dialog>
  );
}
