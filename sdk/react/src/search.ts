"use client";
// Search as a hook.
import { useCallback, useEffect, useMemo, useState } from "react";
import { search, type SearchHit, type SearchQuery } from "tigerchat/search";
import { useClient } from "./provider.js";

export interface SearchValue {
  status: "loading" | "ready" | "failed";
  hits: readonly SearchHit[];
  hasMore: boolean;
  /** A shard did not answer for one of the pages, so hits may be missing. */
  partial?: boolean;
  error?: Error;
}

const EMPTY: SearchValue = { status: "ready", hits: [], hasMore: false };
const LOADING: SearchValue = { ...EMPTY, status: "loading" };

/** The hits for a query, which may be a new object at each render. Another query cancels the last, and an empty one has no hits. Leave `query` out to use only filters. */
export function useSearch(query: Partial<Omit<SearchQuery, "cursor">>): SearchValue & { loadMore: () => void } {
  const client = useClient();
  const text = query.query?.trim() !== "" && JSON.stringify(query);
  const request = useMemo(() => client && text && { client, query: JSON.parse(text) as SearchQuery }, [client, text]);
  const [result, setResult] = useState<{ request: object; value: SearchValue; cursor?: string; wantsMore?: boolean }>();
  const current = result?.request === request ? result : undefined;
  const isDue = !current || current.wantsMore;

  useEffect(() => {
    if (!request || !isDue) return;
    const controller = new AbortController();
    const { value = EMPTY, cursor } = current ?? {};
    search(request.client, { ...request.query, cursor }, controller).then(
      ({ hits, cursor, partial = value.partial }) => {
        setResult({ request, cursor, value: { status: "ready", hits: [...value.hits, ...hits], hasMore: Boolean(cursor), partial } });
      },
      (error: Error) => controller.signal.aborted || setResult({ request, cursor, value: { ...value, status: "failed", error } }),
    );
    return () => controller.abort();
  }, [request, isDue, current]);

  const loadMore = useCallback(() => {
    setResult((old) => (old?.cursor && !old.wantsMore ? { ...old, wantsMore: true, value: { ...old.value, status: "loading", error: undefined } } : old));
  }, []);
  return { ...(current?.value ?? (text ? LOADING : EMPTY)), loadMore };
}
