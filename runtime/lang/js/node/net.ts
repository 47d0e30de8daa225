// node:net. A function can connect to the addresses under `outbound` in its manifest, but cannot listen.
import { isIP, isIPv4, isIPv6 } from '../net/ip.ts';
import { unsupported } from './internal/errors.ts';
import { Socket, connectArguments } from './internal/socket.ts';

export function connect(...args: unknown[]): Socket {
  const [options, listener] = connectArguments(args);
  const socket = new Socket(options);
  if (options.timeout) socket.setTimeout(options.timeout);
  return socket.connect(options, listener);
}

export const { Server, createServer } = unsupported('net', ['Server', 'createServer'], 'a function only receives HTTP requests');
export const { BlockList, SocketAddress } = unsupported('net', ['BlockList', 'SocketAddress']);
export { Socket, Socket as Stream, connect as createConnection, isIP, isIPv4, isIPv6 };

export default { BlockList, Server, Socket, SocketAddress, Stream: Socket, connect, createConnection: connect, createServer, isIP, isIPv4, isIPv6 };
