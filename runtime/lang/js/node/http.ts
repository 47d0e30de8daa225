// node:http. Servers get their requests from the gateway (http/bridge.ts), and clients use fetch (http/client.ts).
import STATUS_CODES from '../../modules/npm/statuses.js';
import { Agent, clientFunctions, ClientRequest } from './http/client.ts';
import { IncomingMessage } from './http/incoming.ts';
import { OutgoingMessage, validateHeaderName, validateHeaderValue } from './http/outgoing.ts';
import { ServerResponse } from './http/response.ts';
import { Server } from './http/server.ts';

const METHODS = [
  'ACL', 'BIND', 'CHECKOUT', 'CONNECT', 'COPY', 'DELETE', 'GET', 'HEAD', 'LINK', 'LOCK', 'M-SEARCH', 'MERGE', 'MKACTIVITY', 'MKCALENDAR',
  'MKCOL', 'MOVE', 'NOTIFY', 'OPTIONS', 'PATCH', 'POST', 'PROPFIND', 'PROPPATCH', 'PURGE', 'PUT', 'QUERY', 'REBIND', 'REPORT', 'SEARCH',
  'SOURCE', 'SUBSCRIBE', 'TRACE', 'UNBIND', 'UNLINK', 'UNLOCK', 'UNSUBSCRIBE',
];

/** The constructors of Node.js are plain functions. Programs call them without `new`, and inherit with `Parent.call(this)`. */
function callable<T extends abstract new (...args: never[]) => object>(Class: T): T {
  return new Proxy(Class, {
    apply(_, self, args) {
      const instance = Reflect.construct(Class, args);
      return self instanceof Class ? Object.assign(self, instance) : instance;
    },
  });
}

const http = {
  ...clientFunctions('http:', (): Agent => http.globalAgent),
  Agent: callable(Agent),
  ClientRequest,
  IncomingMessage: callable(IncomingMessage),
  METHODS,
  OutgoingMessage: callable(OutgoingMessage),
  STATUS_CODES,
  Server: callable(Server),
  ServerResponse: callable(ServerResponse),
  createServer: (...args: ConstructorParameters<typeof Server>) => new Server(...args),
  globalAgent: new Agent({ keepAlive: true }),
  maxHeaderSize: 16384,
  validateHeaderName,
  validateHeaderValue,
};

export = http;
