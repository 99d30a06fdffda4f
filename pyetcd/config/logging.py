"""The logging flags."""

import json
import logging

from pyetcd.base.system.log_outputs import JOURNAL, STREAMS, Rotation
from pyetcd.base.system.logs import LevelsError, parse_level, parse_package_levels
from pyetcd.config.command_line import ConfigError, Settings


def read_log_outputs(settings: Settings) -> tuple[str, ...]:
    words = settings.text(settings.newer("log-outputs", "log-output")).split(",")
    outputs = [output_named(word) for word in words if word.strip()]
    return tuple(dict.fromkeys(outputs)) or ("stderr",)


def output_named(word: str) -> str:
    """Return the canonical name of a stream or of the journal, or else the path."""
    known = {"default": "stderr", "stderr": "stderr", "stdout": "stdout", "journal": JOURNAL}
    return known.get(word.strip().lower(), word.strip())


def read_log_rotation(settings: Settings) -> Rotation | None:
    """Return the log rotation settings, if any. Raises ConfigError if they are invalid."""
    if not settings.switch("enable-log-rotation"):
        return None
    text = settings.text("log-rotation-config-json")
    try:
        rotation = Rotation(**json.loads(text or "{}"))
        if list(map(type, rotation)) != list(map(type, Rotation())):
            raise ValueError("a limit has the wrong type")
    except TypeError, ValueError:
        example = json.dumps(Rotation()._asdict(), separators=(",", ":"))
        raise ConfigError(f"--log-rotation-config-json {text}: expected {example}") from None
    if not [output for output in read_log_outputs(settings) if output not in (*STREAMS, JOURNAL)]:
        raise ConfigError("--enable-log-rotation requires a log file; set --log-outputs=FILE")
    return rotation


def read_package_levels(settings: Settings) -> dict[str, int]:
    """Return log levels by package. As in etcd, an invalid package level only causes a warning."""
    try:
        level = parse_level(settings.text("log-level") or "info")
    except LevelsError as error:
        raise ConfigError(
            f"--log-level: {error}; expected debug, info, warn, error or fatal"
        ) from None
    if settings.switch("debug"):
        if level == logging.INFO:
            level = logging.DEBUG
        elif level != logging.DEBUG:
            settings.warn(
                f"--debug has no effect, because --log-level is {settings.text('log-level')}"
            )
    levels = {"*": level}
    try:
        return levels | parse_package_levels(settings.text("log-package-levels"))
    except LevelsError as error:
        settings.warn(f"couldn't parse log level string: {error}, continuing with default levels")
        return levels
