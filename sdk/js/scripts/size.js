// Prints the size of the whole browser entry point, minified and gzipped, and fails above the limit.
import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";
import { buildSync } from "esbuild";

const LIMIT = 30_000;

const stdin = { contents: 'export * from "tigerchat";', resolveDir: fileURLToPath(new URL("..", import.meta.url)) };
const { outputFiles } = buildSync({ stdin, bundle: true, minify: true, format: "esm", platform: "browser", target: "es2022", write: false });
const { contents } = outputFiles[0];
const gzipped = gzipSync(contents, { level: 9 }).length;
console.log(`browser bundle: ${contents.length} bytes minified, ${gzipped} gzipped (limit ${LIMIT})`);
if (gzipped > LIMIT) process.exitCode = 1;
