"""The club's pages, with Django's users and its sessions in the database. Like the Worker, it checks no password."""
from django.contrib import auth
from django.contrib.auth.decorators import login_required
from django.http import HttpRequest, HttpResponse
from django.template import Context, Engine
from django.urls import path

from .models import Event, Note

PAGE = Engine().from_string('<h1>{{ user }}</h1>{% for e in events %}<p>{{ e.title }}{% endfor %}{% for n in notes %}<p>{{ n.text }}{% endfor %}')


def page(**values: object) -> HttpResponse:
    return HttpResponse(PAGE.render(Context(values)))


def landing(request: HttpRequest) -> HttpResponse:
    return page()


def events(request: HttpRequest) -> HttpResponse:
    return page(events=Event.objects.all())


def login(request: HttpRequest) -> HttpResponse:
    user, _ = auth.get_user_model().objects.get_or_create(username=request.body.decode())
    auth.login(request, user)
    return HttpResponse(status=303, headers={'Location': '/home'})


@login_required
def home(request: HttpRequest) -> HttpResponse:
    return page(user=request.user, events=Event.objects.all(), notes=Note.objects.order_by('-id')[:10])


@login_required
def notes(request: HttpRequest) -> HttpResponse:
    Note.objects.create(member=request.user.username, text=request.body.decode())
    return HttpResponse(status=303, headers={'Location': '/home'})


urlpatterns = [path('', landing), path('events', events), path('login', login), path('home', home), path('notes', notes)]
