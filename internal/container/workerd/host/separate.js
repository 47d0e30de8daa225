// Takes the place of main.js for a script whose requests each need their own context (host.go). workerd cleans up after them.
import { Response } from './bindings.js';
import './encoder.js';
import { accountForNativeObjects, collectGarbage } from './garbage.js';
import program from './source.js';

/** The configuration declares this class for every script. */
export class Host {}

/** @param {Notice} notice */
function report({ left = [], timedOut = [], collect }) {
  if (collect) collectGarbage();
  return Response.json({ finished: [...left, ...timedOut] });
}

export default {
  /** @param {Request} request */
  fetch(request) {
    if (request.headers.get('perigee-call') === 'notice') return request.json().then(report);

    accountForNativeObjects();
    return program.fetch(request);
  },
};
