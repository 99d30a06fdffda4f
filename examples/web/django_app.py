"""The view, the URLs and the WSGI application of the Django project."""

import os

from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, JsonResponse
from django.urls import path


def greet(request: HttpRequest) -> JsonResponse:
    import cluster

    return JsonResponse({"greeting": cluster.config.value.greeting})


os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
urlpatterns = [path("", greet)]
application = get_wsgi_application()
