// A scripted edge and a simulated clock, for tests that decide every frame and every timer.
import assert from "node:assert/strict";
import { Client, ErrorCode } from "tigerchat";

export const SERVER_TIME = 1_900_000_000_000;
export const settle = () => new Promise((resolve) => setImmediate(resolve));

class FakeSocket {
  /** The commands that were not yet taken. */
  commands = [];
  closed = false;

  constructor(url, events) {
    Object.assign(this, { url, events });
  }

  send(text) {
    const { id, as, ...rest } = JSON.parse(text);
    const [method, params] = Object.entries(rest)[0] ?? ["keep-alive"];
    const reply = (result = {}) => this.frame({ id, [method]: result });
    const refuse = (name, more) => this.frame({ id, error: { code: ErrorCode[name], name, temporary: false, ...more } });
    this.commands.push({ method, params, as, reply, refuse });
  }

  close() {
    this.closed = true;
  }

  /** The oldest command, which must have this method. */
  take(method) {
    assert.equal(this.commands[0]?.method, method);
    return this.commands.shift();
  }

  frame(frame) {
    this.events.message(typeof frame === "string" ? frame : JSON.stringify(frame));
    return settle();
  }

  push(push) {
    return this.frame({ push: { room: "r", ...push } });
  }

  event(seq, more) {
    return this.push({ event: { seq: String(seq), epoch: "1", op: String(seq), shard: 1, kind: 1, ...more } });
  }

  cut(code = 1006) {
    this.events.close(code);
    return settle();
  }
}

export function setUp(t, options) {
  t.mock.timers.enable({ apis: ["setTimeout", "setInterval"] });
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const sockets = [];
  const socket = (url, _subprotocol, events) => sockets[sockets.push(new FakeSocket(url, events)) - 1];
  const client = new Client({ url: "http://edge.test", token: "t", socket, ...options });
  t.after(() => client.close());

  async function advance(ms) {
    for (let left = ms; left > 0; left -= 50) {
      now += Math.min(left, 50);
      t.mock.timers.tick(Math.min(left, 50));
      await settle();
    }
  }

  let opened = 0;
  /** Waits for the next socket, and opens it. */
  async function open() {
    await settle();
    for (let waited = 0; sockets.length === opened; waited += 50) {
      assert.ok(waited <= 60_000, "the client did not reconnect");
      await advance(50);
    }
    const next = sockets[opened++];
    next.events.open();
    return next;
  }

  async function connect(session, tenant = 1) {
    const next = await open();
    next.login = next.take("connect");
    const limits = { frame: 65536, body: 16384, inflight: 1024, questions: 16, rooms: 200 };
    await next.login.reply({ user: "ada", cluster: "c1", ping_ms: 25000, server_time: String(SERVER_TIME + now), limits, ...session });
    if (client.state.status !== "connected" && next.commands[0]?.method === "whoami") await next.take("whoami").reply({ tenant });
    return next;
  }

  /** Time passes, but no timer runs, as in a frozen page. */
  const freeze = (ms) => (now += ms);
  return { client, sockets, advance, freeze, open, connect, now: () => now };
}

/** Records how a promise ends, as `value` or `error`. */
export function watch(promise) {
  const outcome = {};
  promise.then((value) => (outcome.value = value), (error) => (outcome.error = error));
  return outcome;
}
