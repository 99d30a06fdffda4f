"""Tests `pyetcd apply` on containers with real systemd, sshd and sudo; see tests/faults.md.

__main__.py       runs the tasks, and reports their results
image.py          builds the machines' system and the wheels to install
sandbox.py        the namespaces that keep the machines away from the host
machine.py        one machine: boots it, cuts its power, fills its disk
administrator.py  runs commands, and checks what they leave behind
writer.py         an application that holds a lock meanwhile
tasks.py          the routine tasks of the manual
bad_days.py       the same with a second administrator, a mistake or a faulty machine
"""
