// Serves the Worker in the current directory at the address in the first argument, with the bindings of its wrangler.json.
const { Miniflare } = require('miniflare');

const [host, port] = process.argv[2].split(':');
const common = { modules: true, compatibilityDate: '2026-01-01', compatibilityFlags: ['nodejs_compat'] };

// Miniflare stops its workerd when this process gets SIGTERM.
void new Miniflare({
  host,
  port: Number(port),
  cf: false,
  defaultPersistRoot: 'data',
  workers: [
    {
      ...common,
      scriptPath: 'app.js',
      kvNamespaces: ['KV'],
      d1Databases: ['DB'],
      r2Buckets: ['FILES'],
      queueProducers: ['JOBS'],
      durableObjects: { ROOM: { className: 'Room', useSQLite: true } },
      serviceBindings: { CALLEE: 'callee' },
    },
    { ...common, name: 'callee', modulesRoot: __dirname, scriptPath: `${__dirname}/callee/app.js` },
  ],
}).ready;
