"""Sends the same requests with each HTTP library, and reports the bodies or the classes of the exceptions."""
import asyncio
import json
import os
import ssl
import urllib.request

import aiohttp
import httpx
import requests
import urllib3

MOCK, SERVICE = os.environ['MOCK'], 'https://' + os.environ['SERVICE']


def context(verify):
    return ssl.create_default_context(cafile=None if verify is True else verify) if verify else ssl._create_unverified_context()


def with_urllib(method, url, body, timeout, verify):
    return urllib.request.urlopen(url, body, timeout, context=context(verify)).read().decode()


def with_requests(method, url, body, timeout, verify):
    return requests.request(method, url, data=body, timeout=(60, timeout), verify=verify).text


def with_httpx(method, url, body, timeout, verify):
    return httpx.request(method, url, content=body, timeout=httpx.Timeout(60, read=timeout), verify=context(verify)).text


async def with_async_httpx(method, url, body, timeout, verify):
    async with httpx.AsyncClient(timeout=httpx.Timeout(60, read=timeout), verify=context(verify)) as client:
        return (await client.request(method, url, content=body)).text


async def with_aiohttp(method, url, body, timeout, verify):
    async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(timeout)) as session:
        async with session.request(method, url, data=body, ssl=context(verify)) as response:
            return await response.text()


def with_fingerprint(method, url, body, timeout, verify):
    return urllib3.PoolManager(assert_fingerprint='00' * 32, ca_certs='private-ca.pem', retries=False).request(method, SERVICE).status


def app(environ, start_response):
    def attempt(url, body=None, timeout=60, verify=True):
        try:
            result = send('POST' if body else 'GET', url, body, timeout, verify)
            result = asyncio.run(result) if asyncio.iscoroutine(result) else result
            return json.loads(result)['md5'] if body else result
        except Exception as e:
            return type(e).__name__

    send = globals().get('with_' + environ['PATH_INFO'][1:])
    start_response('200 OK', [('Content-Type', 'application/json')])
    return [json.dumps(send and [
        attempt(MOCK + '/page'), attempt(MOCK + '/echo', b'x' * 600_000), attempt(MOCK + '/stall?ms=20'), attempt(MOCK + '/hex?status=204'),
        attempt(MOCK + '/slow?ms=20000', timeout=0.5), attempt(MOCK + '/drop'), attempt(MOCK + '/cut'), attempt(MOCK + '/cut?length=1'),
        attempt(SERVICE), attempt(SERVICE, verify='public-ca.pem'), attempt(SERVICE, verify='private-ca.pem'), attempt(SERVICE, verify=False),
    ]).encode()]
