from tests.pyetcd.deployment.apply.conftest import lab  # noqa: F401
