// The request of a binding to a service of the node, and its reply. platform/node-service.ts sends it.
import { decodeText } from '../host.ts';
import type { Entry } from '../web/headers.ts';
import type { Caller } from '../web/stack-trace.ts';

export interface ServiceRequest {
  /** An error of the call names it in its stack. */
  caller?: Caller;
  method: string;
  /** The URL and the headers are not validated, so whatever the program has supplied must be encoded. */
  url: string;
  headers?: Entry[];
  body?: BodyInit | null;
  /** The headers that the reply must have, as lowercase names that commas separate. */
  wanted?: string;
  /** Whether a successful reply has a response instead of a text. */
  streams?: boolean;
}

export interface Reply {
  status: number;
  /** Exists only if the request wants headers. */
  headers: Record<string, string | undefined>;
  /** The body, including a byte order mark. */
  text: string;
  /** Only its body is meaningful. */
  response?: Response;
}

const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

/** Completes a reply with the body of a response. */
export function withBody(reply: Reply, response: Response, { streams }: ServiceRequest): Reply | Promise<Reply> {
  if (streams && reply.status < 300) {
    reply.response = response;
    return reply;
  }

  return response.arrayBuffer().then((body) => {
    reply.text = decodeText(decoder, new Uint8Array(body));
    return reply;
  });
}

export function replyOf(response: Response, request: ServiceRequest): Reply | Promise<Reply> {
  const headers = request.wanted ? Object.fromEntries(response.headers) : {};
  return withBody({ status: response.status, headers, text: '' }, response, request);
}
