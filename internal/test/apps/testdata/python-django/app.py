"""Django under ASGI, and under WSGI with ?wsgi. Both switch between synchronous and asynchronous code in asgiref."""
import asyncio
import sys

from asgiref.sync import async_to_sync, sync_to_async
from asgiref.wsgi import WsgiToAsgi
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import JsonResponse
from django.shortcuts import render
from django.template import Library, engines
from django.template.base import TextNode
from django.urls import path

# Perigee compiles templates at startup, which must not show if a request changes one or a tag depends on the request.
templates = {'plain': '{{ n }} {{ n|add:1 }}', 'tagged': '{% visitor %}', 'themed': 'the default theme'}
register, visitor = Library(), ['nobody']
register.tag('visitor', lambda parser, token: TextNode(visitor[0]))

settings.configure(
    TEMPLATES=[{'BACKEND': 'django.template.backends.django.DjangoTemplates', 'OPTIONS': {
        'builtins': [__name__], 'loaders': [('django.template.loaders.cached.Loader', [('django.template.loaders.locmem.Loader', templates)])],
    }}],
    SECRET_KEY='for tests', ALLOWED_HOSTS=['*'], ROOT_URLCONF=__name__, SESSION_ENGINE='django.contrib.sessions.backends.signed_cookies',
    MIDDLEWARE=['django.contrib.sessions.middleware.SessionMiddleware', f'{__name__}.synchronous_middleware'],
    DATABASES={'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': ':memory:'}},
)


def synchronous_middleware(get_response):
    return lambda request: get_response(request)


def query():
    with connection.cursor() as cursor:
        return cursor.execute('select 6 * 7').fetchone()


def count(request):
    request.session['n'] = request.session.get('n', 0) + 1
    return JsonResponse({'n': request.session['n'], 'row': query(), 'form': request.POST, 'slept': async_to_sync(asyncio.sleep)(0.01, True)})


async def gather(request):
    return JsonResponse({'rows': await asyncio.gather(sync_to_async(query)(), sync_to_async(query)()), 'url': request.build_absolute_uri()})


def page(request, name):
    visitor[0] = 'anna'
    if name == 'themed':
        templates[name] = 'her theme'
    return render(request, name, {'n': 1})


def precompiled(request):
    """Unmodified Django must not be mistaken for a patched one, which would only show as slower pages."""
    has_hook = '_perigee.platforms.django_templates' in sys.modules
    return JsonResponse({'ok': has_hook == ('get_template' in vars(engines['django'].engine.template_loaders[0]))})


urlpatterns = [path('precompiled', precompiled), path('page/<name>', page), path('count', count), path('gather', gather), path('error', lambda request: 1 / 0)]
asgi, wsgi = get_asgi_application(), WsgiToAsgi(get_wsgi_application())


async def application(scope, receive, send):
    await (wsgi if scope.get('query_string') == b'wsgi' else asgi)(scope, receive, send)
