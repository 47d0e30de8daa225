// A transport moves HTTP messages between the program and the outside.
import { hasHost } from '../host.ts';
import type { Client } from '../web/client-signal.ts';
import type { Entry, HeaderList } from '../web/headers.ts';
import type { Bytes, Payload, Source } from '../web/source.ts';
import { engineTransport } from './engine-transport.ts';
import { hostTransport } from './host-transport.ts';
import type { Reply, ServiceRequest } from './reply.ts';

export interface Outgoing {
  method: string;
  url: string;
  headers: HeaderList;
  payload: Payload | null;
  signal: AbortSignal | undefined;
  /** Whether a compressed response is left as it is. */
  raw: boolean;
}

export interface Incoming {
  status: number;
  statusText: string;
  /** The values of a HeaderList. */
  headers: Iterable<Entry>;
  body: Source | null;
}

export interface Transport {
  /** Returns the headers of the client's request as the values of a HeaderList, or as the result of http.headerText. */
  requestHeaders(): Iterable<Entry> | Bytes;
  requestBody(): Source;
  /** Is called once for each request. Returns undefined if its signal never aborts. */
  newClient?(): Client | undefined;
  /** Sends the response, and returns the value for the engine's respondWith. Undefined headers stand for plain text. */
  respond(status: number, headers: HeaderList | undefined, payload: Payload): Response | Promise<Response>;
  /** Sends one request without following redirects. */
  send(request: Outgoing): Promise<Incoming>;
  /** Is a cheaper way than fetch to call a service of the node. It returns undefined for a request that needs fetch. */
  callService?(request: ServiceRequest): Promise<Reply> | undefined;
}

export const transport: Transport = hasHost ? hostTransport : engineTransport;
