export function fetchModule(url: URL | string | undefined, packaged: () => URL): Promise<Response | BufferSource> {
  return fetch(url ?? packaged());
}
