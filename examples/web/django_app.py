"""The view, the URLs and the WSGI application of the Django project."""

import os

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, JsonResponse
from django.urls import path


def greet(request: HttpRequest) -> JsonResponse:
    return JsonResponse({"greeting": settings.CONFIG.value.greeting})


os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
urlpatterns = [path("", greet)]
application = get_wsgi_application()
