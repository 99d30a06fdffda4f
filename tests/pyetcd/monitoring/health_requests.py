"""Sends requests to the health endpoints."""

from pyetcd.http import Router
from pyetcd.member.pages import Ports, routes
from pyetcd.monitoring.health_checks import HealthChecks
from tests.pyetcd.fake_server import FakeServer
from tests.support.http import Wire, request


def begin(server: FakeServer, path: str, *alarms: str) -> Wire:
    return ask(HealthChecks(server, lambda: alarms), path)


def ask(health: HealthChecks, path: str) -> Wire:
    return Wire(Router(routes(Ports.METRICS, health=health))).send(request("GET", path))
