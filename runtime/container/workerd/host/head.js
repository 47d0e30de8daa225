// An actor's response to HEAD loses the length of its body, so such a request reaches the actor as a GET. Its mark is in the
// node's header, which no client can set.
const { Request } = globalThis;

export const headMark = 'head';

/** @param {Request} head */
export function wrapHead(head) {
  const call = head.headers.get('perigee-call');
  if (!call || head.body) return head; // workerd cannot construct a GET with a body

  const get = new Request(head, { method: 'GET' });
  get.headers.set('perigee-call', `${headMark} ${call}`);
  return get;
}

/** @param {Request} get */
export function unwrapHead(get) {
  const head = new Request(get, { method: 'HEAD' });
  head.headers.set('perigee-call', String(get.headers.get('perigee-call')).slice(headMark.length + 1));
  return head;
}
