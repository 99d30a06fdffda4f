"""A job's annotations may use names that only its type checker imports."""

from typing import TYPE_CHECKING

import pytest

from pyetcd.client.v3.schedule import check_takes_leadership

if TYPE_CHECKING:
    from pyetcd.client import Lock


def test_job_is_judged_by_its_parameters_without_evaluating_their_annotations():
    def right(leadership: Lock): ...

    def wrong(leadership: Lock, more: Lock): ...

    check_takes_leadership(right)
    with pytest.raises(TypeError, match="the job must take one argument"):
        check_takes_leadership(wrong)
