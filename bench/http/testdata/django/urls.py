from django.shortcuts import render
from django.urls import path


def items(request):
    return render(request, 'items.html', {'rows': [{'id': i, 'name': f'item {i}'} for i in range(50)]})


urlpatterns = [path('items', items)]
