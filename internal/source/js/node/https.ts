import { clientFunctions, Agent as HTTPAgent } from './http/client.ts';
import { unsupported } from './internal/errors.ts';

class Agent extends HTTPAgent {
  override protocol = 'https:';
  override defaultPort = 443;
}

export = {
  ...clientFunctions('https:'),
  ...unsupported('https', ['Server', 'createServer'], 'the gateway terminates TLS, so use http.createServer'),
  Agent,
  globalAgent: new Agent(),
};
