"""A Celery task that uses cluster.py. Set CELERY_BROKER_URL, and run `celery -A tasks worker`."""

# Celery has no type annotations.
# mypy: disable-error-code="import-untyped, untyped-decorator"

import cluster
from celery import Celery

app = Celery()


@app.task
def greet() -> str:
    return cluster.config.value.greeting
