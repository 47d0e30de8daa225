"""The Django app of bench/http, with a form and a download."""
from django.http import HttpRequest, HttpResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt
from urls import urlpatterns
from wsgi import app

__all__ = ['app']


@csrf_exempt
def form(request: HttpRequest) -> HttpResponse:
    return HttpResponse(str(len(request.body)))


def download(request: HttpRequest) -> HttpResponse:
    return HttpResponse(bytes(int(request.GET['bytes'])), content_type='application/zip')


urlpatterns += [path('form', form), path('download', download)]
