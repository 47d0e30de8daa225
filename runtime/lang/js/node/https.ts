import { clientFunctions, Agent as HTTPAgent } from './http/client.ts';
import { unsupported } from './internal/errors.ts';

class Agent extends HTTPAgent {
  override protocol = 'https:';
  override defaultPort = 443;
}

const https = {
  ...clientFunctions('https:', (): Agent => https.globalAgent),
  ...unsupported('https', ['Server', 'createServer'], 'the gateway terminates TLS, so use http.createServer'),
  Agent,
  globalAgent: new Agent({ keepAlive: true }),
};

export = https;
