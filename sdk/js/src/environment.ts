import { ClientError } from "./errors.js";

/** Resolves a path as `fetch` does in a page or a worker. `chat.example.com` is more likely a host than a path, and stays an error. */
function resolve(address: string): string {
  try {
    return /^[./]/.test(address) ? new URL(address, globalThis.document?.baseURI ?? location.href).href : address;
  } catch {
    return address;
  }
}

/** The URLs of one route on each edge. An address may have a path prefix, and may already end with `/v1/ws`. */
export function endpoints(addresses: string | string[], route: "ws" | "rpc"): string[] {
  const list = [addresses].flat();
  if (list.length === 0) throw new ClientError("invalid_argument", "url must name at least one edge");
  return list.map((address) => {
    const parts = /^(?:http|ws)(s?:\/\/[^/?#@\s]+(?:\/[^?#\s]*?)??)(?:\/v1\/ws)?\/?$/.exec(resolve(address));
    if (!parts) {
      throw new ClientError("invalid_argument", "url must begin with http(s):// or ws(s)://, or in a page with / or ./, and have no password, query or fragment");
    }
    return `${route === "ws" ? "ws" : "http"}${parts[1]}/v1/${route}`;
  });
}

/** Calls `listener` when a page becomes visible, is unfrozen or goes online. Returns a function that stops that. */
export function onWake(listener: () => void): () => void {
  const page = globalThis.document as Document | undefined;
  if (!page) return () => {};

  const stopVisibility = onVisibilityChange(() => page.hidden || listener());
  page.addEventListener("resume", listener);
  addEventListener("online", listener);
  return () => {
    stopVisibility();
    page.removeEventListener("resume", listener);
    globalThis.removeEventListener?.("online", listener);
  };
}

/** Calls `listener` when a page is hidden or shown. Returns a function that stops that. */
export function onVisibilityChange(listener: () => void): () => void {
  const page = globalThis.document as Document | undefined;
  page?.addEventListener("visibilitychange", listener);
  return () => page?.removeEventListener("visibilitychange", listener);
}
