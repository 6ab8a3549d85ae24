// Prints sizes of the SDK with the hooks and without React, minified and gzipped, and fails above a limit.
import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";
import { buildSync } from "esbuild";

const SCREEN = "ChatProvider, useClient, useConnectionState, useInbox, usePresence, useProfiles, useTimeline, useTyping";
const BUNDLES = [
  ["a chat screen", 30_000, `export { browserStore } from "tigerchat"; export { ${SCREEN} } from "tigerchat-react";`],
  ["every export", 32_000, 'export * from "tigerchat"; export * from "tigerchat-react";'],
];

for (const [name, limit, source] of BUNDLES) {
  const stdin = { contents: source, resolveDir: fileURLToPath(new URL("..", import.meta.url)) };
  const { outputFiles } = buildSync({ stdin, bundle: true, external: ["react"], minify: true, format: "esm", platform: "browser", target: "es2022", write: false });
  const { contents } = outputFiles[0];
  const gzipped = gzipSync(contents, { level: 9 }).length;
  console.log(`browser bundle with hooks, ${name}: ${contents.length} bytes minified, ${gzipped} gzipped (limit ${limit})`);
  if (gzipped > limit) process.exitCode = 1;
}
