// Starts the `tigerchat` that TIGERCHAT names as a development cluster, on free ports and with temporary data.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { setTimeout as delay } from "node:timers/promises";

/** @param {string[]} more Further flags. */
export async function startDev(...more) {
  const binary = process.env.TIGERCHAT;
  if (!binary) throw new Error("set TIGERCHAT to the path of the tigerchat binary");
  const flags = ["dev", "--ephemeral", "--port", "0", "--line-port", "0", "--log-level", "error", ...more];
  const child = spawn(binary, flags, { stdio: ["ignore", "pipe", "inherit"] });
  const exited = once(child, "exit");
  let url = "";
  const linePort = await new Promise((resolve, reject) => {
    exited.then(([code]) => reject(new Error(`tigerchat dev exited with ${code}`)), reject);
    createInterface({ input: child.stdout }).on("line", (line) => {
      url ||= /http:\/\/[\w.]+:\d+/.exec(line)?.[0] ?? "";
      const port = / nc \S+ (\d+)/.exec(line)?.[1];
      if (port) resolve(Number(port));
    });
  });
  const stop = async () => {
    child.kill("SIGINT");
    await exited;
  };
  return { url, linePort, stop };
}

/** Kills the primary, waits for its successor, and starts it again. */
export async function failOver(url, whileDown = async () => {}) {
  async function primaryExcept(old) {
    for (;; await delay(50)) {
      const { replicas } = await (await fetch(`${url}/dev/replicas`)).json();
      const primary = replicas.find(({ id, primary }) => primary && id !== old);
      if (primary) return primary.id;
    }
  }
  const id = await primaryExcept();
  const post = async (action) => assert.ok((await fetch(`${url}/dev/replicas/${id}/${action}`, { method: "POST" })).ok);
  await post("kill");
  await whileDown();
  await primaryExcept(id);
  await post("start");
}
