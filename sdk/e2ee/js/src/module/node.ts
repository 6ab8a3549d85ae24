import { readFile } from "node:fs/promises";

export function fetchModule(url: URL | string): Promise<Response | BufferSource> {
  return readFile(url);
}
