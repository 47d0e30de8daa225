// Parses a query, validates and sorts records, and renders them as JSON and as HTML.
const entities = { '&': '&amp;', '<': '&lt;', '>': '&gt;', '"': '&quot;' };
const escape = (text) => String(text).replace(/[&<>"]/g, (c) => entities[c]);
const h = (type, props, ...children) => ({ type, props: { ...props }, children: children.flat() });

function render(node) {
  if (typeof node !== 'object') return escape(node);
  if (typeof node.type === 'function') return render(node.type(node.props));
  let html = '<' + node.type;
  for (const [name, value] of Object.entries(node.props)) html += ` ${name}="${escape(value)}"`;
  return `${html}>${node.children.map(render).join('')}</${node.type}>`;
}

class Item {
  constructor(id) {
    this.id = id;
    this.name = `item <${id}>`;
    this.cents = (id * 7919) % 1000;
  }
  get price() {
    return (this.cents / 100).toFixed(2);
  }
}

const Row = ({ item }) => h('tr', null, h('td', null, h('a', { href: `/item/${item.id}` }, item.name)), h('td', { class: 'price' }, item.price));

function handle(url) {
  const query = new Map(url.split('?')[1].split('&').map((pair) => pair.split('=').map(decodeURIComponent)));
  const items = Array.from({ length: Number(query.get('n')) }, (_, id) => new Item(id)).sort((a, b) => a.cents - b.cents);
  let hash = 0;
  const body = JSON.stringify(items) + render(h('table', null, items.map((item) => h(Row, { item }))));
  for (let i = 0; i < body.length; i += 4) hash = (hash * 31 + body.charCodeAt(i)) | 0;
  return hash;
}

// oxlint-disable-next-line no-unused-vars -- The benchmark appends code that reads it.
let checksum = 0;
for (let i = 0; i < 20; i++) checksum += handle(`/items?n=${20 + i}&q=a%20b`);
