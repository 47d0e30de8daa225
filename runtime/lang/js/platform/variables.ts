// Bindings that are derived from the variable or secret of the same name, and placeholders for unsupported ones.
import { env } from '../runtime/env.ts';
import { bind, config } from './config.ts';

if (config.globals) Object.assign(globalThis, env);

bind('json', ({ name }) => JSON.parse(String(env[name])));

// Nodes set this variable. Elsewhere, as in a portable component, there is no revision.
bind('version', ({ name }) => JSON.parse(String(env[name] ?? '{}')));

bind('secret', ({ name }): Perigee.Secret => {
  const value = String(env[name]);
  return { get: async () => value };
});

bind('hyperdrive', ({ name }): Perigee.Hyperdrive => {
  const connectionString = String(env[name]).trim();
  if (!URL.canParse(connectionString)) throw new TypeError(`the secret ${name} must be a connection string such as postgres://user:password@host/database`);
  const url = new URL(connectionString);
  const [user, password, database] = [url.username, url.password, url.pathname.slice(1)].map(decodeURIComponent);
  return { connectionString, host: url.hostname, port: Number(url.port) || (url.protocol === 'mysql:' ? 3306 : 5432), user, password, database };
});

bind('unsupported', ({ name }) => new Proxy({}, {
  get(target, key) {
    if (typeof key === 'symbol' || key in target || key === 'then' || key === 'toJSON') return Reflect.get(target, key);
    throw new TypeError(`Perigee does not support the binding ${name}: see docs/start/migrate.md`);
  },
}));
