// Installs the Web APIs that the runtime itself needs. globals.ts adds the others.
import '../runtime/engine.ts'; // captures the engine's globals before they are replaced
import './abort.ts';
import './blob-garbage.ts';
import './corrections.ts';
import './json.ts';
import './stack-trace.ts';
import './text-encoder.ts';
import { logException } from '../runtime/console.ts';
import { define, defineInterfaces } from './define.ts';
import { fetch } from './fetch.ts';
import { Headers } from './headers.ts';
import { Request } from './request.ts';
import { Response } from './response.ts';
import { timerFunctions } from './timers.ts';

defineInterfaces({ Headers, Request, Response });

define(globalThis, {
  ...timerFunctions,
  fetch,
  global: globalThis,
  navigator: { userAgent: 'Perigee', hardwareConcurrency: 1, language: 'en', languages: ['en'], platform: '' },
  reportError: logException,
  WebSocket: function WebSocket() {
    throw new TypeError('WebSocket is only available if the text of the program contains that name');
  },
});
