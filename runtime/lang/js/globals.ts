// Installs the APIs that every program gets in addition to web/index.ts, whether or not its text names them: templates and
// generated code use them too. It is evaluated after the optional modules in web, because streams.ts captures
// Promise.prototype.then and immediate.ts captures setTimeout.
import './web/stream-shortcuts.ts'; // includes streams.ts
import './web/messaging.ts';
import './web/user-timing.ts';
import './web/engine-compression.ts';
import './compression/install.ts';
import './crypto/install.ts';
import './crypto/digest-stream.ts';
import './intl/install.ts';
import './intl/lowercase.ts';
import './intl/normalize.ts';
import './node/buffer.ts';
import './node/process.ts';
import './node/internal/immediate.ts';
import './platform/caches.ts';
import './platform/request-context.ts';
