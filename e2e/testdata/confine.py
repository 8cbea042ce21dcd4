"""Usage: confine.py UNIT PROGRAM ARGUMENT...

Runs a program under the system call filter of a systemd unit. Unlike systemd, this ignores
SystemCallErrorNumber, and kills the program, so that a refused call cannot go unnoticed.
"""
import ctypes
import os
import re
import subprocess
import sys

KILL_PROCESS, ALLOW = ctypes.c_uint32(0x80000000), ctypes.c_uint32(0x7FFF0000)


def expand(names):
    calls = set()
    for name in names:
        if name.startswith("@"):
            listing = subprocess.check_output(["systemd-analyze", "syscall-filter", "--no-pager", name], text=True)
            calls |= expand(re.findall(r"^ +([@\w-]+)$", listing, re.M))
        else:
            calls.add(name)
    return calls


allowed = set()
with open(sys.argv[1]) as unit:
    for denies, names in re.findall(r"^SystemCallFilter=(~?)(.*)$", unit.read(), re.M):
        calls = expand(names.split())
        allowed = allowed - calls if denies else allowed | calls

seccomp = ctypes.CDLL("libseccomp.so.2")
seccomp.seccomp_init.restype = ctypes.c_void_p
context = ctypes.c_void_p(seccomp.seccomp_init(KILL_PROCESS))
for call in allowed:  # This fails for the calls that only other architectures have.
    seccomp.seccomp_rule_add(context, ALLOW, seccomp.seccomp_syscall_resolve_name(call.encode()), 0)
if seccomp.seccomp_load(context) != 0:
    sys.exit("cannot load the filter")
os.execv(sys.argv[2], sys.argv[2:])
