// A WebSocket client on node:http, because the global one takes no TLS options.
import { createHash, randomBytes } from "node:crypto";
import { request as httpRequest } from "node:http";
import { request as httpsRequest } from "node:https";
import type { Socket as TcpSocket } from "node:net";
import type { SecureContextOptions } from "node:tls";
import type { OpenSocket, Socket, SocketEvents } from "../link.js";
import { encodeFrame, FrameReader, Opcode } from "./frames.js";

const HANDSHAKE_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const NORMAL = Buffer.from([0x03, 0xe8]);
const NO_STATUS = 1005;
const ABNORMAL = 1006;

/** The WebSocket that a client uses on Node.js. Pass it as `socket` to set TLS options, such as a private `ca`. */
export function nodeSocket(tls: SecureContextOptions = {}): OpenSocket {
  return (url, subprotocol, events) => new NodeSocket(url, subprotocol, events, tls);
}

class NodeSocket implements Socket {
  readonly #events: SocketEvents;
  readonly #abortHandshake: () => void;
  readonly #reader = new FrameReader();
  readonly #decoder = new TextDecoder("utf-8", { fatal: true });
  #stream?: TcpSocket;
  #closed = false;

  constructor(url: string, subprotocol: string, events: SocketEvents, tls: SecureContextOptions) {
    this.#events = events;
    const key = randomBytes(16).toString("base64");
    const headers = {
      Connection: "Upgrade",
      Upgrade: "websocket",
      "Sec-WebSocket-Version": "13",
      "Sec-WebSocket-Key": key,
      "Sec-WebSocket-Protocol": subprotocol,
    };
    const request = (url.startsWith("wss:") ? httpsRequest : httpRequest)(url.replace("ws", "http"), { ...tls, headers, agent: false });
    this.#abortHandshake = () => request.destroy();
    request.on("error", (error) => this.#end(ABNORMAL, describe(error)));
    request.on("response", ({ statusCode }) => this.#end(ABNORMAL, new Error(`the server answered with HTTP status ${statusCode}`)));
    request.on("upgrade", (response, stream, head) => {
      stream.on("error", (error) => this.#end(ABNORMAL, error));
      if (response.headers["sec-websocket-accept"] !== createHash("sha1").update(key + HANDSHAKE_GUID).digest("base64")) {
        stream.destroy();
        return this.#end(ABNORMAL, new Error("the server's WebSocket handshake is not valid"));
      }
      this.#stream = stream.setNoDelay();
      stream.on("data", (chunk: Buffer) => this.#receive(chunk));
      stream.on("end", () => this.#end(ABNORMAL));
      stream.on("close", () => this.#end(ABNORMAL));
      events.open();
      this.#receive(head);
    });
    request.end();
  }

  send(text: string): void {
    this.#write(Opcode.text, text);
  }

  close(): void {
    if (this.#closed) return;
    this.#write(Opcode.close, NORMAL);
    this.#closed = true;
    const stream = this.#stream;
    if (!stream) return this.#abortHandshake();
    // The peer may be dead, so nothing waits for its answer.
    stream.uncork();
    stream.destroy();
  }

  #write(opcode: number, payload: string | Buffer): void {
    const stream = this.#stream;
    if (this.#closed || !stream?.writable) return;
    // The frames of one turn of the event loop share a system call.
    if (!stream.writableCorked) {
      stream.cork();
      process.nextTick(() => stream.uncork());
    }
    stream.write(encodeFrame(opcode, payload));
  }

  #receive(chunk: Buffer): void {
    try {
      for (const { opcode, payload } of this.#reader.read(chunk)) {
        if (this.#closed) return;
        if (opcode === Opcode.text) this.#events.message(this.#decoder.decode(payload));
        else if (opcode === Opcode.ping) this.#write(Opcode.pong, payload);
        else if (opcode === Opcode.close) this.#end(payload.length >= 2 ? payload.readUInt16BE() : NO_STATUS);
      }
    } catch (error) {
      this.#end(ABNORMAL, error as Error);
    }
  }

  #end(code: number, cause?: Error): void {
    if (this.#closed) return;
    this.close();
    this.#events.close(code, cause);
  }
}

/** A host with several addresses fails with an error that has no message of its own. */
function describe(error: Error): Error {
  return error instanceof AggregateError && error.errors[0] instanceof Error ? error.errors[0] : error;
}
