import { createElement as h } from 'react';
import { renderToString } from 'react-dom/server.edge';

const Row = ({ i }) => h('tr', null, h('td', null, i), h('td', null, h('a', { href: `/item/${i}` }, `item ${i}`)));
const page = () => h('table', null, h('tbody', null, Array.from({ length: 50 }, (_, i) => h(Row, { key: i, i }))));

export default { fetch: () => new Response(renderToString(page())) };
