from django.db import models


class Event(models.Model):
    title = models.TextField()


class Note(models.Model):
    member = models.TextField()
    text = models.TextField()
