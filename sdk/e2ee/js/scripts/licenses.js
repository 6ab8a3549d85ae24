// Prints the license texts of the crates in wasm/DEPENDENCIES.txt, each text once. The input is the output of `cargo metadata`.
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { json } from "node:stream/consumers";

const read = (path) => readFileSync(new URL(path, import.meta.url), "utf8");

/** For a crate that is published without its text. */
function standardText({ name, license, authors }) {
  if (license === "Apache-2.0") return read("../LICENSE-APACHE");
  if (license === "MPL-2.0") return read("MPL-2.0.txt");

  assert(license === "MIT" && authors.length > 0, `${name} has no text for its license, ${license}`);
  return read("../LICENSE-MIT").replace(/^Copyright .*/m, `Copyright (c) ${authors.join(", ")}`);
}

function textsOf(crate) {
  const folder = dirname(crate.manifest_path);
  const names = readdirSync(folder).filter((name) => /^(licen[cs]e|unlicense|copying|copyright|notice)/i.test(name));
  return names.length > 0 ? names.sort().map((name) => readFileSync(join(folder, name), "utf8")) : [standardText(crate)];
}

const { packages } = await json(process.stdin);
const cratesByText = new Map([[read("../LICENSE-APACHE").trim(), ["Rust's standard library"]]]);
for (const line of read("../wasm/DEPENDENCIES.txt").trim().split("\n")) {
  const crate = packages.find(({ name, version }) => line.startsWith(`${name} v${version} `));
  for (const text of textsOf(crate).map((it) => it.trim())) {
    cratesByText.set(text, [...(cratesByText.get(text) ?? []), line]);
  }
}

console.log("The licenses of the code in device_bg.wasm. The source of each crate is at https://crates.io/crates/NAME/VERSION.");
for (const [text, crates] of cratesByText) console.log(`\n${"=".repeat(80)}\n${crates.join("\n")}\n\n${text}`);
