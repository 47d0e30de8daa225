// A small shop: GET /items, POST /items, and /echo, which streams the request body back.
const items = [{ id: 1, name: 'lamp' }, { id: 2, name: 'vase' }];

addEventListener('fetch', (event) => event.respondWith(answer(event.request)));

async function answer(request) {
  const { pathname, searchParams } = new URL(request.url);
  switch (`${request.method} ${pathname}`) {
    case 'GET /items':
      return Response.json(items.filter((item) => item.name.includes(searchParams.get('name') ?? '')));
    case 'POST /items':
      return add(request);
  }
  if (pathname === '/echo') {
    return new Response(request.body, { headers: { 'content-type': request.headers.get('content-type') ?? 'text/plain' } });
  }
  return Response.json({ error: `no ${pathname} here` }, { status: 404 });
}

// add does not store the item, because each request starts with the original list.
async function add(request) {
  const { name } = await request.json().catch(() => ({}));
  if (typeof name !== 'string') {
    return Response.json({ error: 'an item must have a name' }, { status: 400 });
  }
  const item = { id: items.length + 1, name };
  return Response.json(item, { status: 201, headers: { location: `/items/${item.id}` } });
}
