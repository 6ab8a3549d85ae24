import { type CallOptions, Client, type Method, type Params, type Result } from "tigerchat";

/** `tigerchat dev` signs URLs of its own address. The page may have another, as behind a proxy, and may reach only that. */
export class PageClient extends Client {
  override call<M extends Method>(method: M, params: Params<M>, options?: CallOptions): Promise<Result<M>> {
    const reply = super.call(method, params, options);
    if (method !== "upload" && method !== "download") return reply;
    return reply.then((result) => ({ ...result, url: (result as Result<"download">).url.replace(/^.*?\/(?=dev\/files\/)/, new URL(".", location.href).href) }));
  }
}
