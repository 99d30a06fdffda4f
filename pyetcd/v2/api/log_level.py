"""Serves PUT `/config/local/log`, which sets the log level of all packages, as in etcd 2.3.8."""

import logging

from pyetcd.base.system.logs import NOTICE, PACKAGES, LevelsError, parse_level
from pyetcd.http import Request
from pyetcd.http.json_body import BadBody, answer_message, read_field, to_text

log = logging.getLogger(__name__)


def set_log_level(request: Request) -> None:
    try:
        text = to_text(read_field(request.body, "Level", whole=False))
    except BadBody:
        answer_message(request, 400, "Invalid json body")
        return
    try:
        level = parse_level(text)
    except LevelsError:
        answer_message(request, 400, f"Invalid log level {text}")
        return
    log.log(NOTICE, 'globalLogLevel set to "%s"', logging.getLevelName(level))
    for name in PACKAGES:
        logging.getLogger(name).setLevel(level)
    request.respond(204)
