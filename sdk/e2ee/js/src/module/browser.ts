export function fetchModule(url: URL | string): Promise<Response | BufferSource> {
  return fetch(url);
}
