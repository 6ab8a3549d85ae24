import { readFile } from "node:fs/promises";

export function fetchModule(url: URL | string | undefined, packaged: () => URL): Promise<Response | BufferSource> {
  return readFile(url ?? packaged());
}
