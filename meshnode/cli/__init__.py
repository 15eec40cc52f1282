"""Commands: they talk to a node through the same gRPC API everyone uses."""

import signal

from meshnode.backup.process_end import ending_safely
from meshnode.cli.inherited import undo_inherited
from meshnode.cli.root import cli
from meshnode.telemetry.stray_output import quiet_grpc


def main() -> None:
    """Run the `meshnode` command and end the process with its exit code.

    Whatever asks it to end does so as Ctrl-C does, so that directories it works in and processes it started go with it.
    """
    undo_inherited()
    quiet_grpc()
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is signal.SIG_DFL:  # `nohup` has it ignored
            signal.signal(number, signal.default_int_handler)
    with ending_safely():
        cli(prog_name="meshnode")
