// On Workers, a response without a statusText has the standard reason phrase. The Fetch standard leaves it empty.
import reasonPhrases from '../../modules/npm/statuses.js';
import { state } from '../web/define.ts';
import { Response } from '../web/response.ts';

Object.defineProperty(Response.prototype, 'statusText', {
  get(this: Response): string {
    const { statusText, status, url } = this[state];
    return statusText || (url ? '' : (reasonPhrases[status] ?? ''));
  },
});
