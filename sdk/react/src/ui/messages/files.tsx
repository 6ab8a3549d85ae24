// A message's files.
//
// Invariant: a file reaches the page only as a checked blob of a type that no browser runs.
import { type CSSProperties, type ReactElement, useState } from "react";
import type { Attachment, Message } from "tigerchat";
import { download, forward, removeAttachment } from "tigerchat/attachments";
import { useAttachment } from "../../attachments.js";
import { Icon, IconButton } from "../base/buttons.js";
import { Dialog } from "../base/dialog.js";
import { save } from "../base/dom.js";
import { RoomLabel } from "../base/people.js";
import { useInboxes, useUi } from "../context.js";
import { Part } from "../parts.js";
import { useScope } from "../rooms/scope.js";

const PICTURE = /^image\/(png|jpeg|gif|webp|avif)$/;
/** A larger picture is offered like any other file. */
const PICTURE_BYTES_MAX = 10 << 20;
const PICTURE_PX = { width: 318, height: 192, least: 48 };

interface FileProps {
  room: string;
  message: Message;
  file: Attachment;
}

export function Files({ message, files }: { message: Message; files: Attachment[] }): ReactElement {
  const { room } = useScope();
  return (
    <div className="tc-files">
      {files.map((file, index) => <Part key={`${index} ${file.id}`} name="File" props={{ room, message, file }}><File room={room} message={message} file={file} /></Part>)}
    </div>
  );
}

function File(props: FileProps): ReactElement {
  const { room, message, file } = props;
  const { client, user, texts, attempt, showDialog } = useUi();
  const { source, isEncrypted, canModerate } = useScope();
  const seq = message.seq!;
  const name = file.name || texts.file;
  const shown = file.preview ?? file;
  const canChange = client.features.includes("content") && (!isEncrypted || source.encryption?.forward !== undefined);
  // Only its author can write the edit of an encrypted message.
  const canRemove = canChange && (message.author === user || (canModerate && !isEncrypted));

  const load = (): Promise<Blob> => source.encryption?.download(room, file, { seq }) ?? download(client, room, file, { seq });
  const remove = (): void => showDialog(
    <Dialog title={texts.removeNamed(name)} verb={texts.remove} onSubmit={() => source.encryption?.removeAttachment?.(room, seq, file.id) ?? removeAttachment(client, room, seq, file.id)}>
      <p>{texts.removeFileWarning}</p>
    </Dialog>,
  );

  return (
    <div className="tc-file">
      {PICTURE.test(shown.type) && shown.size <= PICTURE_BYTES_MAX && <Picture {...props} />}
      <div className="tc-file-bar">
        <button type="button" className="tc-caption" title={texts.download} onClick={() => attempt(load().then((blob) => save(blob, name)))}>
          <Icon name="clip" /><bdi className="tc-label">{name}</bdi><small dir="auto">{texts.size(file.size)}</small>
        </button>
        {canChange && <IconButton icon="forward" label={texts.forwardNamed(name)} onClick={() => showDialog(<ForwardDialog {...props} />)} />}
        {canRemove && <IconButton icon="bin" label={texts.removeNamed(name)} onClick={remove} />}
      </div>
    </div>
  );
}

function frameOf({ width, height }: Attachment): CSSProperties | undefined {
  if (!width || !height) return undefined;
  const scale = Math.min(1, PICTURE_PX.width / width, PICTURE_PX.height / height);
  return { width: `${Math.round(width * scale)}px`, height: `${Math.max(PICTURE_PX.least, Math.round(height * scale))}px` };
}

function Picture({ room, message: { seq }, file }: FileProps): ReactElement {
  const { texts, isConnected } = useUi();
  const [isShown, setShown] = useState(false);
  const [isBroken, setBroken] = useState(false);
  // A picture that is missing waits for a connection, and each new connection tries again.
  const { url, error } = useAttachment(room, isConnected || isShown ? file : undefined, { seq, preview: true, ...useScope().source });

  if (error || isBroken) return <div className="tc-picture"><small>{texts.pictureFailed} {error && texts.error(error)}</small></div>;
  return <div className="tc-picture" style={frameOf(file)}>{url && <img src={url} alt="" onLoad={() => setShown(true)} onError={() => setBroken(true)} />}</div>;
}

function ForwardDialog({ room, message, file }: FileProps): ReactElement {
  const { client, texts, notify, isEncrypted, encryption } = useUi();
  const { rooms } = useInboxes().inbox;
  const [chosen, setChosen] = useState("");
  const isPlain = (name: string): boolean => !isEncrypted(name) && rooms.some((item) => item.room === name && !item.encrypted);
  const targets = rooms.filter((item) => item.room !== room && (isPlain(item.room) || encryption?.forward !== undefined));

  async function submit(to: string): Promise<void> {
    const from = { room, seq: message.seq! };
    const plain = isPlain(to);
    const attachment = await (plain && !file.key ? forward(client, from, file, to) : encryption?.forward?.(from, file, to, { plain }));
    const writer = plain ? client : encryption;
    if (!attachment || !writer) throw new Error(texts.locked);

    await writer.timeline(to, {}).send({ text: "" }, { attachments: [attachment] });
  }

  return (
    <Dialog title={texts.forwardNamed(file.name || texts.file)} verb={texts.forward} onSubmit={(field) => submit(field("to"))} onDone={() => notify(texts.forwarded)}>
      <label className="tc-field">
        {texts.to}
        {/* The rooms change their order with each message, so none is chosen in advance. */}
        <select name="to" required onChange={(event) => setChosen(event.currentTarget.value)}>
          <option />
          {targets.map((item) => <option key={item.room} value={item.room}><RoomLabel room={item.room} /></option>)}
        </select>
      </label>
      {file.key && isPlain(chosen) && <p role="alert">{texts.forwardsUnencrypted}</p>}
    </Dialog>
  );
}
