"""A form with Django's CSRF check, the admin's styles and a table from its migrations."""
from django.contrib.auth.models import Group
from django.http import HttpResponse
from django.shortcuts import redirect
from django.template import RequestContext, Template

PAGE = """{% load static %}<!doctype html><link rel="stylesheet" href="{% static 'admin/css/base.css' %}">
<h1>First edition</h1><form method="post">{% csrf_token %}<input name="name"></form><output>{{ guests|join:", " }}</output>"""


def guests(request):
    if request.method == 'POST':
        Group.objects.create(name=request.POST['name'])
        return redirect('/guests')
    return HttpResponse(Template(PAGE).render(RequestContext(request, {'guests': Group.objects.order_by('id')})))
