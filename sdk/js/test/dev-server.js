// Starts the `tigerchat` that TIGERCHAT names as a development cluster, on free ports and with temporary data.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";

export async function startDev() {
  const binary = process.env.TIGERCHAT;
  if (!binary) throw new Error("set TIGERCHAT to the path of the tigerchat binary");
  const flags = ["dev", "--ephemeral", "--port", "0", "--line-port", "0", "--log-level", "error"];
  const child = spawn(binary, flags, { stdio: ["ignore", "pipe", "inherit"] });
  const exited = once(child, "exit");
  let url;
  const linePort = await new Promise((resolve, reject) => {
    exited.then(([code]) => reject(new Error(`tigerchat dev exited with ${code}`)), reject);
    createInterface({ input: child.stdout }).on("line", (line) => {
      url ??= /http:\/\/[\w.]+:\d+/.exec(line)?.[0];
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
