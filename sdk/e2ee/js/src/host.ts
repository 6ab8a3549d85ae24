// The IO of the WebAssembly device: its store, its calls and its timer.
//
// Invariant: nothing of an output leaves before its writes are durable.
import { fetchModule } from "#fetch-module";
import { type Client, ClientError, type Method, type WireError } from "tigerchat";
import init, { Device } from "../wasm/device.js";
import { toError, toFailure } from "./errors.js";
import { failureWrites } from "./failures.js";
import type { Draft, Event, Input, Output } from "./messages.js";
import type { Store } from "./stores/store.js";

export interface HostSetup {
  client: Client;
  store: Store;
  options: Record<string, unknown>;
  wasm?: URL | string | Uint8Array;
  /** The device that the application has opened, if this host takes it over. */
  device?: string;
}

let loaded: Promise<unknown> | undefined;

function load(source: HostSetup["wasm"] = new URL("../wasm/device_bg.wasm", import.meta.url)): Promise<unknown> {
  return (loaded ??= init({ module_or_path: source instanceof Uint8Array ? source : fetchModule(source) }).catch((cause: unknown) => {
    loaded = undefined;
    throw new ClientError("invalid_argument", "the WebAssembly module cannot be loaded; the option `wasm` gives its URL", cause);
  }));
}

export function storeFailed(cause: unknown): never {
  throw new ClientError("store_failed", "the encryption store has failed", cause);
}

/** The device throws its failures as JSON. Anything else is a bug in it. */
function failureOf(thrown: unknown): WireError {
  if (typeof thrown !== "string") throw thrown;
  return JSON.parse(thrown) as WireError;
}

export class Host {
  readonly #setup: HostSetup;
  readonly #pending: ReadonlyMap<string, Draft>;
  readonly #onEvents: (events: Event[]) => void;
  readonly #inputs: Input[] = [];
  /** The calls in flight. One that outlived its connection could reach a restored cluster. */
  readonly #calls = new Set<AbortController>();
  #wake?: () => void;

  constructor(setup: HostSetup, pending: ReadonlyMap<string, Draft>, onEvents: (events: Event[]) => void) {
    this.#setup = setup;
    this.#pending = pending;
    this.#onEvents = onEvents;
  }

  push(input: Input): void {
    this.#inputs.push(input);
    this.#wake?.();
  }

  /** Runs the device until the signal is aborted, or the store fails. */
  async run(signal: AbortSignal): Promise<void> {
    const { client, store } = this.#setup;
    const device = await this.#open();
    const abortCalls = (): void => this.#calls.forEach((call) => call.abort());
    const stops = [
      abortCalls,
      client.on("state", ({ status }) => {
        if (status === "connected") this.push("connected");
        else abortCalls();
        this.push(this.#connectionInput());
      }),
      client.on("room_changed", (change) => this.push({ changed: [change.room, change.removed ? null : Number(change.head)] })),
    ];
    this.#inputs.unshift(this.#connectionInput());
    signal.addEventListener("abort", () => this.#wake?.());
    let hasTrapped = false;
    try {
      while (!signal.aborted) {
        const refusals = this.#inputs.splice(0).flatMap((input) => this.#handle(device, input));
        const { writes, reads, calls, events, wake_at } = JSON.parse(device.poll(Date.now())) as Output;
        // A draft leaves the outbox in the transaction that records its failure. A removed device clears the records too.
        writes.unshift(...failureWrites(events, this.#pending));
        if (writes.length > 0) await store.apply(writes).catch(storeFailed);
        for (const call of calls) void this.#call(call);
        for (const { id, room, from, to } of reads) this.#inputs.unshift({ texts: [id, await store.texts(room, from, to).catch(storeFailed)] });
        if (refusals.length + events.length > 0) this.#onEvents([...refusals, ...events]);
        if (this.#inputs.length === 0 && !signal.aborted) await this.#sleep(wake_at - Date.now());
      }
    } catch (error) {
      hasTrapped = error instanceof WebAssembly.RuntimeError;
      throw hasTrapped ? new ClientError("closed", `the WebAssembly device has trapped: ${String(error)}`, error) : error;
    } finally {
      for (const stop of stops) stop();
      // A trap leaves the device borrowed, so freeing it would throw and hide the cause.
      if (!hasTrapped) device.free();
    }
  }

  #connectionInput(): Input {
    const { state, cluster = "" } = this.#setup.client;
    return state.status === "connected" ? { cluster } : "offline";
  }

  async #open(): Promise<Device> {
    const { client, store, options, wasm, device } = this.#setup;
    const [records] = await Promise.all([store.records().catch(storeFailed), load(wasm)]);

    // The last leader may have closed before it reported a removal. This tab's options must not admit a new device then.
    if (device !== undefined && device !== (JSON.parse(records.keys ?? "{}") as { device?: string }).device) {
      throw toError({ code: 20_005, name: "device_removed", message: "this device is no longer in its store", temporary: false });
    }

    try {
      return new Device(client.user ?? "", JSON.stringify(options), JSON.stringify(records));
    } catch (thrown) {
      throw toError(failureOf(thrown));
    }
  }

  #handle(device: Device, input: Input): Event[] {
    try {
      device.handle(Date.now(), JSON.stringify(input));
      return [];
    } catch (thrown) {
      const outcome = { Err: failureOf(thrown) };
      // Without an answer, the device would delete the texts that it is about to hide.
      if (typeof input === "object" && "texts" in input) storeFailed(toError(outcome.Err));
      if (typeof input === "object" && "command" in input) return [{ type: "done", id: input.command[0], outcome }];
      return typeof input === "object" && "reply" in input ? this.#handle(device, { reply: [input.reply[0], outcome] }) : [];
    }
  }

  async #call({ id, method, params }: Output["calls"][number]): Promise<void> {
    const [{ client }, call] = [this.#setup, new AbortController()];
    if (client.state.status !== "connected") call.abort();
    this.#calls.add(call);
    try {
      // The device must learn of slow mode, so that other writes can overtake the message.
      const retry = method !== "publish";
      this.push({ reply: [id, { Ok: await client.call(method as Method, params, { signal: call.signal, retry }) }] });
    } catch (error) {
      this.push({ reply: [id, { Err: toFailure(error) }] });
    }
    this.#calls.delete(call);
  }

  async #sleep(ms: number): Promise<void> {
    let timer: ReturnType<typeof setTimeout> | undefined;
    await new Promise<void>((resolve) => (timer = setTimeout((this.#wake = resolve), Math.max(ms, 0))));
    clearTimeout(timer);
  }
}
