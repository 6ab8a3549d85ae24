// The search box, and the dialog with its hits.
import { type KeyboardEvent, type ReactElement, type ReactNode, useLayoutEffect, useRef } from "react";
import { isError } from "tigerchat";
import type { SearchHit } from "tigerchat/search";
import { useSearch } from "../search.js";
import { Button } from "./base/buttons.js";
import { Dialog } from "./base/dialog.js";
import { isForInputMethod } from "./base/dom.js";
import { RoomLabel, usePeople } from "./base/people.js";
import { dateOf, richText } from "./base/text.js";
import { useUi } from "./context.js";

/** The most characters that are shown before the first match. */
const LEAD_MAX = 80;

export interface SearchBoxProps {
  onSelect: (room: string, seq: string) => void;
}

export function SearchBox({ onSelect }: SearchBoxProps): ReactElement {
  const { texts, showDialog } = useUi();

  function onKeyDown(event: KeyboardEvent<HTMLInputElement>): void {
    const query = event.currentTarget.value.trim();
    if (event.key !== "Enter" || isForInputMethod(event) || !query) return;
    event.preventDefault();
    showDialog(<Hits query={query} onSelect={onSelect} />);
  }

  return <div role="search"><input className="tc-query" type="search" enterKeyHint="search" placeholder={texts.search} aria-label={texts.search} onKeyDown={onKeyDown} /></div>;
}

function Hits({ query, onSelect }: { query: string } & SearchBoxProps): ReactElement {
  const { texts, lang, isEncrypted } = useUi();
  const { status, error, hits: reported, hasMore, partial, loadMore } = useSearch({ query });
  // The server cannot read an encrypted room, so it would have written such a hit itself.
  const hits = reported.filter(({ room }) => !isEncrypted(room));
  const authors = usePeople(hits.map(({ user }) => user));
  const list = useRef<HTMLUListElement>(null);

  // The first hit of each page takes the focus.
  const shown = useRef(0);
  useLayoutEffect(() => {
    list.current!.querySelectorAll("button")[shown.current]?.focus();
    shown.current = hits.length;
  }, [hits.length]);

  function select({ room, seq }: SearchHit): void {
    list.current!.closest("dialog")!.close();
    onSelect(room, seq);
  }

  const problem = error && (isError(error, "unsupported") ? richText(texts.noSearch) : texts.error(error));
  return (
    <Dialog title={query} className="tc-wide">
      <p className="tc-text" role="status">{problem ?? (status === "loading" ? texts.searching : partial ? texts.partialHits : texts.hits(hits.length))}</p>
      <ul ref={list} className="tc-hits">
        {hits.map((hit, index) => (
          <li key={index}>
            <button type="button" onClick={() => select(hit)}>
              <small><bdi><RoomLabel room={hit.room} /></bdi> · <bdi>{authors[index]!.name}</bdi> · <bdi>{dateOf(hit.time).toLocaleString(lang)}</bdi></small>
              <span className="tc-excerpt" dir="auto">{marked(hit)}</span>
            </button>
          </li>
        ))}
      </ul>
      {hasMore && <Button onClick={loadMore}>{texts.more}</Button>}
    </Dialog>
  );
}

function marked({ text, highlights }: SearchHit): ReactNode[] {
  let at = Math.max(0, (highlights[0]?.start ?? 0) - LEAD_MAX);
  // The excerpt must not begin inside a surrogate pair.
  if (text.codePointAt(at - 1)! > 0xffff) at--;

  const parts: ReactNode[] = [at > 0 && "…"];
  for (const { start, end } of highlights) {
    parts.push(text.slice(at, start), <mark key={parts.length}>{text.slice(Math.max(at, start), end)}</mark>);
    at = Math.max(at, end);
  }
  return [...parts, text.slice(at)];
}
