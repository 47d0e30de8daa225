// cloudflare:email

/** A MIME message with its envelope. Unlike on Workers, raw is readable, because a module of the project sends it. */
export class EmailMessage implements Perigee.EmailMessage {
  constructor(readonly from: string, readonly to: string, readonly raw: string | ReadableStream<Uint8Array>) {}
}
