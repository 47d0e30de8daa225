// node:os describes the sandbox. It reveals nothing about the machine.
import { unsupported } from './internal/errors.ts';

export = {
  ...unsupported('os', ['getPriority', 'setPriority', 'userInfo']),
  EOL: '\n',
  devNull: '/dev/null',
  constants: { errno: {}, signals: { SIGHUP: 1, SIGINT: 2, SIGQUIT: 3, SIGKILL: 9, SIGTERM: 15 } },
  arch: () => 'wasm32',
  availableParallelism: () => 1,
  cpus: () => [],
  endianness: () => 'LE',
  freemem: () => 0,
  homedir: () => '/',
  hostname: () => 'localhost',
  loadavg: () => [0, 0, 0],
  machine: () => 'wasm32',
  networkInterfaces: () => ({}),
  platform: () => 'linux',
  release: () => '',
  tmpdir: () => '/tmp',
  totalmem: () => 0,
  type: () => 'Linux',
  uptime: () => 0,
  version: () => '',
};
