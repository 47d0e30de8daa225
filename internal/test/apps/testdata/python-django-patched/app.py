"""Patches Django's template system, as component libraries and tracers do. Startup must not run the patches."""
import functools

from django.conf import settings
from django.core.asgi import get_asgi_application
from django.http import JsonResponse
from django.template import Template, loader
from django.urls import path

settings.configure(
    TEMPLATES=[{'BACKEND': 'django.template.backends.django.DjangoTemplates', 'OPTIONS': {
        'loaders': [('django.template.loaders.cached.Loader', [('django.template.loaders.locmem.Loader', {'page': 'hello VISITOR'})])],
    }}],
    SECRET_KEY='for tests', ALLOWED_HOSTS=['*'], ROOT_URLCONF=__name__,
)
visitor, compiled, original = ['nobody'], [], Template.__init__


@functools.wraps(original)
def preprocess(self, source, *args):
    compiled.append(source)
    original(self, source.replace('VISITOR', visitor[0]), *args)


Template.__init__ = preprocess


def page(request):
    visitor[0] = 'anna'
    return JsonResponse({'page': loader.render_to_string('page'), 'compiled': compiled})


urlpatterns = [path('', page)]
application = get_asgi_application()
