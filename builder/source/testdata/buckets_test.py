"""Run by TestPythonBucketBindingsReadAndWriteThroughFakeHost."""
import json
import sys
import unittest
from unittest import mock

host = sys.modules['_perigee'] = mock.Mock()
host.wasi.block = lambda result: result
host.outbound.exchange.return_value = None  # as on a node of 0.10

from perigee import Bucket, ConflictError, Queue, Result, ServiceError  # noqa: E402

stock, orders = Bucket('stock'), Bucket('orders')


def stub(body='', status=200, content_type=''):
    """Makes the host return a fixed response, and returns the list in which it records [request line, body]."""
    requests = []

    def call(method, tls, address, target, headers):
        requests.append([f'{method} {address}{target}'])
        response = mock.Mock(status=status, headers=[('etag', 'e'), ('content-type', content_type)], write=requests[-1].append)
        response.body.next_chunk.side_effect = [body.encode(), b'']
        return response

    host.outbound.Call = call
    return requests


class BucketTest(unittest.TestCase):
    def test_ttl(self):
        requests = stub('5')
        stock.put('a', 'x', ttl=1.5)
        self.assertEqual(stock.add('n', 2, ttl=60), 5)
        self.assertRaises(ValueError, stock.add, 'n', ttl=0)
        self.assertEqual(requests, [['PUT stock.state.internal/a?ttl=2s', b'x'], ['POST stock.state.internal/n?add=2&ttl=60s', b'']])

    def test_expiry(self):
        stub('x', content_type='text/plain; perigee-expires=1800000000')
        self.assertEqual(stock.get('a').expires, 1800000000)
        self.assertEqual(tuple(stock.get('a')), (b'x', 'e', 'text/plain'))
        stub('x', content_type='text/plain')
        self.assertIsNone(stock.get('a').expires)

    def test_key_order(self):
        requests = stub('{"keys": [{"key": "pa"}]}')
        self.assertEqual(list(stock.keys('p', order='key')), ['pa'])
        self.assertRaises(ValueError, list, stock.keys(order='size'))
        self.assertEqual(requests, [['GET stock.state.internal/?prefix=p&order=key', b'']])

    def test_batch_is_one_request(self):
        requests = stub('{"results": [{}, {}, {"etag": "a"}, {"etag": "b"}, {"etag": "c", "value": "0"}, {}, {"id": "m"}]}')
        with stock.batch() as batch:
            batch.check('a', '"1-2"')
            batch.check('b', None, bucket=orders)
            batch.put('a', '', ttl=5)
            batch.put('b', b'\xff', bucket=orders)
            batch.add('n', 0, ttl=60)
            batch.delete('d')
            batch.send(Queue('jobs'), {'n': 1}, id='m', delay=0.5)
        self.assertEqual(batch.results, [Result(), Result(), Result('a'), Result('b'), Result('c', 0), Result(), Result(id='m')])
        [[line, body]] = requests
        self.assertEqual(line, 'POST stock.state.internal/?batch')
        self.assertEqual(json.loads(body)['operations'], [
            {'op': 'check', 'key': 'a', 'etag': '"1-2"'},
            {'op': 'check', 'bucket': 'orders', 'key': 'b', 'etag': None},
            {'op': 'put', 'key': 'a', 'value': '', 'type': 'text/plain; charset=utf-8', 'ttl': '5s'},
            {'op': 'put', 'bucket': 'orders', 'key': 'b', 'base64': '/w==', 'type': 'application/octet-stream'},
            {'op': 'add', 'key': 'n', 'delta': 0, 'ttl': '60s'},
            {'op': 'delete', 'key': 'd'},
            {'op': 'send', 'queue': 'jobs', 'value': '{"n": 1}', 'type': 'application/json', 'id': 'm', 'delay': '500ms'},
        ])

    def test_only_a_failed_check_raises_conflict_error(self):
        for status in 400, 409, 412, 507:
            stub('reason', status)
            with self.assertRaises(ServiceError) as caught, stock.batch() as batch:
                batch.check('a', '*')
            self.assertEqual(isinstance(caught.exception, ConflictError), status == 412)

    def test_exception_discards_the_batch(self):
        requests = stub()
        with self.assertRaises(ValueError), stock.batch() as batch:
            batch.delete('a')
            batch.delete('')
        with self.assertRaises(UnicodeError), stock.batch() as batch:
            batch.delete('\ud800')
        self.assertEqual(stock.batch().commit(), [])
        self.assertEqual(requests, [])

    def test_block_does_not_repeat_a_commit(self):
        requests = stub('{"results": [{}]}')
        with stock.batch() as batch:
            batch.delete('a')
            self.assertEqual(batch.commit(), [Result()])
            self.assertRaises(RuntimeError, batch.delete, 'b')
        self.assertEqual(len(requests), 1)


unittest.main()
