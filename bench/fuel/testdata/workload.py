"""Parses headers and a query, sorts records, and renders them as JSON and as HTML."""
import dataclasses
import email.parser
import html
import json
import string
import urllib.parse

ROW = string.Template('<tr><td><a href="/item/$id">$name</a></td><td>$price</td></tr>')


@dataclasses.dataclass
class Item:
    id: int
    name: str
    cents: int

    @property
    def price(self):
        return f'{self.cents / 100:.2f}'


def handle(url):
    headers = email.parser.HeaderParser().parsestr('Host: shop.test\nAccept: text/html\nCookie: a=1; b=2\n\n')
    query = urllib.parse.parse_qs(urllib.parse.urlsplit(url).query)
    items = sorted((Item(i, f'item <{i}>', i * 7919 % 1000) for i in range(int(query['n'][0]))), key=lambda item: item.cents)
    body = json.dumps([dataclasses.asdict(item) for item in items]) + headers['Host']
    body += ''.join(ROW.substitute(id=item.id, name=html.escape(item.name), price=item.price) for item in items)
    total = 0
    for c in body[::4]:
        total = (total * 31 + ord(c)) & 0xFFFFFF
    return total


checksum = sum(handle(f'/items?n={20 + i}&q=a%20b') for i in range(40))
