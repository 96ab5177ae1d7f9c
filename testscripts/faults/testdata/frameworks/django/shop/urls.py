import sys
import traceback

from django.contrib.auth.models import Group
from django.http import HttpResponse
from django.urls import path


def create(request):
    Group.objects.create(name=request.GET["name"])
    return HttpResponse(status=201)


def handler500(request):
    traceback.print_exc()
    return HttpResponse(type(sys.exception()).__name__, status=500)


urlpatterns = [path("items", create)]
