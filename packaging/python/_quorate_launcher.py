"""The entry point of all commands of the wheel except "etcd"."""
import os
import sys


def main():
    """Starts the program "etcd" next to the calling script. It runs the command line with the name of the script."""
    path = os.path.realpath(sys.argv[0])
    os.execv(os.path.join(os.path.dirname(path), "etcd"), [path, *sys.argv[1:]])
