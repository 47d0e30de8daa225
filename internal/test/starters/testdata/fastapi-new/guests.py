import html
import os
from typing import Annotated

import httpx
from fastapi import APIRouter, Form
from fastapi.responses import HTMLResponse

PAGE = '<!doctype html><h1>First edition</h1><form method="post"><input name="name"></form><output>{}</output>'
router = APIRouter(default_response_class=HTMLResponse)


def add_guest(name):
    """Return all guests. Without a bucket, return only the new one."""
    url = os.environ.get('GUESTS_URL')
    if not url:
        return name

    earlier = httpx.get(url)
    guests = name if earlier.status_code == 404 else f'{earlier.text}, {name}'
    httpx.put(url, content=guests).raise_for_status()
    return guests


@router.get('/guests')
def show():
    return PAGE.format('')


@router.post('/guests')
def sign(name: Annotated[str, Form()]):
    return PAGE.format(html.escape(add_guest(name)))
